//! Retries or discards failed outbox events after a confirmation.

use std::sync::Arc;

use aftercommit_admin::Operation;
use aftercommit_admin::driver::{EventAction, EventSelection};
use aftercommit_outbox::admin::OutboxEntry;
use askama::Template;
use serde::Deserialize;

use super::event::destination;
use super::outbox::Events;
use super::{Layout, PageResult, audit, render};
use crate::format::Number as _;
use crate::request::{Checked, Exact, Params, Session, parse};

#[derive(Deserialize)]
pub(super) struct Request {
    /// Only a retry or a discard can be deserialized.
    action: EventAction,
}

struct Preview {
    selection: EventSelection,
    /// The rows that were checked in a list.
    checked: Vec<OutboxEntry>,
}

#[derive(Template)]
#[template(path = "event_action.html")]
struct Confirmation {
    layout: Layout,
    is_discard: bool,
    /// Such as `Retry 12 failed events`.
    command: String,
    target: String,
    /// `None` while they are being counted.
    preview: Option<Arc<Preview>>,
    /// How many rows were checked in a list.
    checked: usize,
    back: String,
}

pub(super) async fn confirm(
    session: Session,
    Params(Request { action }): Params<Request>,
    Exact(events): Exact<Events>,
    Checked(ids): Checked<String>,
) -> PageResult {
    session.require_changes()?;
    let mut filter = events.filter();
    let admin = session.admin().clone();
    let checked = ids.as_ref().map_or(0, Vec::len);
    filter.ids = ids;
    let (target, is_discard) = (Operation::Events(action, &filter).target(), action == EventAction::Discard);
    let key = format!("select {filter:?}");
    let read = async move {
        let selection = admin.select_events(&filter).await?;
        Ok(Preview { selection, checked: admin.failed_events(&filter, checked).await? })
    };
    let preview = session.console.reads.get(key, read).await?.current();
    let (verb, count) =
        (if is_discard { "Discard" } else { "Retry" }, preview.as_ref().map_or(0, |it| it.selection.count));
    let command = format!("{verb} {}", count.of("failed event"));
    let title = if count > 0 { format!("{command}?") } else { format!("{verb} failed events") };
    let layout = Layout::new(&session, "outbox", &title).pending(preview.is_none());
    Ok(render(&Confirmation { layout, is_discard, command, target, preview, checked, back: events.link() }))
}

pub(super) async fn start(
    session: Session,
    Params(Request { action }): Params<Request>,
    Exact(events): Exact<Events>,
    Checked(ids): Checked<String>,
    form: String,
) -> PageResult {
    let selection: EventSelection = parse(&form)?;
    let admin = session.admin().clone();
    let mut filter = events.filter();
    filter.ids = ids;
    let recording =
        Arc::new(session.record(&Operation::Events(action, &filter), Some(selection.count)).await?);
    Ok(audit::follow(&session, Arc::clone(&recording), async move {
        admin.change_selected_events(action, &filter, selection, &recording).await
    }))
}

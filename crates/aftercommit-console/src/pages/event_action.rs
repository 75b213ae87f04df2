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
use crate::error::PageError;
use crate::format::Number as _;
use crate::request::{Checked, Exact, Params, Session, parse};

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Retry,
    Discard,
}

#[derive(Deserialize)]
pub(super) struct Request {
    action: Action,
}

impl Request {
    const fn action(&self) -> EventAction {
        match self.action {
            Action::Retry => EventAction::Retry,
            Action::Discard => EventAction::Discard,
        }
    }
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
    Params(request): Params<Request>,
    Exact(events): Exact<Events>,
    Checked(ids): Checked<String>,
) -> PageResult {
    session.require_changes()?;
    let (action, mut filter, admin) = (request.action(), events.filter(), session.admin().clone());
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
    Params(request): Params<Request>,
    Exact(events): Exact<Events>,
    Checked(ids): Checked<String>,
    form: String,
) -> PageResult {
    let (action, mut filter, selection, admin) =
        (request.action(), events.filter(), parse::<EventSelection>(&form)?, session.admin().clone());
    filter.ids = ids;
    let recording = session.record(&Operation::Events(action, &filter), Some(selection.count)).await;
    let recording = Arc::new(recording.map_err(|error| PageError::not_changed(session.admin(), error))?);
    Ok(audit::follow(&session, Arc::clone(&recording), async move {
        admin.change_selected_events(action, &filter, selection, &recording).await
    }))
}

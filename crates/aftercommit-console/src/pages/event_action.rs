//! Retries or discards failed outbox events after a confirmation.

use std::sync::Arc;

use aftercommit_admin::{EventAction, EventSelection, Operation};
use askama::Template;
use serde::Deserialize;

use super::outbox::Events;
use super::{Layout, PageResult, audit, render};
use crate::error::PageError;
use crate::format::Number as _;
use crate::request::{Exact, Params, Session, parse};

#[derive(Deserialize)]
pub(super) struct Request {
    action: EventAction,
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
    selection: Option<Arc<EventSelection>>,
    back: String,
}

pub(super) async fn confirm(
    session: Session,
    Params(Request { action }): Params<Request>,
    Exact(events): Exact<Events>,
) -> PageResult {
    session.require_changes()?;
    let (filter, admin) = (events.filter(), session.admin().clone());
    let (target, is_discard) = (Operation::Events(action, &filter).target(), action == EventAction::Discard);
    let selection = session
        .console
        .reads
        .get(format!("select {filter:?}"), async move { admin.select_events(&filter).await })
        .await?
        .current();
    let (verb, count) =
        (if is_discard { "Discard" } else { "Retry" }, selection.as_ref().map_or(0, |it| it.count));
    let command = format!("{verb} {}", count.of("failed event"));
    let title = if count > 0 { format!("{command}?") } else { format!("{verb} failed events") };
    let layout = Layout::new(&session, "outbox", &title).pending(selection.is_none());
    Ok(render(&Confirmation { layout, is_discard, command, target, selection, back: events.link() }))
}

pub(super) async fn start(
    session: Session,
    Params(Request { action }): Params<Request>,
    Exact(events): Exact<Events>,
    form: String,
) -> PageResult {
    let (filter, selection, admin) =
        (events.filter(), parse::<EventSelection>(&form)?, session.admin().clone());
    let recording = session.record(&Operation::Events(action, &filter), Some(selection.count)).await;
    let recording = Arc::new(recording.map_err(|error| PageError::not_changed(session.admin(), error))?);
    Ok(audit::follow(&session, Arc::clone(&recording), async move {
        admin.change_selected_events(action, &filter, selection, &recording).await
    }))
}

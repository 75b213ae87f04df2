//! One outbox event.

use aftercommit_core::Message;
use aftercommit_outbox::admin::{OutboxEntry, OutboxFilter, Status};
use askama::Template;
use serde::Deserialize;
use time::OffsetDateTime;

use super::{Badge, Layout, PageResult, Tone, download, render};
use crate::content::{Content, envelope, fields};
use crate::error::PageError;
use crate::format::Time as _;
use crate::request::{Params, Session, link};

pub(super) const SCHEDULED: Badge = Tone::Neutral.badge("Scheduled");

#[derive(Deserialize)]
pub(super) struct Target {
    id: String,
}

#[derive(Template)]
#[template(path = "event.html")]
struct Event {
    layout: Layout,
    status: Badge,
    entry: OutboxEntry,
    fields: Vec<(&'static str, String)>,
    is_scheduled: bool,
    message: Content,
}

fn not_found() -> PageError {
    let what =
        "The outbox has no event with this id: it was cancelled or discarded, or published and then deleted.";
    PageError::not_found(what, "Search for the id to see what is recorded.")
}

/// Returns the event, its message and whether it is scheduled.
async fn find(session: &Session, id: &str) -> Result<(OutboxEntry, Message, bool), PageError> {
    let (outbox, mut filter) = (session.admin().outbox(), OutboxFilter::default());
    filter.id = Some(id.to_owned());
    // Before the outbox, so that an event that a relay moves meanwhile is found.
    let (scheduled, message) = tokio::join!(outbox.list_scheduled(&filter, 1), outbox.show_scheduled(id));
    Ok(match outbox.show(id).await? {
        Some((entry, message)) => (entry, message, false),
        None => (scheduled?.pop().ok_or_else(not_found)?, message?.ok_or_else(not_found)?, true),
    })
}

pub(super) async fn show(session: Session, Params(Target { id }): Params<Target>) -> PageResult {
    let (entry, message, is_scheduled) = find(&session, &id).await?;
    let time = |time: Option<OffsetDateTime>| time.map(|_| time.absolute());
    let own = [
        ("Destination", Some(destination(&entry))),
        ("Type", entry.event_type.clone()),
        ("Aggregate", entry.aggregate_id.clone()),
        ("Sequence", entry.sequence.map(|sequence| sequence.to_string())),
        ("Failed attempts", Some(entry.attempts.to_string())),
        ("Occurred", time(entry.occurred_at)),
        ("Due", time(entry.next_attempt_at.filter(|_| entry.status == Status::Pending))),
        ("Claimed until", time(entry.held_until)),
        ("Published", time(entry.published_at)),
    ];
    Ok(render(&Event {
        layout: Layout::new(&session, "outbox", &id),
        status: if is_scheduled { SCHEDULED } else { status(&entry.status) },
        is_scheduled,
        fields: fields(own.into_iter().chain(envelope(&message))),
        message: Content::new(&message, link("event-body", &[("id", &id)])),
        entry,
    }))
}

pub(super) async fn body(session: Session, Params(Target { id }): Params<Target>) -> PageResult {
    Ok(download(&find(&session, &id).await?.1))
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "templates pass references")]
pub(super) const fn status(status: &Status) -> Badge {
    match status {
        Status::Pending => Tone::Neutral.badge("Pending"),
        Status::Processing => Tone::Neutral.badge("In flight"),
        Status::Published => Tone::Good.badge("Published"),
        Status::Failed => Tone::Bad.badge("Failed"),
    }
}

pub(super) fn destination(entry: &OutboxEntry) -> String {
    let parts = [&entry.destination.name, &entry.destination.routing_key];
    Vec::from_iter(parts.into_iter().filter_map(|part| super::given(part))).join(" / ")
}

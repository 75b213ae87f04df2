//! One dead letter or waiting message.

use aftercommit_inbox::dead_letters::Query;
use aftercommit_inbox::driver::dead_letters::{Detail, HistoryItem};
use aftercommit_inbox::driver::failures::cause;
use askama::Template;
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::selection::{Names, Selection, names};
use super::{Layout, PageResult, download, render};
use crate::content::{Content, envelope, fields};
use crate::error::PageError;
use crate::format::{Text as _, Time as _};
use crate::request::{Params, Session};

#[derive(Deserialize)]
pub(super) struct Target {
    row: i64,
}

#[derive(Template)]
#[template(path = "failure.html")]
struct Failure {
    layout: Layout,
    names: Names,
    detail: Detail,
    fields: Vec<(&'static str, String)>,
    this: Selection,
    same_cause: Selection,
    message: Content,
}

impl Target {
    /// Finds the row in any state, so that a link stays valid when a retry becomes a dead letter.
    async fn find(&self, session: &Session) -> Result<Detail, PageError> {
        let mut query = Query::default();
        query.position = Some(self.row.to_string());
        session.admin().failures().show_in_any_state(&query).await?.pop().ok_or_else(|| {
            PageError::not_found(
                "This message is not stored: it was handled or discarded.",
                "Search for its id to see what is recorded.",
            )
        })
    }
}

pub(super) async fn show(session: Session, Params(target): Params<Target>) -> PageResult {
    let detail = target.find(&session).await?;
    let entry = &detail.entry;
    let dead_letter = &entry.letter;
    let id = dead_letter.message_id.as_ref().map(ToString::to_string);
    let origin = dead_letter.origin.as_ref();
    let time = |time: Option<OffsetDateTime>| time.map(|_| time.absolute());
    let own = [
        ("Consumer", dead_letter.consumer.clone()),
        ("Source", Some(entry.source.clone())),
        ("Type", dead_letter.event_type.clone()),
        ("Aggregate", dead_letter.aggregate_id.clone()),
        ("Attempts", dead_letter.attempts.map(|attempts| attempts.to_string())),
        ("Occurred", time(dead_letter.occurred_at)),
        ("First failed", time(dead_letter.first_failed_at)),
        ("Last failed", time(dead_letter.last_failed_at)),
        ("Due", time(entry.due_at)),
        ("Published to", origin.and_then(|origin| super::given(&origin.destination))),
        ("Routing key", origin.and_then(|origin| origin.routing_key.clone())),
        ("Position", origin.and_then(|origin| origin.position.clone())),
    ];
    let scope = Selection::of(entry.state, dead_letter.consumer.as_deref().unwrap_or_default());
    Ok(render(&Failure {
        layout: Layout::new(&session, "failures", id.as_deref().unwrap_or("Message without an id")),
        names: names(entry.state),
        fields: fields(own.into_iter().chain(envelope(&detail.message))),
        this: Selection { row: Some(entry.row), id, ..scope.clone() },
        same_cause: Selection { cause: dead_letter.error.as_deref().map(cause), ..scope },
        message: Content::new(&detail.message, format!("failure-body?row={}", entry.row)),
        detail,
    }))
}

pub(super) async fn body(session: Session, Params(target): Params<Target>) -> PageResult {
    Ok(download(&target.find(&session).await?.message))
}

pub(super) fn time_of(item: &HistoryItem) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(item.at.as_ref()?, &Rfc3339).ok()
}

pub(super) fn describe(item: &HistoryItem) -> String {
    match item.action.as_deref() {
        Some("replayed") => "Replayed".to_owned(),
        Some("imported") => "Imported from the broker".to_owned(),
        Some("moved") => "Moved from another source".to_owned(),
        Some("dead-lettered") => "Dead-lettered by an operator".to_owned(),
        Some("followed") => format!("The next message of its key arrived: {}", item.successor.or_dash()),
        Some(action) => action.to_owned(),
        None => {
            let subject =
                item.attempt.map_or_else(|| "An attempt".to_owned(), |number| format!("Attempt {number}"));
            format!("{subject} failed ({})", item.class.or_dash())
        }
    }
}

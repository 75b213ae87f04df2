//! Replays or discards stored messages after a confirmation.
//!
//! The confirmation carries the span of the rows that it counted, so any instance of the console can run it, and none includes more.

use std::sync::Arc;

use aftercommit_admin::driver::UnreadSource;
use aftercommit_admin::{Admin, Operation};
use aftercommit_core::{FailureClass, FailureStorage, StoreError};
use aftercommit_inbox::dead_letters::{Bulk, FailureEntry, IfHandled, Query, State};
use aftercommit_inbox::driver::dead_letters::{Matches, Objection, Span};
use askama::Template;
use serde::Deserialize;
use time::OffsetDateTime;

use super::selection::{Selection, names};
use super::{Layout, PageResult, audit, render};
use crate::error::PageError;
use crate::format::{Number as _, Text as _};
use crate::request::{Checked, Exact, Params, Session, parse};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Replay,
    Discard,
}

#[derive(Deserialize)]
pub(super) struct Request {
    action: Action,
}

#[derive(Deserialize)]
struct Form {
    count: usize,
    first: i64,
    last: i64,
    /// Microseconds since 1970.
    due_by: i64,
    failed_by: i64,
    #[serde(default)]
    handled: String,
    #[serde(default)]
    force_overtaken: bool,
}

/// What the operator has to know before confirming.
#[derive(Default)]
struct Preview {
    matches: Matches,
    /// The rows that were checked in a list.
    checked: Vec<FailureEntry>,
    /// An error of the selected cause.
    example: Option<String>,
    overtaken: u64,
    maybe_overtaken: u64,
    unverified: u64,
    unread: Vec<UnreadSource>,
}

async fn preview(admin: Admin, action: Action, mut query: Query) -> Result<Preview, StoreError> {
    let matches = admin.failures().select(&query).await?;
    let (mut checked, mut example) = (Vec::new(), None);
    if query.rows.is_some() {
        checked = admin.failures().list(&query, None).await?.letters;
        checked.sort_by_key(|entry| entry.row);
    } else if let Some(span) = matches.span.filter(|_| query.cause.is_some()) {
        let mut last = query.clone();
        last.rows = Some(vec![span.last]);
        example = admin.failures().list(&last, None).await?.letters.pop().and_then(|it| it.letter.error);
    }
    if action == Action::Discard {
        return Ok(Preview { matches, checked, example, ..Preview::default() });
    }
    query.span = matches.span;
    let (rows, mut unread) = (admin.overtaken(&query).await?, admin.unread_sources(&[]).await?);
    unread.retain(|it| matches.consumers.iter().any(|(consumer, _)| *consumer == it.consumer));
    let overtaken = rows.values().filter(|it| **it == Objection::Overtaken).count() as u64;
    let unverified = count_unverified(&admin, query).await?;
    Ok(Preview {
        unverified,
        matches,
        checked,
        example,
        overtaken,
        maybe_overtaken: rows.len() as u64 - overtaken,
        unread,
    })
}

async fn count_unverified(admin: &Admin, mut query: Query) -> Result<u64, StoreError> {
    if *query.class.get_or_insert(FailureClass::Unverified) != FailureClass::Unverified {
        return Ok(0);
    }
    Ok(admin.failures().count(&query).await?.iter().map(|(_, count)| count).sum())
}

#[derive(Template)]
#[template(path = "failure_action.html")]
struct Confirmation {
    layout: Layout,
    is_discard: bool,
    is_dead: bool,
    /// Such as `Replay 12 dead letters`.
    command: String,
    target: String,
    /// `None` while the messages are being counted.
    preview: Option<Arc<Preview>>,
    count: u64,
    /// How many rows were checked in a list.
    checked: usize,
    back: String,
}

impl Action {
    const fn operation(self, query: &Query, if_handled: IfHandled) -> Operation<'_> {
        match self {
            Self::Replay => Operation::Replay(query, FailureStorage::Database, if_handled),
            Self::Discard => Operation::Discard(query, FailureStorage::Database),
        }
    }
}

pub(super) async fn confirm(
    session: Session,
    Params(Request { action }): Params<Request>,
    Exact(selection): Exact<Selection>,
    Checked(rows): Checked<i64>,
) -> PageResult {
    session.require_changes()?;
    let (mut query, checked) = (selection.query()?, rows.as_ref().map_or(0, Vec::len));
    query.rows = rows;
    let (target, state) = (action.operation(&query, IfHandled::Keep).target(), query.state);
    let preview = session
        .console
        .reads
        .get(format!("{action:?} {query:?}"), preview(session.admin().clone(), action, query))
        .await?
        .current();
    let count: u64 = preview.iter().flat_map(|it| &it.matches.consumers).map(|(_, count)| count).sum();
    let verb = if action == Action::Discard { "Discard" } else { names(state).replay.unwrap_or("Replay") };
    let command = format!("{verb} {}", count.of(names(state).noun));
    let title = if count > 0 { format!("{command}?") } else { format!("{verb} {}s", names(state).noun) };
    Ok(render(&Confirmation {
        layout: Layout::new(&session, "failures", &title).pending(preview.is_none()),
        is_discard: action == Action::Discard,
        is_dead: state == State::Dead,
        back: Selection { row: None, id: None, ..selection }.link(),
        command,
        target,
        preview,
        count,
        checked,
    }))
}

pub(super) async fn start(
    session: Session,
    Params(Request { action }): Params<Request>,
    Exact(selection): Exact<Selection>,
    Checked(rows): Checked<i64>,
    form: String,
) -> PageResult {
    let (mut query, form) = (selection.query()?, parse::<Form>(&form)?);
    query.rows = rows;
    let time = |micros: i64| {
        OffsetDateTime::from_unix_timestamp_nanos(i128::from(micros) * 1000).map_err(PageError::invalid)
    };
    if form.last == i64::MAX {
        return Err(PageError::invalid("the last row is out of range"));
    }
    (query.span, query.limit) =
        (Some(Span::new(form.first, form.last, time(form.due_by)?, time(form.failed_by)?)), Some(form.count));
    let if_handled = match form.handled.as_str() {
        "" | "keep" => IfHandled::Keep,
        "discard" => IfHandled::Discard,
        "replay" => IfHandled::Replay,
        _ => return Err(PageError::invalid("the choice for handled messages is unknown")),
    };
    let operation = if action == Action::Replay && form.force_overtaken {
        Operation::ForcedReplay(&query, FailureStorage::Database, if_handled)
    } else {
        action.operation(&query, if_handled)
    };
    let recording = Arc::new(session.record(&operation, Some(form.count as u64)).await?);
    let bulk = recording.attach(match action {
        Action::Replay => Bulk::replay().if_handled(if_handled).force_overtaken(form.force_overtaken),
        Action::Discard => Bulk::discard(),
    });
    let admin = session.admin().clone();
    Ok(audit::follow(&session, Arc::clone(&recording), async move {
        let ran = admin.failures().run(&query, &bulk, |_, outcome, _| recording.count(&outcome)).await;
        ran.map(drop).map_err(|incomplete| incomplete.error)
    }))
}

const fn micros(time: &OffsetDateTime) -> i128 {
    time.unix_timestamp_nanos() / 1000
}

//! The audit log, and the progress of one change.

use std::sync::Arc;

use aftercommit_admin::driver::Recording;
use aftercommit_inbox::driver::audit::{AuditEntry, AuditFilter, Discarded, Status};
use askama::Template;
use axum::response::{IntoResponse as _, Redirect, Response};
use serde::Deserialize;

use super::{Badge, Layout, PAGE_SIZE, PageResult, Tone, render};
use crate::error::{PageError, Problem, part};
use crate::format::{Number as _, Text as _, Time as _};
use crate::request::{Params, Session};

#[derive(Deserialize)]
pub(super) struct Position {
    through: Option<i64>,
}

#[derive(Deserialize)]
pub(super) struct Target {
    id: i64,
}

#[derive(Deserialize)]
pub(super) struct DiscardedPosition {
    #[serde(default)]
    after: u64,
}

#[derive(Template)]
#[template(path = "audit.html")]
struct Log {
    layout: Layout,
    entries: Vec<AuditEntry>,
    is_first: bool,
    next: Option<i64>,
}

#[derive(Template)]
#[template(path = "change.html")]
struct Change {
    layout: Layout,
    entry: AuditEntry,
    is_running: bool,
    /// One more than is shown, if there are more.
    discarded: Result<Vec<Discarded>, Problem>,
    is_first: bool,
}

async fn entries(
    session: &Session,
    through: Option<i64>,
    limit: usize,
) -> Result<Vec<AuditEntry>, PageError> {
    let mut filter = AuditFilter::default();
    filter.through = through;
    Ok(session.admin().control().changes(&filter, limit).await?)
}

pub(super) async fn list(session: Session, Params(Position { through }): Params<Position>) -> PageResult {
    let mut entries = entries(&session, through, PAGE_SIZE + 1).await?;
    let next = entries.get(PAGE_SIZE).map(|entry| entry.id);
    entries.truncate(PAGE_SIZE);
    Ok(render(&Log {
        layout: Layout::new(&session, "audit", "Audit log"),
        entries,
        is_first: through.is_none(),
        next,
    }))
}

pub(super) async fn show(
    session: Session,
    Params(Target { id }): Params<Target>,
    Params(DiscardedPosition { after }): Params<DiscardedPosition>,
) -> PageResult {
    let entry = entries(&session, Some(id), 1).await?.pop().filter(|entry| entry.id == id);
    let entry = entry
        .ok_or_else(|| PageError::not_found("The audit log has no such entry.", "Check the address."))?;
    let is_running = entry.progress.status == Status::Running;
    let read = async || {
        let discarded = session.admin().control().discarded(id, after, PAGE_SIZE + 1).await;
        part(session.admin(), "the removed messages", discarded)
    };
    let discarded = match entry.change.action.as_str() {
        "discard" | "cancel" | "retire" if !is_running => read().await?,
        // A replay rarely discards, so it does not need that table.
        "replay" if !is_running => Ok(read().await?.unwrap_or_default()),
        _ => Ok(Vec::new()),
    };
    Ok(render(&Change {
        layout: Layout::new(&session, "audit", &format!("Change {id}: {}", entry.change.action))
            .pending(is_running),
        entry,
        is_running,
        discarded,
        is_first: after == 0,
    }))
}

pub(super) async fn stop(session: Session, Params(Target { id }): Params<Target>) -> PageResult {
    let requested = session.admin().control().request_stop(id, &session.user.name).await;
    requested.map_err(|error| PageError::not_changed(session.admin(), error))?;
    Ok(Redirect::to(&format!("change?id={id}")).into_response())
}

/// Runs a change in the background, and sends the browser to its progress.
pub(super) fn follow<E: std::error::Error + Send + 'static>(
    session: &Session,
    recording: Arc<Recording>,
    change: impl Future<Output = Result<(), E>> + Send + 'static,
) -> Response {
    let (console, page) =
        (Arc::clone(&session.console), format!("change?id={}", recording.id().unwrap_or_default()));
    session.console.changes.spawn(async move {
        let change = async {
            let result = change.await;
            // Before the entry shows the end, so that the next page has the new counts.
            console.reads.clear();
            result
        };
        // The entry has the error.
        let _ = recording.run(change).await;
    });
    Redirect::to(&page).into_response()
}

/// Whether a change removed every message that it recorded. It records a batch before it removes it.
pub(super) const fn has_exact_ids(entry: &AuditEntry) -> bool {
    matches!(entry.progress.status, Status::Done | Status::Stopped)
}

pub(super) const fn status(entry: &AuditEntry) -> Badge {
    match entry.progress.status {
        Status::Running if entry.stopped_by.is_some() => Tone::Warning.badge("Stopping"),
        Status::Running => Tone::Neutral.badge("Running"),
        Status::Done if entry.progress.kept > 0 => Tone::Warning.badge("Partly done"),
        Status::Done => Tone::Good.badge("Done"),
        Status::Stopped => Tone::Warning.badge("Stopped"),
        Status::Failed => Tone::Bad.badge("Failed"),
        _ => Tone::Bad.badge("Interrupted"),
    }
}

//! Cancels scheduled events after a confirmation.
//!
//! The confirmation carries the ids and positions of the events that it listed, so it excludes one that is scheduled later.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_admin::driver::{EventAction, Recording};
use aftercommit_admin::{Admin, Operation};
use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::admin::{Batch, OutboxEntry, OutboxFilter};
use askama::Template;
use serde::Deserialize;

use super::event::destination;
use super::{Layout, PageResult, audit, render};
use crate::error::PageError;
use crate::format::{Number as _, Time as _};
use crate::request::{Checked, Session, parse};

#[derive(Deserialize)]
struct Form {
    /// Separated by commas.
    positions: String,
}

#[derive(Template)]
#[template(path = "cancel.html")]
struct Confirmation {
    layout: Layout,
    /// Such as `Cancel 2 scheduled events`.
    command: String,
    entries: Vec<OutboxEntry>,
    /// The selected ids that are not scheduled.
    missing: BTreeSet<String>,
}

fn select(Checked(ids): Checked<String>) -> Result<(OutboxFilter, BTreeSet<String>), PageError> {
    let (mut filter, ids) = (OutboxFilter::default(), ids.ok_or_else(PageError::nothing_selected)?);
    // With an id, the timeline shows the change even if it came too late.
    match &ids[..] {
        [id] => filter.id = Some(id.clone()),
        _ => filter.ids = Some(ids.clone()),
    }
    Ok((filter, BTreeSet::from_iter(ids)))
}

pub(super) async fn confirm(session: Session, checked: Checked<String>) -> PageResult {
    session.require_changes()?;
    let (filter, mut missing) = select(checked)?;
    let mut entries = session.admin().outbox().list_scheduled(&filter, missing.len()).await?;
    entries.retain(|entry| missing.remove(&entry.id));
    let command = format!("Cancel {}", (entries.len() as u64).of("scheduled event"));
    let title = if entries.is_empty() { "Nothing to cancel".to_owned() } else { format!("{command}?") };
    Ok(render(&Confirmation { layout: Layout::new(&session, "outbox", &title), command, entries, missing }))
}

pub(super) async fn start(session: Session, checked: Checked<String>, form: String) -> PageResult {
    let ((mut filter, ids), Form { positions }) = (select(checked)?, parse(&form)?);
    let positions: Vec<i64> =
        positions.split(',').map(str::parse).collect::<Result<_, _>>().map_err(PageError::invalid)?;
    let (count, admin) = (positions.len(), session.admin().clone());
    let recording =
        Arc::new(session.record(&Operation::Events(EventAction::Cancel, &filter), Some(count as u64)).await?);
    filter.positions = Some(positions);
    Ok(audit::follow(&session, Arc::clone(&recording), async move {
        cancel(&admin, Batch::new(filter, count), ids, &recording).await
    }))
}

/// Fails unless it cancels every confirmed event, because an event that is published after all must not look like a success.
async fn cancel(
    admin: &Admin,
    batch: Batch,
    mut left: BTreeSet<String>,
    recording: &Recording,
) -> Result<(), StoreError> {
    let cancelled = |entry: &OutboxEntry| {
        left.remove(&entry.id);
    };
    if !admin.change_events(EventAction::Cancel, batch, recording, cancelled).await? || left.is_empty() {
        return Ok(());
    }
    let mut reasons = Vec::new();
    for id in left {
        let mut filter = OutboxFilter::default();
        filter.id = Some(id.clone());
        let reason = if !admin.outbox().list_scheduled(&filter, 1).await?.is_empty() {
            "it was scheduled again after the confirmation"
        } else if !admin.outbox().list(&filter, 1).await?.is_empty() {
            "too late, a relay had moved it to the outbox to publish it"
        } else {
            "it was cancelled before, or published and then deleted"
        };
        reasons.push(format!("{id:?} was not cancelled: {reason}"));
    }
    Err(StoreError::new(Fault::Refused, reasons.join("; ")))
}

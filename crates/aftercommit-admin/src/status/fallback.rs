//! Reads what a custom store can tell without [`ConsumerControl::facts`](aftercommit_inbox::control::ConsumerControl::facts).

#[cfg(test)]
mod tests;

use std::time::Duration;

use aftercommit_core::{Fault, StoreError, chain};
use aftercommit_inbox::control::facts::{EventBacklog, Read, StoredBacklog, Unreadable};
use aftercommit_inbox::failures::{Query, State};
use time::OffsetDateTime;

use super::{Backlogs, Reports, Side};
use crate::Admin;

pub(super) const UNSUPPORTED: &str =
    "this store records no status; implement or forward `ConsumerControl::facts`";

pub(super) async fn reports(Admin { control, .. }: &Admin) -> Result<Reports, StoreError> {
    let mut reports = Reports::new(OffsetDateTime::now_utc());
    reports.instances = read(Side::Inbox, control.instances(None).await)?;
    reports.pauses = read(Side::Inbox, control.pauses(None).await)?;
    reports.activity = read(Side::Inbox, control.activity().await)?;
    let unknown = |side| Unreadable::new(side, UNSUPPORTED.to_owned());
    reports.sources = Err(unknown(Side::Inbox));
    reports.losses = Err(unknown(Side::Inbox));
    reports.relays = Err(unknown(Side::Outbox));
    Ok(reports)
}

pub(super) async fn backlogs(admin: &Admin) -> Result<Backlogs, StoreError> {
    let mut backlogs = Backlogs::default();
    backlogs.stored = read(Side::Inbox, stored(admin).await)?;
    // This count includes the scheduled events that are due.
    backlogs.events = read(Side::Outbox, admin.backlog().await)?.map(|backlog| {
        let mut events = EventBacklog::default();
        (events.pending, events.failed, events.longest_wait) =
            (backlog.pending, backlog.failed, backlog.oldest);
        events
    });
    Ok(backlogs)
}

/// Such a store counts dead letters only by consumer, so they have no source.
async fn stored(admin: &Admin) -> Result<Vec<StoredBacklog>, StoreError> {
    let mut stored = Vec::new();
    for (consumer, totals) in admin.stored_totals().await? {
        let dead = totals.rows.into_iter().find(|(state, _)| *state == State::Dead);
        stored.extend(dead.map(|(state, count)| StoredBacklog::new(consumer, String::new(), state, count)));
    }
    for it in admin.failures.backlogs(&Query::default()).await? {
        let counts = [(State::Waiting, it.waiting), (State::Retrying, it.retrying), (State::Early, it.early)];
        for (state, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            let mut backlog = StoredBacklog::new(it.consumer.clone(), it.source.clone(), state, count);
            backlog.overdue = Duration::from_secs(it.overdue_seconds);
            stored.push(backlog);
        }
    }
    stored.sort_by(|a, b| (&a.consumer, &a.source).cmp(&(&b.consumer, &b.source)));
    Ok(stored)
}

/// As with a store that has facts, only an unavailable database fails the whole status.
fn read<T>(side: Side, result: Result<T, StoreError>) -> Result<Read<T>, StoreError> {
    match result {
        Err(error) if error.fault() == Fault::Unavailable => Err(error),
        result => Ok(result.map_err(|error| Unreadable::new(side, chain(&error)))),
    }
}

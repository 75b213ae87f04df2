//! How far each instance has consumed its source. `None` sorts first, so the minimum of several times is unknown if one is.

use std::collections::BTreeSet;

use aftercommit_core::ConsumerName;
use aftercommit_inbox::driver::retention::{ProgressReport, Recorded, SourceProgress};
use time::OffsetDateTime;

use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::{RetentionRow, SourceKey, SourceRow};

fn source_key(consumer: &ConsumerName, broker: &str, source: &str) -> SourceKey {
    SourceKey { consumer: consumer.clone(), source: source.to_owned(), broker: broker.to_owned() }
}

fn reports<'a>(db: &'a Engine, source: &SourceKey) -> Vec<&'a SourceRow> {
    db.sources.iter().filter(|((key, _), _)| key == source).map(|(_, row)| row).collect()
}

fn combine(db: &Engine, key: &SourceKey) -> SourceProgress {
    let (rows, mut source) = (reports(db, key), SourceProgress::default());
    (source.source, source.broker) = (key.source.clone(), key.broker.clone());
    source.retention = rows.iter().filter_map(|row| row.retention).max();
    source.delivered_through = rows.iter().filter_map(|row| row.delivered_through).max();
    source.consumed_through = rows.iter().map(|row| row.consumed_through).min().flatten();
    source.is_active = rows.iter().any(|row| row.expires_at > db.now());
    source.reports = rows.len() as u64;
    source
}

pub(crate) fn sources(db: &Engine, consumer: &ConsumerName) -> Vec<SourceProgress> {
    let keys = db.sources.iter().map(|((key, _), _)| key).filter(|key| key.consumer == *consumer);
    BTreeSet::from_iter(keys).into_iter().map(|key| combine(db, key)).collect()
}

/// Serialises a consumer's changes.
fn lock(db: &mut Engine, consumer: &ConsumerName, archives: Option<bool>) -> Executed {
    db.retention
        .upsert(consumer, RetentionRow::default(), |row| row.archives = archives.unwrap_or(row.archives))
}

fn summarise(db: &mut Engine, consumer: &ConsumerName) -> Executed<Vec<SourceProgress>> {
    let sources = sources(db, consumer);
    db.retention.update(consumer, |row| {
        row.caught_up_at = sources.iter().map(|source| source.consumed_through).min().flatten();
        row.retention = sources.iter().filter_map(|source| source.retention).max();
    })?;
    Ok(sources)
}

/// The latest expiry that the reporting instance, and every report that expires later, has consumed past.
fn passed_expiry(rows: &[&SourceRow], consumed_through: Option<OffsetDateTime>) -> Option<OffsetDateTime> {
    let is_passed = |&expiry: &OffsetDateTime| {
        consumed_through > Some(expiry)
            && rows.iter().all(|row| row.expires_at <= expiry || row.consumed_through > Some(expiry))
    };
    rows.iter().map(|row| row.expires_at).filter(is_passed).max()
}

pub(crate) fn record(db: &mut Engine, report: &ProgressReport) -> Executed<Recorded> {
    let &ProgressReport { ref consumer, retention, delivered_through, consumed_through, .. } = report;
    lock(db, consumer, retention.map(|_| report.archives))?;
    let own = (source_key(consumer, &report.broker, &report.source), report.instance.clone());
    let (now, expires_at, inherited) =
        (db.now(), db.after(report.expires_in), combine(db, &own.0).consumed_through);
    let first = SourceRow { retention, delivered_through, consumed_through: inherited, expires_at };
    db.sources.upsert(&own, first, |row| {
        (row.delivered_through, row.expires_at) = (delivered_through, expires_at);
        row.retention = retention;
        row.consumed_through = consumed_through.or(row.consumed_through);
    })?;
    if let Some(expiry) = passed_expiry(&reports(db, &own.0), consumed_through) {
        db.sources.delete_where(|key, row| key.0 == own.0 && *key != own && row.expires_at <= expiry)?;
    }
    let sources = summarise(db, consumer)?;
    let recent = report.prune_interval.map(|interval| Some(db.ago(interval))..=Some(db.after(interval)));
    let may_prune = db.retention.update_if(
        consumer,
        |row| {
            row.caught_up_at.is_some() && recent.is_some_and(|recent| !recent.contains(&row.prune_started_at))
        },
        |row| row.prune_started_at = Some(now),
    )?;
    Ok(Recorded::new(now, sources, may_prune))
}

pub(crate) fn forget(db: &mut Engine, consumer: &ConsumerName, broker: &str, source: &str) -> Executed {
    let source = source_key(consumer, broker, source);
    lock(db, consumer, None)?;
    db.sources.delete_where(|(key, _), _| *key == source)?;
    summarise(db, consumer).map(drop)
}

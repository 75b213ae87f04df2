//! Reads the facts of many tables in one request.

use std::time::Duration;

use aftercommit_core::driver::chain;
use aftercommit_core::driver::facts::{Loss, LossKind};
use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::control::facts::Side::{self, Inbox, Outbox};
use aftercommit_inbox::driver::control::facts::{
    Backlogs, KnownRelay, KnownSource, Read, RecordedLoss, Reports, StoredBacklog, Unreadable,
};
use time::OffsetDateTime;

use super::{conditions, is_running};
use crate::control::{ControlTables, decode_activity, decode_instance, decode_pause};
use crate::executor::{Database, Row, list, unless_unavailable};
use crate::failures::blockage;
use crate::names::plain_name;
use crate::{deployments, outbox_backlog, outbox_recurring};

const CALL: &str = "reading the status";

pub(crate) async fn reports(tables: &ControlTables) -> Result<Reports, StoreError> {
    let dialect = tables.0.dialect();
    let clock = &tables.0.dialect().clock;
    let times = |columns: &[&str]| list(columns.iter().copied().map(clock.micros_of));
    // A deduplicator has no broker, where messages could wait for it.
    let sources = format!(
        "SELECT consumer_name, source, {} FROM {{sources}} WHERE broker <> 'none' GROUP BY 1, 2 ORDER BY 1, 2",
        times(&["max(delivered_through)", "max(expires_at)"])
    );
    let losses = format!(
        "SELECT consumer_name, source, partition_name, first_offset, end_offset, {}, kind, is_certain = true FROM {{losses}} \
         ORDER BY 1, 2, 3, 4",
        times(&["detected_at"])
    );
    let relays = format!(
        "SELECT instance, conditions, has_stopped = true, {}, {} FROM {{relays}} ORDER BY 1",
        is_running(dialect),
        times(&["started_at", "seen_at"])
    );
    let queries = [
        (Inbox, "{instances}", tables.select_instances(None)),
        (Inbox, "{pauses}", tables.select_pauses(None)),
        (Inbox, "{activity}", tables.select_activity()),
        (Inbox, "{sources}", sources),
        (Inbox, "{losses}", losses),
        (Outbox, "{relays}", relays),
        // Without the outbox's table, whose lock must not hide them.
        (Outbox, "{recurring}", outbox_recurring::select(dialect, "0")),
        (Inbox, "{deployments}", deployments::SELECT.to_owned()),
    ];
    let (now, [instances, pauses, activity, sources, losses, relays, recurring, deployed]) =
        read_each(&*tables.0, queries).await?;
    let mut reports = Reports::new(now);
    reports.instances = decode(instances, decode_instance);
    reports.pauses = decode(pauses, decode_pause);
    reports.activity = decode(activity, decode_activity);
    reports.sources = decode(sources, decode_source);
    reports.losses = decode(losses, decode_loss);
    reports.relays = decode(relays, decode_relay);
    reports.recurring = recurring.map(|rows| rows.iter().filter_map(outbox_recurring::decode).collect());
    reports.deployments = decode(deployed, deployments::decode);
    Ok(reports)
}

pub(crate) async fn backlogs(db: &dyn Database) -> Result<Backlogs, StoreError> {
    let dialect = db.dialect();
    let clock = &db.dialect().clock;
    // The concatenation keeps the planner from reading the whole table in the order of an index.
    let stored = format!(
        "SELECT b.*, (SELECT {} FROM {{failure_keys}} AS k WHERE k.consumer_name = b.consumer AND k.source = b.source) \
         FROM (SELECT consumer_name || '' AS consumer, source, state, count(*) AS messages, {} AS oldest FROM {{failures}} \
         GROUP BY 1, 2, 3) AS b ORDER BY 1, 2, 3",
        clock.micros_between("min(due_at)", clock.now),
        (clock.micros_of)("min(stored_at)"),
    );
    let queries = [
        (Inbox, "{failures}", stored),
        (Inbox, "{failures}", blockage::query(dialect, "true")),
        (Outbox, "{events}", outbox_backlog::of_events(dialect)),
        (Outbox, "{scheduled}", outbox_backlog::of_scheduled(dialect)),
    ];
    let (_, [stored, blocked, events, scheduled]) = read_each(db, queries).await?;
    let mut backlogs = Backlogs::default();
    backlogs.stored = stored.map(|rows| rows.iter().filter_map(decode_stored).collect());
    backlogs.blocked = decode(blocked, blockage::decode);
    [backlogs.events, backlogs.scheduled] =
        [events, scheduled].map(|read| read.map(|rows| outbox_backlog::decode(&rows)));
    Ok(backlogs)
}

/// Returns the database's time, and the rows of each table's query. Each query must have at least two columns.
async fn read_each<const N: usize>(
    db: &dyn Database,
    queries: [(Side, &'static str, String); N],
) -> Result<(OffsetDateTime, [Read<Vec<Row>>; N]), StoreError> {
    let mut results = queries.each_ref().map(|_| Ok(Vec::new()));
    // Its single column also marks the end of each query's rows.
    let now = format!("SELECT {}", (db.dialect().clock.micros_of)(db.dialect().clock.now));
    let script = queries.iter().map(|(.., sql)| format!("{sql}; {now}; ")).collect::<String>() + &now;
    let last = if let Ok(rows) = unless_unavailable(db.select(CALL, &script).await)? {
        let mut rows = rows.into_iter();
        for result in &mut results {
            *result = Ok(rows.by_ref().take_while(|row| row.0.len() > 1).collect());
        }
        rows.next()
    } else {
        // A table that is locked must not hide the facts of the others.
        for ((side, table, sql), result) in queries.iter().zip(&mut results) {
            *result = unless_unavailable(db.select(CALL, sql).await)?.map_err(|error| {
                Unreadable::new(*side, format!("table {}: {}", plain_name(table), chain(&error)))
            });
        }
        db.select(CALL, &now).await?.pop()
    };
    let no_time = || StoreError::new(Fault::Refused, format!("{CALL}: the database returned no time"));
    Ok((last.and_then(|row| row.time(0)).ok_or_else(no_time)?, results))
}

fn decode<T>(rows: Read<Vec<Row>>, decode: impl Fn(&Row) -> T) -> Read<Vec<T>> {
    Ok(rows?.iter().map(decode).collect())
}

fn decode_source(row: &Row) -> KnownSource {
    let mut it = KnownSource::default();
    it.consumer = row.string(0);
    it.source = row.string(1);
    it.delivered_through = row.time(2);
    it.expires_at = row.time(3);
    it
}

fn decode_loss(row: &Row) -> RecordedLoss {
    let [first, end] = [3, 4].map(|column| row.int(column).unwrap_or_default());
    let kind = row.text(6).and_then(LossKind::parse).unwrap_or(LossKind::Offsets);
    let mut loss = Loss::of_kind(kind, row.string(2), first..end);
    loss.is_certain = row.is_true(7);
    RecordedLoss::new(row.string(0), row.string(1), loss, row.time(5))
}

fn decode_relay(row: &Row) -> KnownRelay {
    let mut it = KnownRelay::default();
    it.heartbeat = conditions::decode_relay(row.string(0), &row.string(1));
    it.heartbeat.has_stopped = row.is_true(2);
    it.is_running = row.is_true(3);
    it.started_at = row.time(4);
    it.seen_at = row.time(5);
    it
}

fn decode_stored(row: &Row) -> Option<StoredBacklog> {
    let mut it = StoredBacklog::new(row.string(0), row.string(1), State::parse(row.text(2)?)?, row.count(3));
    it.oldest = row.time(4);
    it.overdue = Duration::from_micros(row.count(5));
    Some(it)
}

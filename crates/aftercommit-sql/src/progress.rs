//! Each instance's progress in `inbox_sources`, and its consumer's summary in `inbox_retention`.

use std::time::Duration;

use aftercommit_core::{ConsumerName, Fault, StoreError};
use aftercommit_inbox::driver::retention::{ProgressReport, Recorded, SourceProgress};

use crate::clock::Clock;
use crate::executor::{Database, Dialect, Durability, Row, or_null};

/// The aggregate of `consumed_through`, which is unknown if one of its values is.
const EARLIEST: &str = "CASE WHEN count(consumed_through) = count(*) THEN min(consumed_through) END";

pub(crate) async fn record(database: &dyn Database, report: &ProgressReport) -> Result<Recorded, StoreError> {
    const CALL: &str = "recording the source's progress";
    let dialect @ Dialect { clock, text, .. } = database.dialect();
    let [consumer, broker, source, instance] =
        [report.consumer.as_str(), &report.broker, &report.source, &report.instance].map(text);
    let [delivered, consumed] = [report.delivered_through, report.consumed_through]
        .map(|time| or_null(time.map(|time| clock.at(time))));
    let retention = or_null(report.retention.map(|age| age.as_millis()));
    let expires_at = clock.after(report.expires_in);
    let now = clock.now;
    let of_source = of_source(&consumer, &broker, &source);
    let on_duplicate = dialect.on_duplicate("consumer_name, broker, source, instance");
    // MySQL reads the table that a statement changes only through a derived table.
    let mut sql = vec![
        lock(dialect, &consumer, report.retention.map(|_| report.archives)),
        format!(
            "INSERT INTO {{sources}} (consumer_name, broker, source, instance, retention_ms, delivered_through, \
             consumed_through, expires_at) VALUES ({consumer}, {broker}, {source}, {instance}, {retention}, {delivered}, \
             coalesce({consumed}, (SELECT earliest FROM (SELECT {EARLIEST} AS earliest FROM {of_source}) AS e)), {expires_at}) \
             {on_duplicate} retention_ms = {retention}, delivered_through = {delivered}, \
             consumed_through = coalesce({consumed}, {{sources}}.consumed_through), expires_at = {expires_at}"
        ),
        format!(
            "DELETE FROM {of_source} AND instance <> {instance} AND expires_at <= (SELECT latest FROM (SELECT max(expiry) AS latest \
             FROM (SELECT expires_at AS expiry FROM {of_source} AND expires_at < {consumed}) AS e WHERE NOT EXISTS \
             (SELECT 1 FROM {of_source} AND expires_at > e.expiry AND coalesce(consumed_through <= e.expiry, true))) AS l)"
        ),
        summarise(&consumer),
        select_sources(clock, &consumer),
    ];
    if let Some(interval) = report.prune_interval {
        let is_due = is_prune_due(clock, interval);
        let may_prune = format!("consumer_name = {consumer} AND caught_up_at IS NOT NULL AND {is_due}");
        // If the turn comes between these two statements, it is recorded but not taken, and pruning waits for the next.
        sql.push(format!("SELECT 1 FROM {{retention}} WHERE {may_prune}"));
        sql.push(format!("UPDATE {{retention}} SET prune_started_at = {now} WHERE {may_prune}"));
    }
    // A lost report only leaves an earlier time. A lost first report is followed by no commit that survives.
    let mut rows = database.change(CALL, &sql.join("; "), Durability::Unsynced).await?;
    let may_prune = rows.pop_if(|row| row.is_true(0)).is_some();
    let now = rows.first().and_then(|row| row.time(6));
    let now = now.ok_or_else(|| {
        StoreError::new(Fault::Schema, format!("{CALL}: inbox_sources does not have the new row"))
    })?;
    Ok(Recorded::new(now, rows.iter().map(decode).collect(), may_prune))
}

pub(crate) async fn forget(
    database: &dyn Database,
    consumer: &ConsumerName,
    broker: &str,
    source: &str,
) -> Result<(), StoreError> {
    let dialect = database.dialect();
    let [consumer, broker, source] = [consumer.as_str(), broker, source].map(dialect.text);
    let delete = format!("DELETE FROM {}", of_source(&consumer, &broker, &source));
    let sql = [lock(dialect, &consumer, None), delete, summarise(&consumer)].join("; ");
    database.change("forgetting a source", &sql, Durability::Full).await.map(drop)
}

pub(crate) async fn sources(db: &dyn Database, consumer: &str) -> Result<Vec<SourceProgress>, StoreError> {
    let sql = select_sources(&db.dialect().clock, &(db.dialect().text)(consumer));
    Ok(db.select("reading the sources' progress", &sql).await?.iter().map(decode).collect())
}

fn of_source(consumer: &str, broker: &str, source: &str) -> String {
    format!("{{sources}} WHERE consumer_name = {consumer} AND broker = {broker} AND source = {source}")
}

/// Serialises a consumer's changes.
fn lock(dialect: &Dialect, consumer: &str, archives: Option<bool>) -> String {
    let archives = or_null(archives);
    format!(
        "INSERT INTO {{retention}} (consumer_name, archives) VALUES ({consumer}, coalesce({archives}, false)) \
         {} archives = coalesce({archives}, {{retention}}.archives)",
        dialect.on_duplicate("consumer_name")
    )
}

/// The last turn can be later than the current time, which PostgreSQL fixes before [`lock`] waits. A turn that is more than an
/// interval ahead is ignored, so that a clock that was set back does not stop pruning.
fn is_prune_due(clock: &Clock, interval: Duration) -> String {
    let from = clock.ago(interval);
    let to = clock.after(interval);
    format!("coalesce(prune_started_at NOT BETWEEN {from} AND {to}, true)")
}

fn summarise(consumer: &str) -> String {
    let sources = format!("FROM {{sources}} WHERE consumer_name = {consumer}");
    format!(
        "UPDATE {{retention}} SET caught_up_at = (SELECT {EARLIEST} {sources}), \
         retention_seconds = (SELECT max(retention_ms) / 1000.0 {sources}) WHERE consumer_name = {consumer}"
    )
}

fn select_sources(clock: &Clock, consumer: &str) -> String {
    let times =
        ["max(delivered_through)", EARLIEST, "max(expires_at)", clock.now].map(clock.micros_of).join(", ");
    format!(
        "SELECT source, broker, max(retention_ms), {times}, count(*) FROM {{sources}} WHERE consumer_name = {consumer} \
         GROUP BY source, broker ORDER BY 1, 2"
    )
}

fn decode(row: &Row) -> SourceProgress {
    let mut source = SourceProgress::default();
    source.source = row.string(0);
    source.broker = row.string(1);
    source.retention = row.int(2).map(|millis| Duration::from_millis(millis.unsigned_abs()));
    source.delivered_through = row.time(3);
    source.consumed_through = row.time(4);
    source.is_active = row.time(5) > row.time(6);
    source.reports = row.count(7);
    source
}

//! `InboxAdmin` for every database.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter, State, Summary};

use crate::executor::{self, Database, Dialect, Row};
use crate::progress;

/// The tables of the [`states`].
const TABLES: [&str; 4] = ["{messages}", "{attempts}", "{leases}", "{archive}"];

/// How many consumers one request finds on MySQL.
const CONSUMERS_PER_REQUEST: usize = 200;

/// One row for each inbox record, unfinished message and archived record.
fn states(dialect: &Dialect) -> String {
    let now = dialect.clock.now;
    let record = dialect.record();
    let lacks = |table: &str| {
        format!(
            "NOT EXISTS (SELECT 1 FROM {table} AS o WHERE o.consumer_name = t.consumer_name AND o.message_id = t.message_id)"
        )
    };
    let is_not_done = lacks("{messages}");
    let has_no_lease = lacks("{leases}");
    format!(
        "SELECT consumer_name, message_id, CASE WHEN {record} IS NULL THEN 'unfinished' ELSE 'done' END AS state, processed_at AS at \
         FROM {{messages}} \
         UNION ALL SELECT consumer_name, message_id, \
         CASE WHEN token IS NOT NULL AND expires_at > {now} THEN 'processing' ELSE 'unfinished' END, acquired_at \
         FROM {{leases}} AS t WHERE {is_not_done} \
         UNION ALL SELECT consumer_name, message_id, 'unfinished', last_failed_at \
         FROM {{attempts}} AS t WHERE {is_not_done} AND {has_no_lease} \
         UNION ALL SELECT consumer_name, message_id, 'archived', processed_at FROM {{archive}}"
    )
}

fn equals(dialect: &Dialect, column: &str, value: Option<&str>) -> String {
    value.map_or_else(|| "true".to_owned(), |value| format!("{column} = {}", dialect.search_text(value)))
}

fn list_sql(dialect: &Dialect, of_consumers: String, filter: &InboxFilter, limit: usize) -> String {
    let clock = &dialect.clock;
    let conditions = [
        Some(of_consumers),
        Some(equals(dialect, "message_id", filter.id.as_deref())),
        filter.state.map(|state| format!("state = '{}'", state.as_str())),
        filter.older_than.map(|age| format!("at < {}", clock.ago(age))),
        filter.newer_than.map(|age| format!("at >= {}", clock.ago(age))),
    ];
    let conditions = conditions.into_iter().flatten().collect::<Vec<_>>().join(" AND ");
    let states = states(dialect);
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let joins = [("{leases}", "l"), ("{attempts}", "a")].map(|(table, t)| {
        format!(
            "LEFT JOIN {table} AS {t} ON {t}.consumer_name = e.consumer_name AND {t}.message_id = e.message_id \
             AND e.state <> 'archived'"
        )
    });
    format!(
        "SELECT e.consumer_name, e.message_id, e.state, e.at, l.attempts, l.token, \
         CASE WHEN l.token IS NOT NULL THEN l.expires_at END, l.taken_from, \
         a.failures, a.starts, a.first_failed_at, CASE WHEN a.first_failed_at IS NOT NULL THEN a.last_failed_at END, a.last_error \
         FROM (SELECT * FROM ({states}) AS s WHERE {conditions} ORDER BY at IS NULL DESC, at DESC, 1, 2 LIMIT {limit}) AS e \
         {} ORDER BY e.at IS NULL DESC, e.at DESC, 1, 2",
        joins.join(" ")
    )
}

pub(crate) async fn list(
    db: &dyn Database,
    filter: &InboxFilter,
    limit: usize,
) -> Result<Vec<InboxEntry>, StoreError> {
    let dialect = db.dialect();
    // The tables' keys begin with the consumer.
    let of_consumers = if filter.consumer.is_none() && filter.id.is_some() {
        let names = consumers_in(db, &TABLES).await?;
        format!("consumer_name IN ({})", executor::list(names.iter().map(|name| (dialect.text)(name))))
    } else {
        equals(dialect, "consumer_name", filter.consumer.as_deref())
    };
    let rows = db.scan("listing the inbox", &list_sql(dialect, of_consumers, filter, limit)).await?;
    Ok(rows.iter().map(entry).collect())
}

fn entry(row: &Row) -> InboxEntry {
    let mut entry = InboxEntry::default();
    let text = |column| row.text(column).map(str::to_owned);
    entry.consumer = row.string(0);
    entry.id = row.string(1);
    entry.at = row.time(3);
    entry.state =
        State::ALL.iter().copied().find(|state| row.text(2) == Some(state.as_str())).unwrap_or_default();
    entry.leases = row.int(4).map(|_| row.small_count(4));
    entry.holder = text(5);
    entry.lease_expires_at = row.time(6);
    entry.taken_from = text(7);
    entry.failures = row.small_count(8);
    entry.starts = row.small_count(9);
    entry.first_failed_at = row.time(10);
    entry.last_failed_at = row.time(11);
    entry.last_error = text(12);
    entry
}

fn stats_sql(dialect: &Dialect, consumer: Option<&str>) -> String {
    let now = dialect.clock.now;
    let states = states(dialect);
    let condition = equals(dialect, "consumer_name", consumer);
    let millis = dialect.to_integer("round(r.retention_seconds * 1000)");
    let counts = ["done", "processing", "unfinished", "archived"]
        .map(|state| format!("count(CASE WHEN state = '{state}' THEN 1 END) AS {state}"))
        .join(", ");
    format!(
        "SELECT c.consumer_name, {now}, done, processing, unfinished, archived, oldest, newest, \
         {millis}, r.caught_up_at, r.pruned_through, r.archives FROM (SELECT consumer_name, \
         {counts}, min(CASE WHEN state = 'done' THEN at END) AS oldest, max(CASE WHEN state = 'done' THEN at END) AS newest \
         FROM ({states} UNION ALL SELECT consumer_name, NULL, NULL, NULL FROM {{retention}}) AS s \
         WHERE {condition} GROUP BY consumer_name) AS c \
         LEFT JOIN {{retention}} AS r ON r.consumer_name = c.consumer_name ORDER BY 1"
    )
}

pub(crate) async fn stats(db: &dyn Database, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
    let rows = db.scan("counting the inbox", &stats_sql(db.dialect(), consumer)).await?;
    with_sources(db, rows.iter().filter_map(summary).collect()).await
}

fn summary(row: &Row) -> Option<Summary> {
    let mut summary = Summary::new(row.string(0), row.time(1)?);
    [summary.done, summary.processing, summary.unfinished, summary.archived] =
        [2, 3, 4, 5].map(|column| row.count(column));
    summary.oldest = row.time(6);
    summary.newest = row.time(7);
    summary.retention = row.int(8).map(|millis| Duration::from_millis(millis.unsigned_abs()));
    summary.caught_up_at = row.time(9);
    summary.pruned_through = row.time(10);
    summary.archives = row.is_true(11);
    Some(summary)
}

async fn with_sources(db: &dyn Database, mut summaries: Vec<Summary>) -> Result<Vec<Summary>, StoreError> {
    for summary in &mut summaries {
        summary.sources = progress::sources(db, &summary.consumer).await?;
    }
    Ok(summaries)
}

/// Lists the consumers that have rows in these tables, with one index lookup for each consumer and table.
async fn consumers_in(db: &dyn Database, tables: &[&str]) -> Result<Vec<String>, StoreError> {
    let after = |last: &str| {
        let next =
            |table| format!("SELECT min(consumer_name) AS name FROM {table} WHERE consumer_name > {last}");
        format!(
            "SELECT min(name) FROM ({}) AS n",
            Vec::from_iter(tables.iter().map(next)).join(" UNION ALL ")
        )
    };
    let dialect = db.dialect();
    let mut names = Vec::<String>::new();
    loop {
        let last = (dialect.text)(names.last().map_or("", String::as_str));
        // MySQL would scan the index in a recursive query, and for DISTINCT too while its statistics are out of date.
        let sql = if dialect.is_mysql {
            format!(
                "SET @aftercommit = {last}; PREPARE aftercommit FROM '{} INTO @aftercommit'; {}DEALLOCATE PREPARE aftercommit",
                after("@aftercommit"),
                "EXECUTE aftercommit; SELECT @aftercommit; ".repeat(CONSUMERS_PER_REQUEST)
            )
        } else {
            format!(
                "WITH RECURSIVE c (found) AS (SELECT ({}) UNION ALL SELECT ({}) FROM c WHERE found IS NOT NULL) SELECT found FROM c",
                after(&last),
                after("c.found")
            )
        };
        let rows = db.select("listing the consumers", &sql).await?;
        names.extend(rows.iter().filter_map(|row| row.text(0)).map(str::to_owned));
        if rows.last().and_then(|row| row.text(0)).is_none() {
            return Ok(names);
        }
    }
}

pub(crate) async fn consumers(db: &dyn Database) -> Result<Vec<String>, StoreError> {
    consumers_in(db, &[&TABLES[..], &["{failures}"]].concat()).await
}

/// Finds the consumers with one index lookup each, and reads records only for those that do not report their progress.
pub(crate) async fn retention_states(
    db: &dyn Database,
    consumer: Option<&str>,
) -> Result<Vec<Summary>, StoreError> {
    const CALL: &str = "reading the retention state";
    let dialect @ Dialect { clock, text, .. } = db.dialect();
    let mut names = consumers_in(db, &["{messages}", "{attempts}", "{retention}"]).await?;
    names.retain(|name| consumer.is_none_or(|consumer| consumer == name));
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let sql = format!(
        "WITH c (n, name) AS ({}) SELECT name, {}, {}, archives FROM c LEFT JOIN {{retention}} AS r ON r.consumer_name = c.name ORDER BY n",
        dialect.rows(names.iter().enumerate().map(|(n, name)| format!("{n}, {}", text(name)))),
        [clock.now, "caught_up_at", "pruned_through"].map(clock.micros_of).join(", "),
        dialect.to_integer("retention_seconds * 1000"),
    );
    let state = |row: &Row| {
        let mut summary = Summary::new(row.string(0), row.time(1)?);
        summary.caught_up_at = row.time(2);
        summary.pruned_through = row.time(3);
        summary.archives = row.is_true(5);
        summary.retention = row.int(4).map(|millis| Duration::from_millis(millis.unsigned_abs()));
        Some(summary)
    };
    let mut summaries =
        with_sources(db, db.select(CALL, &sql).await?.iter().filter_map(state).collect()).await?;
    for summary in summaries.iter_mut().filter(|summary| !summary.reports_progress()) {
        let range = ["min(processed_at)", "max(processed_at)"].map(clock.micros_of).join(", ");
        // The concatenation selects a sequential scan.
        let sql = format!(
            "SELECT {range} FROM {{messages}} WHERE consumer_name || '' = {}",
            text(&summary.consumer)
        );
        if let Some(row) = db.select(CALL, &sql).await?.first() {
            summary.oldest = row.time(0);
            summary.newest = row.time(1);
        }
    }
    Ok(summaries)
}

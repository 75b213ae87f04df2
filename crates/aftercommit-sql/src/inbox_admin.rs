//! The SQL of `InboxAdmin`. `$1` is the consumer and `$2` the message id; either may be NULL.

use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::admin::{Entry, Filter, State, Summary};
use time::OffsetDateTime;

use crate::executor::{Database, Dialect, Row};
use crate::progress;

type Time = Option<OffsetDateTime>;
type Text = Option<String>;

pub(crate) type EntryRow =
    (String, String, String, Time, Option<i32>, Text, Time, Text, Option<i32>, Option<i32>, Time, Time, Text);
pub(crate) type SummaryRow =
    (String, OffsetDateTime, i64, i64, i64, i64, Time, Time, Option<f64>, Time, Time, Option<bool>);

/// One row for each inbox record, unfinished message and archived record.
fn states(dialect: &Dialect) -> String {
    let (now, record) = (dialect.clock.now, dialect.record());
    let lacks = |table: &str| {
        format!(
            "NOT EXISTS (SELECT 1 FROM {table} AS o WHERE o.consumer_name = t.consumer_name AND o.message_id = t.message_id)"
        )
    };
    let (is_not_done, has_no_lease) = (lacks("{messages}"), lacks("{leases}"));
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

/// A condition that mentions the parameter in either case, and can use an index if it has a value.
fn equals(column: &str, parameter: &str, value: Option<&str>) -> String {
    if value.is_some() { format!("{column} = {parameter}") } else { format!("{parameter} IS NULL") }
}

pub(crate) fn list(dialect: &Dialect, filter: &Filter, limit: usize) -> String {
    let clock = &dialect.clock;
    let conditions = [
        Some(equals("consumer_name", "$1", filter.consumer.as_deref())),
        Some(equals("message_id", "$2", filter.id.as_deref())),
        filter.state.map(|state| format!("state = '{}'", state.as_str())),
        filter.older_than.map(|age| format!("at < {}", clock.ago(age))),
        filter.newer_than.map(|age| format!("at >= {}", clock.ago(age))),
    ];
    let conditions = conditions.into_iter().flatten().collect::<Vec<_>>().join(" AND ");
    let (states, limit) = (states(dialect), i64::try_from(limit).unwrap_or(i64::MAX));
    let joins = [("{leases}", "l"), ("{attempts}", "a")].map(|(table, t)| {
        format!(
            "LEFT JOIN {table} AS {t} ON {t}.consumer_name = e.consumer_name AND {t}.message_id = e.message_id \
             AND e.state <> 'archived'"
        )
    });
    format!(
        "SELECT e.consumer_name, e.message_id, e.state, e.at, l.attempts, l.token, \
         CASE WHEN l.token IS NOT NULL THEN l.expires_at END, l.taken_from, \
         a.failures, a.starts, a.first_failed_at, a.last_failed_at, a.last_error \
         FROM (SELECT * FROM ({states}) AS s WHERE {conditions} ORDER BY at IS NULL DESC, at DESC, 1, 2 LIMIT {limit}) AS e \
         {} ORDER BY e.at IS NULL DESC, e.at DESC, 1, 2",
        joins.join(" ")
    )
}

pub(crate) fn entry(row: EntryRow) -> Entry {
    let mut entry = Entry::default();
    (entry.consumer, entry.id, entry.at) = (row.0, row.1, row.3);
    entry.state = State::ALL.iter().copied().find(|state| state.as_str() == row.2).unwrap_or_default();
    (entry.leases, entry.holder, entry.lease_expires_at, entry.taken_from) =
        (row.4.map(i32::unsigned_abs), row.5, row.6, row.7);
    [entry.failures, entry.starts] = [row.8, row.9].map(|count| count.map_or(0, i32::unsigned_abs));
    (entry.first_failed_at, entry.last_failed_at, entry.last_error) = (row.10, row.11, row.12);
    entry
}

pub(crate) fn stats(dialect: &Dialect, consumer: Option<&str>) -> String {
    let (now, states, condition) =
        (dialect.clock.now, states(dialect), equals("consumer_name", "$1", consumer));
    let counts = ["done", "processing", "unfinished", "archived"]
        .map(|state| format!("count(CASE WHEN state = '{state}' THEN 1 END) AS {state}"))
        .join(", ");
    format!(
        "SELECT c.consumer_name, {now}, done, processing, unfinished, archived, oldest, newest, \
         r.retention_seconds, r.caught_up_at, r.pruned_through, r.archives FROM (SELECT consumer_name, \
         {counts}, min(CASE WHEN state = 'done' THEN at END) AS oldest, max(CASE WHEN state = 'done' THEN at END) AS newest \
         FROM ({states} UNION ALL SELECT consumer_name, NULL, NULL, NULL FROM {{retention}}) AS s \
         WHERE {condition} GROUP BY consumer_name) AS c \
         LEFT JOIN {{retention}} AS r ON r.consumer_name = c.consumer_name ORDER BY 1"
    )
}

pub(crate) fn summary(row: SummaryRow) -> Summary {
    let mut summary = Summary::new(row.0, row.1);
    [summary.done, summary.processing, summary.unfinished, summary.archived] =
        [row.2, row.3, row.4, row.5].map(i64::unsigned_abs);
    (summary.oldest, summary.newest) = (row.6, row.7);
    summary.retention = row.8.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    (summary.caught_up_at, summary.pruned_through) = (row.9, row.10);
    summary.archives = row.11.unwrap_or_default();
    summary
}

pub(crate) async fn with_sources(
    db: &dyn Database,
    mut summaries: Vec<Summary>,
) -> Result<Vec<Summary>, StoreError> {
    db.confirm_empty("{messages}", summaries.is_empty()).await?;
    match db.can_read("{sources}").await {
        Ok(true) => {
            for summary in &mut summaries {
                summary.sources = progress::sources(db, &summary.consumer).await?;
            }
        }
        Ok(false) => {}
        Err(error) if error.fault() == Fault::Schema => {
            summaries.iter_mut().for_each(|summary| summary.sources_error = Some(error.to_string()));
        }
        Err(error) => return Err(error),
    }
    Ok(summaries)
}

/// Lists the consumers that have rows in these tables, with one index lookup for each consumer and table. In a recursive query, MySQL
/// would scan the index for each.
async fn consumers_in(db: &dyn Database, tables: &[&str]) -> Result<Vec<String>, StoreError> {
    let mut names = Vec::<String>::new();
    loop {
        let last = (db.dialect().text)(names.last().map_or("", String::as_str));
        let next =
            |table| format!("SELECT min(consumer_name) AS name FROM {table} WHERE consumer_name > {last}");
        let sql = format!(
            "SELECT min(name) FROM ({}) AS n",
            Vec::from_iter(tables.iter().map(next)).join(" UNION ALL ")
        );
        match db.select("listing the consumers", &sql, &[]).await?.first().and_then(|row| row.text(0)) {
            Some(name) => names.push(name.to_owned()),
            None => return Ok(names),
        }
    }
}

pub(crate) async fn consumers(db: &dyn Database) -> Result<Vec<String>, StoreError> {
    let mut tables = vec!["{messages}", "{attempts}", "{leases}", "{archive}"];
    // A consumer that has only stored messages matters only to the queries of those, which fail without the privilege.
    if db.allows("{failures}", &["SELECT"]).await? {
        tables.push("{failures}");
    }
    let names = consumers_in(db, &tables).await?;
    db.confirm_empty("{messages}", names.is_empty()).await.map(|()| names)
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
        return db.can_read("{messages}").await.map(|_| Vec::new());
    }
    // Hidden rows would look like a consumer without a retention.
    db.can_read("{retention}").await?;
    let sql = format!(
        "WITH c (n, name) AS ({}) SELECT name, {}, {}, archives FROM c LEFT JOIN {{retention}} AS r ON r.consumer_name = c.name ORDER BY n",
        dialect.rows(names.iter().enumerate().map(|(n, name)| format!("{n}, {}", text(name)))),
        [clock.now, "caught_up_at", "pruned_through"].map(clock.micros_of).join(", "),
        dialect.to_integer("retention_seconds * 1000"),
    );
    let state = |row: &Row| {
        let mut summary = Summary::new(row.string(0), row.time(1)?);
        (summary.caught_up_at, summary.pruned_through, summary.archives) =
            (row.time(2), row.time(3), row.is_true(5));
        summary.retention = row.int(4).map(|millis| Duration::from_millis(millis.unsigned_abs()));
        Some(summary)
    };
    let mut summaries =
        with_sources(db, db.select(CALL, &sql, &[]).await?.iter().filter_map(state).collect()).await?;
    for summary in summaries.iter_mut().filter(|summary| !summary.reports_progress()) {
        let range = ["min(processed_at)", "max(processed_at)"].map(clock.micros_of).join(", ");
        // The concatenation selects a sequential scan.
        let sql = format!(
            "SELECT {range} FROM {{messages}} WHERE consumer_name || '' = {}",
            text(&summary.consumer)
        );
        if let Some(row) = db.select(CALL, &sql, &[]).await?.first() {
            (summary.oldest, summary.newest) = (row.time(0), row.time(1));
        }
    }
    Ok(summaries)
}

//! Builds the SQL of `OutboxAdmin`.

use std::time::Duration;

use aftercommit_outbox::admin::{Batch, Filter, Group, Status};
use sqlx::{ColumnIndex, Database, Decode, Encode, QueryBuilder, Row, Type};

use crate::names::Tables;

/// The SQL fragments that differ between the databases.
pub(crate) struct Dialect {
    /// The current time, in the format of the columns.
    pub(crate) now: &'static str,
    /// The seconds since `occurred_at`.
    pub(crate) age: &'static str,
    pub(crate) least: &'static str,
    /// The types to which integers and texts are cast.
    pub(crate) bigint: &'static str,
    pub(crate) text: &'static str,
    /// Locks rows, skipping those that are already locked.
    pub(crate) lock: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Retry,
    Discard,
    DiscardPending,
}

/// Rows that have their own partial index, so that listing failed events does not scan published ones.
struct Subset {
    condition: &'static str,
    order: &'static str,
    position: &'static str,
}

const FAILED: Subset = Subset { condition: "outcome = 'failed'", order: "position", position: "position" };
/// The unary plus stops SQLite from scanning the whole table in key order.
const WAITING: Subset =
    Subset { condition: "outcome IS NULL", order: "next_attempt_at, position", position: "+position" };
const PUBLISHED: Subset =
    Subset { condition: "published_at IS NOT NULL", order: "published_at DESC", position: "position" };
/// For a filter that has an event id.
const BY_ID: Subset = Subset { condition: "true", order: "position", position: "position" };

/// The events that an operator may change: not claimed by a relay, and not published.
const IDLE: &str = "status IN ('failed', 'pending')";

/// Uses no table alias, because SQLite does not allow one in RETURNING.
const ENTRY: &str = "position, event_id, status, destination, routing_key, event_type, aggregate_id, sequence, occurred_at, \
    attempts, claims, last_error, next_attempt_at, claim_token, locked_until, published_at, \
    CAST(length(payload) AS {bigint}) AS size, \
    CASE WHEN status <> 'published' THEN (SELECT other.event_id FROM {events} AS other \
    WHERE other.aggregate_id = {events}.aggregate_id AND other.destination = {events}.destination \
    AND other.sequence < {events}.sequence AND other.published_at IS NULL \
    ORDER BY other.sequence LIMIT 1) END AS waits_for, \
    CASE WHEN status <> 'published' THEN {next} END AS holds_up";

/// The columns of [`ENTRY`]. `nullif` gives a NULL the type of the dialect's timestamps.
const SCHEDULED: &str = "SELECT position, event_id, 'pending' AS status, destination, routing_key, event_type, aggregate_id, \
    CAST(NULL AS {bigint}) AS sequence, occurred_at, 0 AS attempts, 0 AS claims, CAST(NULL AS {text}) AS last_error, \
    not_before AS next_attempt_at, CAST(NULL AS {text}) AS claim_token, nullif(not_before, not_before) AS locked_until, \
    nullif(not_before, not_before) AS published_at, CAST(length(payload) AS {bigint}) AS size, CAST(NULL AS {text}) AS waits_for, \
    CAST(NULL AS {text}) AS holds_up FROM {scheduled}";

const NEXT: &str = "(SELECT other.event_id FROM {events} AS other \
    WHERE other.aggregate_id = {events}.aggregate_id AND other.destination = {events}.destination \
    AND other.sequence > {events}.sequence AND other.published_at IS NULL ORDER BY other.sequence LIMIT 1)";

const MESSAGE: &str = "schema_version, trace_id, correlation_id, partition_key, CAST(headers AS {text}) AS headers, \
    CAST(native AS {text}) AS native, payload";

/// The status is last, because MySQL assigns from left to right.
const RETRY: &str = "SET next_attempt_at = CASE status WHEN 'failed' THEN {now} ELSE {least}(next_attempt_at, {now}) END, \
    attempts = 0, status = 'pending'";

const STATS_ROWS: &str = "SELECT destination, status, attempts, {age} AS age, \
    CASE WHEN status = 'failed' AND {next} IS NOT NULL THEN aggregate_id END AS waiting FROM {events} WHERE ";

/// A statement builder.
pub(crate) struct Statement<'a, DB: Database> {
    query: QueryBuilder<DB>,
    tables: &'a Tables,
    dialect: &'a Dialect,
}

impl<'a, DB: Database> Statement<'a, DB>
where
    String: Encode<'static, DB> + Type<DB>,
    i64: Encode<'static, DB> + Type<DB>,
    f64: Encode<'static, DB> + Type<DB>,
{
    pub(crate) fn new(tables: &'a Tables, dialect: &'a Dialect) -> Self {
        Self { query: QueryBuilder::new(""), tables, dialect }
    }

    pub(crate) fn list(mut self, filter: &Filter, limit: i64) -> QueryBuilder<DB> {
        for (index, subset) in subsets(filter).iter().enumerate() {
            self.push(if index > 0 { " UNION ALL " } else { "" });
            self.push("SELECT * FROM (SELECT ")
                .push(ENTRY)
                .push(" FROM {events} WHERE ")
                .push(subset.condition);
            self.push_filter(filter).push(" ORDER BY ").push(subset.order).push(" LIMIT ").bind(limit);
            self.push(") AS part");
        }
        self.push(" LIMIT ").bind(limit);
        self.query
    }

    pub(crate) fn list_scheduled(mut self, filter: &Filter, limit: i64) -> QueryBuilder<DB> {
        self.push("SELECT * FROM (").push(SCHEDULED).push(") AS scheduled WHERE true").push_filter(filter);
        self.push(" ORDER BY next_attempt_at, position LIMIT ").bind(limit);
        self.query
    }

    pub(crate) fn show(mut self, id: &str) -> QueryBuilder<DB> {
        self.push("SELECT ").push(ENTRY).push(", ").push(MESSAGE);
        self.push(" FROM {events} WHERE event_id = ").bind(id.to_owned());
        self.query
    }

    /// Changes and returns a batch. `in_subquery` is the text before and after a subquery, to test membership in its result.
    pub(crate) fn change(
        mut self,
        action: Action,
        batch: &Batch,
        in_subquery: (&str, &str),
    ) -> QueryBuilder<DB> {
        match action {
            _ if batch.dry_run => self.push("SELECT ").push(ENTRY).push(" FROM {events} WHERE event_id "),
            Action::Retry => self.push("UPDATE {events} ").push(RETRY).push(" WHERE event_id "),
            Action::Discard | Action::DiscardPending => self.push("DELETE FROM {events} WHERE event_id "),
        };
        let (before, after) = in_subquery;
        self.push(before).push_batch_ids(action, batch).push(after).push(" AND ").push(IDLE);
        if !batch.dry_run {
            self.push(" RETURNING ").push(ENTRY);
        }
        self.query
    }

    /// Locks a batch and returns its ids, for a database without RETURNING.
    #[cfg(feature = "mysql")]
    pub(crate) fn batch_ids(mut self, action: Action, batch: &Batch) -> QueryBuilder<DB> {
        self.push_batch_ids(action, batch);
        self.query
    }

    /// Returns the events that match a condition, and first retries them if asked.
    #[cfg(feature = "mysql")]
    pub(crate) fn entries(mut self, condition: &str, retry: bool) -> String {
        if retry {
            self.push("UPDATE {events} FORCE INDEX (by_id) ")
                .push(RETRY)
                .push(" WHERE ")
                .push(condition)
                .push("; ");
        }
        self.push("SELECT ").push(ENTRY).push(" FROM {events} WHERE ").push(condition);
        self.query.into_string()
    }

    pub(crate) fn stats(mut self, filter: &Filter) -> QueryBuilder<DB> {
        self.push("SELECT destination, status, count(*), max(age), CAST(max(attempts) AS {bigint}), ");
        self.push("count(DISTINCT waiting) FROM (");
        for (index, subset) in subsets(filter).iter().enumerate() {
            self.push(if index > 0 { " UNION ALL " } else { "" });
            self.push(STATS_ROWS).push(subset.condition).push_filter(filter);
        }
        self.push(") AS events GROUP BY destination, status ORDER BY destination, status");
        self.query
    }

    fn push_batch_ids(&mut self, action: Action, batch: &Batch) -> &mut Self {
        let filter = &batch.filter;
        let subset = match filter.status {
            _ if filter.id.is_some() => BY_ID,
            _ if action == Action::DiscardPending => WAITING,
            Some(Status::Pending) if action == Action::Retry => WAITING,
            _ => FAILED,
        };
        self.push("SELECT event_id FROM {events} WHERE ").push(subset.condition).push(" AND ").push(IDLE);
        self.push(if action == Action::DiscardPending { " AND status = 'pending'" } else { "" });
        self.push_filter(filter).push(" AND ").push(subset.position).push(" > ").bind(batch.after);
        self.push(" ORDER BY ").push(subset.position).push(" LIMIT ").bind(row_limit(batch.most));
        self.push(if batch.dry_run { "" } else { self.dialect.lock })
    }

    fn push_filter(&mut self, filter: &Filter) -> &mut Self {
        for (condition, text) in [
            (" AND event_id = ", &filter.id),
            (" AND destination = ", &filter.destination),
            (" AND event_type = ", &filter.event_type),
            (" AND aggregate_id = ", &filter.aggregate_id),
            (" AND status = ", &filter.status.map(|status| status.as_str().to_owned())),
        ] {
            if let Some(text) = text {
                self.push(condition).bind(text.clone());
            }
        }
        for (condition, age) in [(" AND {age} > ", filter.older_than), (" AND {age} <= ", filter.newer_than)]
        {
            if let Some(age) = age {
                self.push(condition).bind(age.as_secs_f64());
            }
        }
        self
    }

    fn push(&mut self, text: &str) -> &mut Self {
        let Dialect { now, age, least, bigint, text: text_type, .. } = self.dialect;
        let text = text.replace("{bigint}", bigint).replace("{text}", text_type);
        let text = text.replace("{next}", NEXT).replace("{now}", now).replace("{age}", age);
        self.query.push(self.tables.fill(&text.replace("{least}", least)));
        self
    }

    fn bind<T: Encode<'static, DB> + Type<DB>>(&mut self, value: T) -> &mut Self {
        self.query.push_bind(value);
        self
    }
}

/// Converts a row count to an SQL integer, saturating.
pub(crate) fn row_limit(limit: usize) -> i64 {
    i64::try_from(limit).unwrap_or(i64::MAX)
}

/// The subsets that can contain a filter's events.
const fn subsets(filter: &Filter) -> &'static [Subset] {
    match filter.status {
        _ if filter.id.is_some() => &[BY_ID],
        None => &[FAILED, WAITING],
        Some(Status::Failed) => &[FAILED],
        Some(Status::Pending | Status::Processing) => &[WAITING],
        Some(Status::Published) => &[PUBLISHED],
    }
}

/// Decodes a row of [`Statement::stats`]. Each dialect decodes the destination itself.
pub(crate) fn group<R: Row>(row: &R, destination: String) -> Result<Group, sqlx::Error>
where
    usize: ColumnIndex<R>,
    for<'r> String: Decode<'r, R::Database> + Type<R::Database>,
    for<'r> i64: Decode<'r, R::Database> + Type<R::Database>,
    for<'r> f64: Decode<'r, R::Database> + Type<R::Database>,
{
    let status = row.try_get::<String, _>(1)?;
    let age = row.try_get::<Option<f64>, _>(3)?.unwrap_or_default();
    Ok(Group {
        destination,
        status: Status::of(&status).ok_or(sqlx::Error::RowNotFound)?,
        events: row.try_get::<i64, _>(2)?.unsigned_abs(),
        // An event with a future timestamp has age zero.
        oldest: Duration::try_from_secs_f64(age).unwrap_or_default(),
        attempts: row.try_get::<i64, _>(4)?.try_into().unwrap_or(u32::MAX),
        holds_up: row.try_get::<i64, _>(5)?.unsigned_abs(),
    })
}

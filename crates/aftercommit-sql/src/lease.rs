//! The SQL of lease mode. `$1` is the consumer, `$2` the message id, `$3` the token and `$4` a duration in seconds.
//! `acquire` and `status` take rows of position, consumer, message id and token instead.

use std::time::Duration;

use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, NotHeld, UNVERIFIED};
use sqlx::{FromRow, Row};

use crate::clock::Clock;
use crate::executor;
use crate::syntax::{Dialect, list};
use crate::verifying::is_unverified;

const MESSAGE: &str = "consumer_name = $1 AND message_id = $2";

pub(crate) struct Statements {
    pub(crate) acquire: String,
    /// Returns a [`Status`] per row, ordered by position.
    pub(crate) status: String,
    pub(crate) renew: String,
    pub(crate) release: String,
    /// Completes a first attempt, whose row holds nothing that the inbox record does not. So the table stays small.
    pub(crate) delete_first: String,
    /// Completes a later attempt, and keeps its count for operators.
    pub(crate) complete: String,
}

impl Statements {
    /// The texts still have the tables' placeholders. `renew` and `release` return a row if they changed the lease.
    pub(crate) fn new(clock: &Clock, rows: &str) -> Self {
        let now = clock.now;
        let end = (clock.plus_seconds)("$4");
        let wanted = wanted(rows);
        let record = find("1", "messages");
        let update = |set: &str| format!("UPDATE {{leases}} SET {set} WHERE {MESSAGE} AND token = $3");
        Self {
            acquire: format!(
                "{wanted} INSERT INTO {{leases}} AS l (consumer_name, message_id, token, expires_at, has_bare_key) \
                 SELECT consumer, id, own, {end}, false FROM w WHERE {record} IS NULL AND {} \
                 ON CONFLICT (consumer_name, message_id) DO UPDATE SET attempts = l.attempts + 1, taken_from = l.token, \
                 token = excluded.token, acquired_at = {now}, expires_at = excluded.expires_at WHERE l.expires_at <= {now}",
                is_available(now)
            ),
            status: format!("{wanted} {}", status(clock, &record)),
            renew: update(&format!("expires_at = {end}")) + " RETURNING 1",
            release: update(&format!("token = NULL, expires_at = {end}")) + " RETURNING 1",
            delete_first: format!("DELETE FROM {{leases}} WHERE {MESSAGE} AND token = $3 AND attempts = 1"),
            complete: update(&format!("token = NULL, expires_at = {now}")),
        }
    }

    /// Its status reads each lease once. The limit keeps that a lookup per row, as in [`find`].
    #[cfg(feature = "sqlx-postgres")]
    pub(crate) fn postgres() -> Self {
        let status = format!(
            "{} SELECT {} IS NOT NULL, l.* FROM w LEFT JOIN LATERAL (SELECT token, attempts, taken_from, {}, has_bare_key FROM {{leases}} \
             WHERE consumer_name = w.consumer AND message_id = w.id LIMIT 1) l ON true ORDER BY n",
            wanted("$1"),
            find("1", "messages"),
            (Clock::POSTGRES.seconds_until)("expires_at")
        );
        Self { status, ..Self::new(&Clock::POSTGRES, "$1") }
    }
}

/// Two statements that complete the leases of one consumer's messages. Each lease that its token holds is changed by one of them.
pub(crate) fn complete_all(dialect: &Dialect, keys: &[&LeaseKey]) -> String {
    let Some(first) = keys.first() else { return String::new() };
    let ids = Vec::from_iter(keys.iter().map(|key| &key.id));
    // A token belongs to one message.
    let held = format!("token IN ({})", list(keys.iter().map(|key| (dialect.text)(&key.token))));
    format!(
        "UPDATE {{leases}} {} SET token = NULL, expires_at = {} WHERE {} AND {held} AND attempts > 1; {} AND {held}",
        dialect.using("PRIMARY"),
        dialect.clock.now,
        dialect.of_messages(&first.consumer, &ids),
        dialect.delete_messages("{leases}", &first.consumer, ids.iter().map(|id| id.as_str()))
    )
}

/// Marks a message as prepared, and returns the row that [`was_unprepared`] takes. The limit overrides MySQL's `sql_select_limit`.
pub(crate) fn mark_prepared(dialect: &Dialect, key: &LeaseKey) -> String {
    let lease = dialect.of_messages(&key.consumer, &[&key.id]);
    format!(
        "SELECT token, is_prepared = true FROM {{leases}} WHERE {lease} LIMIT 1 {}; \
         UPDATE {{leases}} SET is_prepared = true WHERE {lease} AND token = {}",
        dialect.for_update,
        (dialect.text)(&key.token)
    )
}

pub(crate) fn was_unprepared(rows: &[executor::Row], key: &LeaseKey) -> Result<bool, NotHeld> {
    let row = rows.first().ok_or(NotHeld::NoLease)?;
    match row.text(0) {
        Some(token) if token == key.token => Ok(!row.is_true(1)),
        Some(token) => Err(NotHeld::HeldBy(token.to_owned())),
        None => Err(NotHeld::NoLease),
    }
}

fn wanted(rows: &str) -> String {
    format!("WITH w (n, consumer, id, own) AS (VALUES {rows})")
}

/// A column of the row of message `w`. A scalar subquery is always one index lookup per row. A join could read all rows of the consumer.
pub(crate) fn find(column: &str, table: &str) -> String {
    format!("(SELECT {column} FROM {{{table}}} WHERE consumer_name = w.consumer AND message_id = w.id)")
}

/// Whether the lease of message `w` can be granted. It also spares the callers that poll a live lease from locking its row.
pub(crate) fn is_available(now: &str) -> String {
    let has_ended = format!("expires_at <= {now} AND NOT ({})", is_unverified());
    format!("coalesce({}, true)", find(&has_ended, "leases"))
}

/// A query for the [`Status`] of each row of `w`. `record` finds its inbox record.
pub(crate) fn status(clock: &Clock, record: &str) -> String {
    let lease = ["token", "attempts", "taken_from", &(clock.seconds_until)("expires_at"), "has_bare_key"]
        .map(|column| find(column, "leases"));
    format!("SELECT {record} IS NOT NULL, {} FROM w ORDER BY n", lease.join(", "))
}

/// Whether a message is done, and its lease if it has one.
///
/// It has no timestamp, because sqlx decodes PostgreSQL's text format correctly only in a session whose time zone is UTC.
#[derive(Default)]
pub(crate) struct Status {
    pub(crate) is_done: bool,
    pub(crate) token: Option<String>,
    pub(crate) attempts: Option<i32>,
    pub(crate) taken_from: Option<String>,
    pub(crate) seconds_left: Option<f64>,
    pub(crate) has_bare_key: bool,
}

/// The fields of a [`Status`], in order.
type StatusColumns = (bool, Option<String>, Option<i32>, Option<String>, Option<f64>, Option<bool>);

impl<'r, R: Row> FromRow<'r, R> for Status
where
    StatusColumns: FromRow<'r, R>,
{
    fn from_row(row: &'r R) -> Result<Self, sqlx::Error> {
        let (is_done, token, attempts, taken_from, seconds_left, has_bare_key) =
            StatusColumns::from_row(row)?;
        Ok(Self {
            is_done,
            token,
            attempts,
            taken_from,
            seconds_left,
            has_bare_key: has_bare_key == Some(true),
        })
    }
}

/// The results of `acquire`, from the status after it.
///
/// The status must be a statement of its own. On PostgreSQL, `acquire` may wait for a completion and then insert a lease, because
/// its snapshot does not have the new inbox record.
pub(crate) fn acquisitions(statuses: Vec<Status>, keys: &[&LeaseKey]) -> Vec<Acquisition> {
    statuses.into_iter().zip(keys).map(|(status, key)| acquisition(status, &key.token)).collect()
}

fn acquisition(status: Status, own_token: &str) -> Acquisition {
    if status.is_done {
        return Acquisition::Done;
    }
    if let Some(attempts) = status.attempts
        && status.token.as_deref() == Some(own_token)
    {
        return Acquisition::Granted {
            attempt: attempts.unsigned_abs(),
            taken_from: status.taken_from,
            has_bare_key: status.has_bare_key,
        };
    }
    let remaining = status.seconds_left.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let remaining = remaining.unwrap_or_default();
    let is_unverified = status.token.is_some_and(|token| token.ends_with(UNVERIFIED));
    if is_unverified && remaining.is_zero() {
        Acquisition::Unverified
    } else {
        Acquisition::InFlight { remaining }
    }
}

pub(crate) fn not_held(status: Status) -> NotHeld {
    status.token.map_or(NotHeld::NoLease, NotHeld::HeldBy)
}

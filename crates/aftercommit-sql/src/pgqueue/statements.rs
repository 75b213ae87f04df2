//! The SQL of sources. In each statement, `$1` is the queue.
//!
//! Positions commit in their order, so no message can appear before the oldest one. That position is recorded as the queue's `head`.
//! Every scan starts there, and so does not slow down while a snapshot keeps the deleted rows.
//!
//! No commit of a source is flushed. A crash of the server may undo leases, which are then lost, and acknowledgements, whose messages
//! are redelivered and meet their inbox records.

use std::sync::LazyLock;

use sqlx::postgres::{PgArguments, Postgres};
use sqlx::query::Query;
use sqlx::{Encode, Type};

use super::client::text;

/// A condition that always holds.
pub(super) const UNSYNCED: &str = "(SELECT set_config('synchronous_commit', 'off', true)) IS NOT NULL";

/// The placeholders of the statements.
const PARTS: [(&str, &str); 4] = [
    ("{messages}", "aftercommit_queue_messages"),
    ("{queues}", "aftercommit_queue_queues"),
    ("{unsynced}", UNSYNCED),
    // It reads no body.
    ("{size}", "octet_length(envelope) + coalesce(octet_length(key), 0) + coalesce(octet_length(body), 0)"),
];

pub(super) struct Statement(LazyLock<String>);

impl Statement {
    pub(super) fn on<'q>(
        &'static self,
        queue: impl Encode<'q, Postgres> + Type<Postgres>,
    ) -> Query<'q, Postgres, PgArguments> {
        sqlx::query(self.0.as_str()).bind(queue)
    }
}

macro_rules! statement {
    ($sql:expr) => {
        Statement(LazyLock::new(|| {
            PARTS.iter().fold($sql.to_string(), |sql, (name, part)| sql.replace(name, part))
        }))
    };
}

/// A table and the start of its WHERE clause, for a statement without parameters.
pub(super) fn messages_of(queue: &str) -> String {
    let queue = text(queue);
    format!(
        "aftercommit_queue_messages WHERE queue = {queue} AND position >= (SELECT head FROM aftercommit_queue_queues WHERE name = {queue})"
    )
}

/// The condition that a UUID begins with the id of a [lock](crate::liveness) that is free.
fn has_ended(uuid: &str) -> String {
    format!(
        "CASE WHEN get_byte(uuid_send({uuid}), 6) >> 4 = 8 \
         THEN pg_try_advisory_xact_lock(('x' || encode(substr(uuid_send({uuid}), 1, 8), 'hex'))::bit(64)::bigint) END"
    )
}

/// Returns a row if the queue exists.
pub(super) static FIND: Statement = statement!("SELECT FROM {queues} WHERE name = $1");

/// Here `$1` is an array. Returns those queues that exist, and whether each has a message.
pub(super) static HAVE_MESSAGES: Statement = statement!(
    "SELECT name, (SELECT position FROM {messages} WHERE queue = name AND position >= head ORDER BY position LIMIT 1) IS NOT NULL \
     FROM {queues} WHERE name = ANY ($1::text[])"
);

/// The oldest message stays locked, so a publisher sees either it or the new head, and uses no position before them.
pub(super) static ADVANCE_HEAD: Statement = statement!(
    "UPDATE {queues} SET head = oldest.position FROM (\
         SELECT position FROM {messages} WHERE queue = $1 AND position >= (SELECT head FROM {queues} WHERE name = $1) \
         ORDER BY position LIMIT 1 FOR KEY SHARE) AS oldest \
     WHERE name = $1 AND head < oldest.position AND {unsynced}"
);

/// The statements of an unordered source, which leases each message.
pub(super) mod leased {
    use super::{LazyLock, PARTS, Statement, has_ended};

    /// Leases up to `$3` messages and `$4` bytes with the token `$2` for `$5` ms. With `$6`, it takes those of ended sources too.
    ///
    /// Returns [`Contents`](crate::pgqueue::queue::Contents), and a row of nulls if the queue does not exist. It takes nothing while the queue has an owner.
    pub(in crate::pgqueue) static CLAIM: Statement = statement!(format!(
        "WITH own AS MATERIALIZED (SELECT head, owned_until > now() AS is_owned FROM {{queues}} WHERE name = $1), \
         oldest AS MATERIALIZED (SELECT position, {{size}} AS size FROM {{messages}} \
             WHERE queue = $1 AND position >= (SELECT head FROM own WHERE is_owned IS NOT TRUE) \
             AND CASE WHEN visible_at <= now() THEN true WHEN $6 THEN {} END ORDER BY position LIMIT $3 FOR NO KEY UPDATE SKIP LOCKED), \
         claimed AS (UPDATE {{messages}} \
             SET visible_at = (SELECT clock_timestamp() + interval '1 ms' * $5), token = $2::text::uuid, deliveries = deliveries + 1 \
             WHERE queue = $1 AND {{unsynced}} AND position = ANY (ARRAY(SELECT position FROM (\
                 SELECT position, sum(size) OVER (ROWS UNBOUNDED PRECEDING) - size AS before FROM oldest) AS sizes WHERE before < $4)) \
             RETURNING position, deliveries > 1, envelope, key, body) \
         TABLE claimed UNION ALL SELECT NULL, NULL, NULL, NULL, NULL WHERE NOT EXISTS (TABLE own)",
        has_ended("token")
    ));

    /// `$2` has positions, and `$3` their tokens. `IS TRUE` prevents a join, so every statement locks its rows in the order of the
    /// index, and none deadlocks. It returns the positions that were still held.
    const IF_HELD: &str = "WHERE queue = $1 AND position = ANY ($2::bigint[]) AND {unsynced} \
        AND ((position, uuid_send(token)) IN (SELECT * FROM unnest($2::bigint[], $3::bytea[]))) IS TRUE RETURNING position";

    /// For `$4` ms.
    pub(in crate::pgqueue) static RENEW: Statement = statement!(format!(
        "UPDATE {{messages}} SET visible_at = (SELECT clock_timestamp() + interval '1 ms' * $4) {IF_HELD}"
    ));

    /// After `$4` ms, or at once if that is null.
    pub(in crate::pgqueue) static RELEASE: Statement = statement!(format!(
        "UPDATE {{messages}} SET visible_at = (SELECT coalesce(clock_timestamp() + interval '1 ms' * $4, '-infinity')), token = NULL {IF_HELD}"
    ));

    pub(in crate::pgqueue) static DELETE: Statement =
        statement!(format!("DELETE FROM {{messages}} {IF_HELD}"));
}

/// The statements of an ordered source, which leases the whole queue. In each, `$2` is the id of its ownership.
pub(super) mod owned {
    use super::{LazyLock, PARTS, Statement, has_ended};

    /// If a message is ready, makes the source the owner for `$3` ms, with the prefetch `$4`. With `$5`, it replaces an ended source too.
    /// It always replaces an earlier ownership of the same source. A takeover marks the messages that the last owner may have received.
    ///
    /// If the queue exists, returns whether it was acquired, and whether it had an owner.
    pub(in crate::pgqueue) static ACQUIRE: Statement = statement!(format!(
        "WITH own AS MATERIALIZED (SELECT head, owned_until > now() AS is_owned FROM {{queues}} WHERE name = $1), \
         ready AS NOT MATERIALIZED (SELECT position FROM {{messages}} \
             WHERE queue = $1 AND position >= (SELECT head FROM own) AND visible_at <= now() ORDER BY position), \
         free AS MATERIALIZED (SELECT prefetch FROM {{queues}} WHERE name = $1 AND CASE \
                 WHEN (TABLE ready LIMIT 1) IS NULL THEN false \
                 WHEN owner IS NULL OR owned_until <= now() THEN true \
                 WHEN substr(uuid_send(owner), 9, 6) = substr(uuid_send($2::text::uuid), 9, 6) THEN true \
                 WHEN $5 THEN {} END \
             FOR NO KEY UPDATE SKIP LOCKED), \
         acquired AS (UPDATE {{queues}} SET owner = $2::text::uuid, owned_until = clock_timestamp() + interval '1 ms' * $3, prefetch = $4 \
             WHERE name = $1 AND EXISTS (TABLE free) AND {{unsynced}}), \
         marked AS (UPDATE {{messages}} SET deliveries = 1 \
             WHERE queue = $1 AND position = ANY (ARRAY(TABLE ready LIMIT coalesce((TABLE free), 0))) AND deliveries = 0) \
         SELECT EXISTS (TABLE free), is_owned IS TRUE FROM own",
        has_ended("owner")
    ));

    const OWN: &str =
        "own AS MATERIALIZED (SELECT head FROM {queues} WHERE name = $1 AND owner = $2::text::uuid)";

    /// Reads up to `$4` messages and `$5` bytes, except the positions `$3`. It stops at a lease of an unordered source.
    ///
    /// Returns [`Contents`](crate::pgqueue::queue::Contents), and a row of nulls if the source is not the owner.
    pub(in crate::pgqueue) static READ: Statement = statement!(format!(
        "WITH {OWN}, oldest AS (SELECT position, deliveries, envelope, key, body, visible_at > now() AS is_leased, {{size}} AS size \
             FROM {{messages}} WHERE queue = $1 AND position >= (TABLE own) AND (visible_at <= now() OR token IS NOT NULL) \
             AND (position IN (SELECT unnest($3::bigint[]))) IS NOT TRUE ORDER BY position LIMIT $4) \
         SELECT position, deliveries > 0, envelope, key, body FROM (\
             SELECT *, sum(size) OVER earlier - size AS before, bool_or(is_leased) OVER earlier AS is_blocked FROM oldest \
             WINDOW earlier AS (ROWS UNBOUNDED PRECEDING)) AS summed WHERE before < $5 AND NOT is_blocked \
         UNION ALL SELECT NULL, NULL, NULL, NULL, NULL WHERE NOT EXISTS (TABLE own)"
    ));

    /// Ends a statement that changes the positions `$3`. It returns a row if the source is the owner.
    const IF_OWNED: &str =
        "WHERE queue = $1 AND position = ANY ($3::bigint[]) AND EXISTS (TABLE own) AND {unsynced}) TABLE own";

    pub(in crate::pgqueue) static DELETE: Statement =
        statement!(format!("WITH {OWN}, changed AS (DELETE FROM {{messages}} {IF_OWNED}"));

    /// After `$4` ms, or at once if that is null.
    pub(in crate::pgqueue) static RELEASE: Statement = statement!(format!(
        "WITH {OWN}, changed AS (UPDATE {{messages}} SET deliveries = deliveries + 1, token = NULL, \
         visible_at = (SELECT coalesce(clock_timestamp() + interval '1 ms' * $4, '-infinity')) {IF_OWNED}"
    ));

    /// For `$3` ms. Returns a row if the source is the owner.
    pub(in crate::pgqueue) static RENEW: Statement = statement!(
        "UPDATE {queues} SET owned_until = clock_timestamp() + interval '1 ms' * $3 \
         WHERE name = $1 AND owner = $2::text::uuid AND {unsynced} RETURNING head"
    );

    /// For an owner that has no message.
    pub(in crate::pgqueue) static LEAVE: Statement = statement!(
        "UPDATE {queues} SET owner = NULL, owned_until = NULL, prefetch = NULL WHERE name = $1 AND owner = $2::text::uuid AND {unsynced}"
    );
}

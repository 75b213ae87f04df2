//! The SQL of leases.
//!
//! Positions commit in their order, and the claims of a queue take turns at its oldest ready messages. Two facts follow:
//!
//! - No message can appear before the oldest one, so that position is recorded as the queue's `head`. Every scan starts there, and so
//!   does not slow down while a snapshot keeps the deleted rows.
//! - All messages that were ever delivered precede the others, so finding the leases needs no index and reads no backlog.

use std::time::Duration;

use aftercommit_queue::{Claim, Lease, millis};

use super::client::{array, text};

/// A client that does not read a response beyond its socket's buffer would keep the queue's lock, so larger contents are read after the
/// claim's commit.
const MAX_INLINE_BYTES: usize = 16 << 10;

/// A table and the start of its WHERE clause.
pub(super) fn messages_of(queue: &str) -> String {
    let queue = text(queue);
    format!(
        "aftercommit_queue_messages WHERE queue = {queue} AND position >= (SELECT head FROM aftercommit_queue_queues WHERE name = {queue})"
    )
}

/// Returns a row if the queue exists, with whether a message is ready.
pub(super) fn has_ready(queue: &str) -> String {
    format!(
        "SELECT (SELECT position FROM {} AND visible_at <= now() ORDER BY position LIMIT 1) IS NOT NULL \
         FROM aftercommit_queue_queues WHERE name = {}",
        messages_of(queue),
        text(queue)
    )
}

/// The oldest message stays locked, so a publisher sees either it or the new head, and uses no position before them.
pub(super) fn advance_head(queue: &str) -> String {
    format!(
        "UPDATE aftercommit_queue_queues SET head = oldest.position \
         FROM (SELECT position FROM {} ORDER BY position LIMIT 1 FOR KEY SHARE) AS oldest WHERE name = {} AND head < oldest.position",
        messages_of(queue),
        text(queue)
    )
}

/// Needs the queue's lock. Returns the rows of [`contents`], but beyond [`MAX_INLINE_BYTES`] with nulls for the envelope, key and body.
pub(super) fn claim(queue: &str, claim: &Claim) -> String {
    let messages = messages_of(queue);
    let name = text(queue);
    let has_room = claim.bytes.map_or_else(|| "true".to_owned(), |bytes| format!("before < {bytes}"));
    let (turn, takeover) = match (&claim.reader, &claim.held) {
        (Some(reader), Some(held)) => (turn(&messages, *reader, held), takeover(&name)),
        _ => ("turn AS (SELECT)".to_owned(), String::new()),
    };
    format!(
        "WITH clock AS MATERIALIZED (SELECT clock_timestamp() AS now), {turn}, \
         oldest AS (SELECT position, coalesce(octet_length(body), 0) AS size, \
             octet_length(envelope) + coalesce(octet_length(key), 0) AS other FROM {messages} \
             AND visible_at <= (SELECT now FROM clock) AND EXISTS (SELECT FROM turn) ORDER BY position LIMIT {limit}), \
         claimed AS (SELECT position FROM (SELECT position, sum(size) OVER (ORDER BY position) - size AS before FROM oldest) AS sizes \
             WHERE {has_room}), \
         inline AS (SELECT sum(size + other) < {MAX_INLINE_BYTES} FROM oldest){takeover} \
         UPDATE aftercommit_queue_messages SET visible_at = {until}, token = '{token}', deliveries = deliveries + 1 \
         WHERE queue = {name} AND position = ANY (ARRAY(SELECT position FROM claimed)) \
         RETURNING position, deliveries > 1, CASE WHEN (TABLE inline) THEN envelope END, \
             CASE WHEN (TABLE inline) THEN encode(key, 'hex') END, CASE WHEN (TABLE inline) THEN encode(body, 'hex') END",
        limit = claim.limit,
        until = after(claim.visibility),
        token = hex::encode(claim.token),
    )
}

/// Has a row if the ordered source may claim, by the rule of [`Claim::held`].
fn turn(messages: &str, reader: [u8; 8], held: &[i64]) -> String {
    format!(
        "delivered AS (SELECT position, token, token IS NOT NULL AND visible_at > (SELECT now FROM clock) AS is_leased FROM {messages} \
             AND position < coalesce((SELECT position FROM {messages} AND deliveries = 0 ORDER BY position LIMIT 1), {})), \
         turn AS (SELECT WHERE NOT EXISTS (SELECT FROM delivered WHERE is_leased <> (position = ANY ({})) \
             OR is_leased AND substr(uuid_send(token), 1, 8) <> decode('{}', 'hex')))",
        i64::MAX,
        array("bigint", held),
        hex::encode(reader),
    )
}

/// Ends the expired leases that the claim does not replace.
fn takeover(name: &str) -> String {
    format!(
        ", ended AS (UPDATE aftercommit_queue_messages SET token = NULL WHERE queue = {name} AND position = ANY (ARRAY(\
         SELECT position FROM delivered WHERE token IS NOT NULL AND NOT is_leased AND position > (SELECT max(position) FROM claimed))))"
    )
}

/// Returns each message's position, whether it is a redelivery, its envelope, and its key and body in hexadecimal.
pub(super) fn contents(queue: &str, positions: impl Iterator<Item = i64>) -> String {
    format!(
        "SELECT position, deliveries > 1, envelope, encode(key, 'hex'), encode(body, 'hex') FROM aftercommit_queue_messages \
         WHERE queue = {} AND position = ANY ({})",
        text(queue),
        array("bigint", positions),
    )
}

/// Needs the queue's lock, so that a takeover ends all of these leases or none. Returns the positions of those still held.
pub(super) fn renew(queue: &str, leases: &[Lease], visibility: Duration) -> String {
    format!(
        "UPDATE aftercommit_queue_messages SET visible_at = {} {}",
        after(visibility),
        if_held(queue, leases)
    )
}

/// Needs the queue's lock, so that an ordered claim sees all of these messages or none. Returns as [`renew`].
pub(super) fn release(queue: &str, leases: &[Lease], delay: Option<Duration>) -> String {
    let due = delay.map_or_else(|| "DEFAULT".to_owned(), after);
    format!(
        "UPDATE aftercommit_queue_messages SET visible_at = {due}, token = NULL {}",
        if_held(queue, leases)
    )
}

/// Returns as [`renew`].
pub(super) fn delete(queue: &str, leases: &[Lease]) -> String {
    format!("DELETE FROM aftercommit_queue_messages {}", if_held(queue, leases))
}

/// `IS TRUE` prevents a join, so every statement locks its rows in the order of the index, and none deadlocks.
fn if_held(queue: &str, leases: &[Lease]) -> String {
    let positions = array("bigint", leases.iter().map(|lease| lease.position));
    let tokens = array("uuid", leases.iter().map(|lease| hex::encode(lease.token)));
    format!(
        "WHERE queue = {} AND position = ANY ({positions}) \
         AND ((position, token) IN (SELECT * FROM unnest({positions}, {tokens}))) IS TRUE RETURNING position",
        text(queue)
    )
}

fn after(duration: Duration) -> String {
    format!("(SELECT clock_timestamp() + interval '1 ms' * {})", millis(duration))
}

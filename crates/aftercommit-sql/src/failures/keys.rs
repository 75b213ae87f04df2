//! The SQL that selects, reschedules and deletes key rows, and finds the first rows of a key.

use std::time::Duration;

use aftercommit_core::driver::key_rule::KEYLESS;
use aftercommit_inbox::driver::failures::{KeyId, Scope};
use time::OffsetDateTime;

use crate::executor::{Dialect, Row, list};

/// The last applied number of the aggregate of key row `k`.
pub(super) const LAST_APPLIED: &str = "coalesce((SELECT s.last_applied FROM {sequences} AS s \
    WHERE s.consumer_name = k.consumer_name AND s.aggregate_id = k.aggregate_id), 0)";

/// How often a key behind a dead letter is inspected, in case that was deleted with SQL or no longer blocks. A replay or discard
/// makes the key due at once.
const DEAD_RECHECK: Duration = Duration::from_secs(300);

pub(super) fn in_scope(dialect: &Dialect, scope: &Scope) -> String {
    format!(
        "consumer_name = {} AND source = {}",
        (dialect.text)(scope.consumer.as_str()),
        (dialect.text)(&scope.source)
    )
}

/// A further condition that skips the keys that were due before a time.
pub(super) fn due_from(dialect: &Dialect, time: Option<OffsetDateTime>) -> String {
    time.map_or_else(String::new, |time| format!("AND due_at >= {}", dialect.clock.at(time)))
}

pub(super) fn has_key<'a>(keys: impl IntoIterator<Item = &'a KeyId>) -> String {
    format!("key_id IN ({})", list(keys.into_iter().map(|key| format!("'{key}'"))))
}

/// Deletes those of the key rows that match the condition and have no waiting row.
pub(super) fn delete_empty_keys<'a>(
    dialect: &Dialect,
    keys: impl IntoIterator<Item = &'a KeyId>,
    condition: &str,
) -> String {
    let delete =
        dialect.delete("{failure_keys}", "PRIMARY", "key_id", keys.into_iter().map(|key| format!("'{key}'")));
    format!("{delete} AND {condition} AND NOT {}", has_waiting(dialect, "{failure_keys}.key_id"))
}

/// An order of a key's waiting rows, and the index that MySQL has for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Order {
    pub(super) columns: &'static str,
    index: &'static str,
}

pub(super) const IN_ORDER: Order = Order { columns: "gap_sequence, id", index: "waiting_in_order" };
pub(super) const BY_DUE: Order = Order { columns: "due_at, id", index: "waiting_by_due" };

/// A query for the first waiting rows of a key.
pub(super) fn first_waiting(
    dialect: &Dialect,
    columns: &str,
    key: &str,
    order: Order,
    limit: usize,
) -> String {
    let index = dialect.using(order.index);
    let order = order.columns;
    // To read in the order of the index, MySQL needs its first column in ORDER BY, and MariaDB needs it left out.
    let rows = if dialect.is_mysql {
        format!("waiting_key = {key} ORDER BY /*!80000 waiting_key, */")
    } else {
        format!("key_id = {key} AND state <> 'dead' ORDER BY")
    };
    format!("SELECT {columns} FROM {{failures}} {index} WHERE {rows} {order} LIMIT {limit}")
}

/// A query for the last waiting row of a key. While an open snapshot keeps the handled rows, [`first_waiting`] reads past them all.
/// `None` on MySQL, whose statements all read and lock a key's rows in ascending order.
fn last_waiting(dialect: &Dialect, column: &str, key: &str, order: Order) -> Option<String> {
    let order = order.columns.replace(',', " DESC,");
    (!dialect.is_mysql).then(|| {
        format!("SELECT {column} FROM {{failures}} WHERE key_id = {key} AND state <> 'dead' ORDER BY {order} DESC LIMIT 1")
    })
}

/// A scalar subquery is one index lookup per key. A join could read all rows of a blocked key.
pub(super) fn has_waiting(dialect: &Dialect, key: &str) -> String {
    let row = last_waiting(dialect, "id", key, IN_ORDER);
    format!("(({}) IS NOT NULL)", row.unwrap_or_else(|| first_waiting(dialect, "id", key, IN_ORDER, 1)))
}

/// The id of a key's oldest dead letter. With an equality and an order by id alone, a planner could scan the primary key.
pub(super) fn first_dead(dialect: &Dialect, key: &str) -> String {
    of_first_dead(dialect, "id", key)
}

fn of_first_dead(dialect: &Dialect, value: &str, key: &str) -> String {
    let rows = if dialect.is_mysql {
        format!("dead_key = {key} ORDER BY /*!80000 dead_key, */")
    } else {
        format!("key_id BETWEEN {key} AND {key} AND state = 'dead' ORDER BY key_id,")
    };
    format!("(SELECT {value} FROM {{failures}} {} WHERE {rows} id LIMIT 1)", dialect.using("dead_in_order"))
}

/// Reads the first column.
pub(super) fn key_ids(rows: &[Row]) -> Vec<KeyId> {
    rows.iter().filter_map(|row| KeyId::parse(row.text(0)?)).collect()
}

/// The id of a key's oldest dead letter that blocks it wherever a retry does. The sum keeps a planner from scanning the primary key.
pub(super) fn first_blocking(dialect: &Dialect, key: &str) -> String {
    let index = dialect.using("blocking");
    format!("(SELECT min(id + 0) FROM {{failures}} {index} WHERE blocks_key = true AND key_id = {key})")
}

/// The id of the dead letter that blocks a key, if any.
pub(super) fn blocking_dead_letter(dialect: &Dialect, scope: &Scope, key: &str) -> String {
    if !scope.passes_dead_letters() {
        first_dead(dialect, key)
    } else if scope.dead_letters_block {
        // One row shows the kind of key, so a long list of keyless dead letters is not read.
        let prefix = (dialect.bytes)(KEYLESS.as_bytes());
        let length = KEYLESS.len();
        let id_if_keyed =
            format!("CASE WHEN substr(message_key, 1, {length}) <> {prefix} THEN id END AS keyed_id");
        format!("coalesce({}, {})", of_first_dead(dialect, &id_if_keyed, key), first_blocking(dialect, key))
    } else if scope.blocks_keys {
        first_blocking(dialect, key)
    } else {
        "NULL".to_owned()
    }
}

/// Releases the locked keys that match the condition: deletes those without rows, and makes the others due when their next row is.
/// It reads a key's first row only where that decides something; see [`last_waiting`].
pub(super) fn reschedule(
    dialect: &Dialect,
    scope: &Scope,
    is_serial: bool,
    keys: &[KeyId],
    condition: &str,
) -> String {
    let first = |column, order| first_waiting(dialect, column, "k.key_id", order, 1);
    let now = dialect.clock.now;
    let recheck = dialect.clock.after(DEAD_RECHECK);
    let dead = blocking_dead_letter(dialect, scope, "k.key_id");
    let [due_at, id] = ["due_at", "id"].map(|column| {
        let [in_order, by_due] = [IN_ORDER, BY_DUE].map(|order| first(column, order));
        format!(
            "CASE WHEN {} AND k.aggregate_id IS NULL THEN ({in_order}) ELSE ({by_due}) END",
            scope.blocks_keys
        )
    });
    let (due_at, first_id) = if is_serial {
        (due_at, format!("coalesce({id}, 0)"))
    } else {
        // A key whose next row is overdue waits behind the other due keys.
        let all_are_due = last_waiting(dialect, "due_at", "k.key_id", BY_DUE)
            .map_or_else(String::new, |latest| format!("WHEN ({latest}) <= {now} THEN NULL"));
        (format!("CASE {all_are_due} WHEN {due_at} > {now} THEN {due_at} END"), "first_id".to_owned())
    };
    let sequence = first("gap_sequence", IN_ORDER);
    let delete = delete_empty_keys(dialect, keys, condition);
    let by_key = dialect.using("PRIMARY");
    let keys = has_key(keys);
    format!(
        "{delete}; UPDATE {{failure_keys}} AS k {by_key} SET owner = NULL, first_id = {first_id}, \
         next_sequence = CASE WHEN k.aggregate_id IS NOT NULL THEN nullif(({sequence}), 0) END, \
         due_at = CASE WHEN k.aggregate_id IS NOT NULL AND ({sequence}) - 1 <= {LAST_APPLIED} THEN {now} \
         WHEN {dead} IS NOT NULL AND {dead} < {id} THEN {recheck} ELSE coalesce({due_at}, {now}) END WHERE {keys} AND {condition}"
    )
}

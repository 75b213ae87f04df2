//! Counts the messages that wait behind failed ones.

use aftercommit_core::driver::key_rule::keyless_partition;
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{Blockage, RouteWait};

use super::duration;
use super::keys::{IN_ORDER, first_blocking, first_dead, first_waiting};
use crate::executor::{Dialect, Row, list};

/// Keeps a planner from merging a subquery into its parent, which would repeat its lookups wherever their columns are used.
const EVALUATE_ONCE: &str = "LIMIT 9223372036854775807";

/// Returns one row for each consumer and source that has blocked messages among the `selected` rows.
///
/// It has no join, only index lookups for each key. A planner would join these tables in quadratic time, because they grow faster than
/// their statistics follow.
pub(crate) fn query(dialect: &Dialect, selected: &str) -> String {
    let per_source = "PARTITION BY consumer_name, source";
    let ranked = format!(
        "SELECT consumer_name, source, blocker, behind, {} AS messages, count(*) OVER ({per_source}) AS blocked_keys, \
         min(since) OVER ({per_source}) AS oldest, row_number() OVER ({per_source} ORDER BY behind DESC, blocker) AS place \
         FROM ({}) AS x WHERE blocker IS NOT NULL",
        dialect.to_integer(&format!("sum(behind) OVER ({per_source})")),
        blockers(dialect, selected),
    );
    let of_blocker = ["message_id", "last_error", "state", "awaits", "message_key"]
        .map(|column| format!("(SELECT {column} FROM {{failures}} AS f WHERE f.id = r.blocker)"));
    format!(
        "SELECT consumer_name, source, messages, blocked_keys, {}, blocker, behind, {} FROM ({ranked}) AS r WHERE place = 1 ORDER BY 1, 2",
        dialect.clock.micros_between("oldest", dialect.clock.now),
        list(of_blocker),
    )
}

/// A query for each key that has waiting rows, with the id of the failed message that blocks it, if any.
///
/// Whether a dead letter blocks its key is a setting of the consumer, which shows in the key's row: it has messages, but is not due.
fn blockers(dialect: &Dialect, selected: &str) -> String {
    let waiting = format!(
        "SELECT consumer_name, source, key_id AS wanted, count(*) AS behind, min(id) AS first_row, min(due_at) AS since \
         FROM {{failures}} WHERE state = 'waiting' AND {selected} GROUP BY 1, 2, 3"
    );
    let head = first_waiting(dialect, "id", "g.wanted", IN_ORDER, 1);
    let with_head = format!("SELECT g.*, ({head}) AS head FROM ({waiting}) AS g {EVALUATE_ONCE}");
    let blocking = first_blocking(dialect, "w.wanted");
    let is_idle = format!(
        "SELECT k.owner IS NULL AND k.due_at > {} FROM {{failure_keys}} AS k WHERE k.key_id = w.wanted",
        dialect.clock.now
    );
    let dead = first_dead(dialect, "w.wanted");
    format!(
        "SELECT consumer_name, source, behind, since, CASE WHEN {blocking} < first_row THEN {blocking} \
         WHEN head < first_row THEN head WHEN ({is_idle}) AND {dead} < first_row THEN {dead} END AS blocker \
         FROM ({with_head}) AS w {EVALUATE_ONCE}"
    )
}

pub(crate) fn decode(row: &Row) -> Blockage {
    let mut it = Blockage::default();
    it.consumer = row.string(0);
    it.source = row.string(1);
    it.messages = row.count(2);
    it.keys = row.count(3);
    it.waited = duration(row.int(4).unwrap_or_default());
    let state = row.text(9).and_then(State::parse).unwrap_or(State::Dead);
    let blocker = &mut it.blocker;
    blocker.position = row.int(5).unwrap_or_default();
    blocker.message_id = row.text(7).map(str::to_owned);
    blocker.error = row.text(8).map(str::to_owned);
    blocker.messages = row.count(6);
    blocker.is_dead = state == State::Dead;
    blocker.lacks_route = row.text(10).and_then(RouteWait::parse).is_some();
    blocker.is_keyless = row.bytes(11).is_some_and(|key| keyless_partition(&key).is_some());
    it
}

//! Counts the messages that wait behind failed ones.

use aftercommit_core::key_rule::keyless_partition;
use aftercommit_inbox::failures::{Blockage, State, Trigger};

use super::keys::{IN_ORDER, first_dead, first_waiting};
use super::marks::{self, PLACEHOLDER};
use super::{duration, placeholders};
use crate::executor::{Dialect, Row};

/// Returns one row for each consumer and source that has blocked messages among the `selected` rows.
///
/// Whether a dead letter blocks its key is a setting of the consumer, which shows in the key's row: it has messages, but is not due.
pub(crate) fn query(dialect: &Dialect, selected: &str) -> String {
    let [head, mark] =
        ["id", "last_applied"].map(|column| first_waiting(dialect, column, "w.wanted", IN_ORDER, 1));
    let dead = first_dead(dialect, "w.wanted");
    let now = dialect.clock.now;
    let waiting = format!(
        "SELECT key_id AS wanted, count(*) AS behind, min(id) AS first_row, min(due_at) AS since FROM {{failures}} \
         WHERE state = 'waiting' AND {selected} GROUP BY key_id"
    );
    let keys = format!(
        "SELECT behind, since, CASE WHEN ({mark}) <= {PLACEHOLDER} THEN {} \
         WHEN ({head}) < first_row THEN ({head}) \
         WHEN k.owner IS NULL AND k.due_at > {now} AND {dead} < first_row THEN {dead} END AS blocker \
         FROM ({waiting}) AS w JOIN {{failure_keys}} AS k ON k.key_id = w.wanted",
        placeholders::dead_letter_of(&format!("({mark})"))
    );
    let per_source = "PARTITION BY consumer_name, source";
    let ranked = format!(
        "SELECT blocker, behind, {} AS messages, count(*) OVER ({per_source}) AS blocked_keys, \
         min(since) OVER ({per_source}) AS oldest, row_number() OVER ({per_source} ORDER BY behind DESC, blocker) AS place \
         FROM ({keys}) AS x JOIN {{failures}} AS b ON b.id = x.blocker",
        dialect.to_integer(&format!("sum(behind) OVER ({per_source})"))
    );
    format!(
        "SELECT consumer_name, source, messages, blocked_keys, {}, id, message_id, last_error, behind, state, last_applied, message_key \
         FROM ({ranked}) AS r JOIN {{failures}} AS f ON f.id = r.blocker WHERE place = 1 ORDER BY 1, 2",
        dialect.clock.micros_between("oldest", now)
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
    let trigger = row.int(10).and_then(|mark| marks::trigger(mark, state, None));
    let blocker = &mut it.blocker;
    blocker.position = row.int(5).unwrap_or_default();
    blocker.message_id = row.text(6).map(str::to_owned);
    blocker.error = row.text(7).map(str::to_owned);
    blocker.messages = row.count(8);
    blocker.is_dead = state == State::Dead;
    blocker.lacks_route = matches!(trigger, Some(Trigger::Route(_)));
    blocker.is_keyless = row.bytes(11).is_some_and(|key| keyless_partition(&key).is_some());
    it
}

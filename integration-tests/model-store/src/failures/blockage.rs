//! Counts the messages that wait behind failed ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use aftercommit_core::driver::key_rule::keyless_partition;
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{Blockage, Blocker, KeyId, Trigger};

use super::{keys, table};
use crate::engine::Engine;
use crate::rows::FailureRow;

/// One entry for each consumer and source that has blocked messages, sorted.
pub(crate) fn blockages(db: &Engine) -> Vec<Blockage> {
    let mut waiting = BTreeMap::<KeyId, Vec<&FailureRow>>::new();
    for (_, row) in db.failures.iter().filter(|(_, row)| row.state == State::Waiting) {
        waiting.entry(row.key_id).or_default().push(row);
    }
    let mut all = BTreeMap::<_, Blockage>::new();
    for rows in waiting.values() {
        let Some(blocker) = rows.first().and_then(|first| blocker_of(db, first)) else { continue };
        let blockage = all.entry((&blocker.consumer, &blocker.source)).or_default();
        let messages = rows.len() as u64;
        blockage.consumer = blocker.consumer.to_string();
        blockage.source.clone_from(&blocker.source);
        blockage.messages += messages;
        blockage.keys += 1;
        let waits = rows.iter().filter_map(|row| (db.now() - row.due_at).try_into().ok());
        blockage.waited = waits.fold(blockage.waited, Ord::max);
        if (messages, Reverse(blocker.id)) > (blockage.blocker.messages, Reverse(blockage.blocker.position)) {
            blockage.blocker = describe(blocker, messages);
        }
    }
    all.into_values().collect()
}

/// Whether a dead letter blocks its key is a setting of the consumer, which shows in the key's row: it has messages, but is not due.
fn blocker_of<'a>(db: &'a Engine, first: &FailureRow) -> Option<&'a FailureRow> {
    let dead = || table::rows_of(db, first.key_id).filter(|row| !row.is_waiting());
    let is_idle = db.keys.get(&first.key_id).is_some_and(|key| key.owner.is_none() && key.due_at > db.now());
    let candidates = [
        dead().filter(|row| row.blocks_key).min_by_key(|row| row.id),
        keys::waiting(db, first.key_id, keys::Order::Sequence).first().copied(),
        dead().min_by_key(|row| row.id).filter(|_| is_idle),
    ];
    candidates.into_iter().flatten().find(|row| row.id < first.id)
}

fn describe(row: &FailureRow, messages: u64) -> Blocker {
    let mut blocker = Blocker::default();
    blocker.position = row.id;
    blocker.message_id = row.message_id.as_ref().map(ToString::to_string);
    blocker.error.clone_from(&row.last_error);
    blocker.messages = messages;
    blocker.is_dead = !row.is_waiting();
    blocker.lacks_route = matches!(row.trigger, Some(Trigger::Route(_)));
    blocker.is_keyless = row.ordering_key.as_ref().is_some_and(|key| keyless_partition(key).is_some());
    blocker
}

//! Reports different messages that share an id, which the inbox cannot tell from duplicates.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use aftercommit::core::MessageId;
use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command;
use parking_lot::Mutex;

/// How many ids are remembered at least, and half as many as at most.
const WINDOW: usize = 28_000;

/// After this many warnings, only each doubling of the count is logged.
const MAX_WARNINGS: u64 = 10;

/// The recent ids of this process. A digest in the inbox would cover all, but cost every message a write.
#[derive(Debug, Default)]
pub struct ReusedIds {
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// By the id's hash, that of its first message, or `None` once it is reported.
    newer: HashMap<u64, Option<u64>>,
    older: HashMap<u64, Option<u64>>,
    reported: u64,
}

impl ReusedIds {
    /// Warns and returns `true` the first time that an id has another type or body.
    pub fn check(&self, id: &MessageId, event_type: Option<&str>, body: Option<&[u8]>) -> bool {
        let Some(count) = self.record(self.hasher.hash_one(id), self.hasher.hash_one((event_type, body)))
        else {
            return false;
        };
        if count <= MAX_WARNINGS || count.is_power_of_two() {
            command::warn(format!(
                "warning: different messages have the id {}, and only one of them is applied; unless they are resends, choose \
                 an id that differs between any two messages (such ids so far: {count})",
                inert(id)
            ));
        }
        true
    }

    /// Returns the number of reused ids if this is a new one.
    fn record(&self, id: u64, content: u64) -> Option<u64> {
        let State { newer, older, reported } = &mut *self.state.lock();
        if newer.len() >= WINDOW {
            std::mem::swap(newer, older);
            newer.clear();
        }
        let first = newer.entry(id).or_insert_with(|| older.get(&id).copied().unwrap_or(Some(content)));
        first.take_if(|first| *first != content)?;
        *reported += 1;
        Some(*reported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_id_is_reported_once_within_a_bounded_window() {
        let ids = ReusedIds::default();
        assert_eq!(
            [(1, 1), (1, 1), (1, 2), (1, 3)].map(|(id, body)| ids.record(id, body)),
            [None, None, Some(1), None]
        );
        let last = 3 * WINDOW as u64;
        (2..=last).for_each(|id| assert_eq!(ids.record(id, 0), None));
        assert_eq!(ids.record(last - WINDOW as u64 + 1, 7), Some(2));
        let state = ids.state.lock();
        assert!(state.newer.len() + state.older.len() <= 2 * WINDOW);
    }
}

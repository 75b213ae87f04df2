//! Chooses which rows of the due keys to load.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap};

use aftercommit_inbox::driver::failures::{KeyId, LeasedKey, Limits};

/// A serial selection ends with the last known row of any key, so it reads at least this many of each.
const MIN_SERIAL_ROWS: usize = 16;

/// Several rows of fewer keys need fewer leases, and leave the other keys to other instances. So this multiple of a key's share is read.
const SHARES_PER_KEY: usize = 4;

/// Which of a key's rows may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// Those that are due.
    Due,
    /// Those before the first that is not due, and before this dead letter.
    InOrder { dead_letter: Option<i64> },
    /// The early events that follow this number without a gap.
    Consecutive { last_applied: i64 },
}

/// One of a key's first rows, without its message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Head {
    pub(super) id: i64,
    pub(super) sequence: i64,
    pub(super) size: usize,
    pub(super) is_due: bool,
    pub(super) is_retry: bool,
    pub(super) has_key: bool,
}

pub(super) struct Candidate {
    pub(super) key: LeasedKey,
    /// The rows that may run, in order.
    pub(super) heads: Vec<Head>,
    /// Whether more may follow them.
    is_truncated: bool,
}

impl Candidate {
    /// `heads` holds at most `per_key` rows, in the rule's order.
    pub(super) fn new(key: LeasedKey, rule: Rule, mut heads: Vec<Head>, per_key: usize) -> Self {
        let previous = std::iter::once(None).chain(heads.iter().map(Some));
        let runnable = heads.iter().zip(previous).take_while(|(head, previous)| match rule {
            Rule::Due => head.is_due,
            Rule::InOrder { dead_letter } => {
                let follows_dead_letter = dead_letter.is_some_and(|dead| head.id >= dead);
                // A retry is likely to fail again, and the rows behind it would have been loaded in vain.
                let follows_retry = previous.is_some_and(|previous| previous.is_retry);
                head.is_due && !follows_dead_letter && !follows_retry
            }
            Rule::Consecutive { last_applied } => {
                let preceding = match previous {
                    Some(previous) if previous.has_key => previous.sequence,
                    // Events without a key would run concurrently.
                    _ => 0,
                };
                head.sequence - 1 <= last_applied.max(preceding)
            }
        });
        heads.truncate(runnable.count());
        Self { key, is_truncated: heads.len() == per_key, heads }
    }

    /// Keeps its first rows while they are among these.
    pub(super) fn limit_to(&mut self, rows: &[i64]) {
        self.heads.truncate(self.heads.iter().take_while(|head| rows.contains(&head.id)).count());
    }
}

/// Orders due keys so that partitions take turns, beginning after `last`. Otherwise a partition with few keys would fall behind.
pub(super) fn in_turn(keys: Vec<(LeasedKey, Rule)>, last: i64) -> Vec<(LeasedKey, Rule)> {
    let mut rounds = HashMap::<_, usize>::new();
    let turns = keys.into_iter().map(|(key, rule)| {
        let round = rounds.entry(key.partition).or_default();
        *round += 1;
        ((*round, key.partition <= last, key.partition), (key, rule))
    });
    BTreeMap::from_iter(turns).into_values().collect()
}

/// How many rows to read of each of this many keys.
pub(super) fn rows_per_key(keys: usize, limits: Limits) -> usize {
    let share = limits.rows.div_ceil(keys.max(1));
    if limits.is_serial {
        share.max(MIN_SERIAL_ROWS)
    } else {
        (share * SHARES_PER_KEY).clamp(1, limits.rows_per_key.max(1))
    }
}

/// Merges the rows of as many keys as the limits need, the oldest first. With several lanes, each key first gets one row.
pub(super) fn choose(candidates: &[Candidate], limits: Limits) -> Vec<(KeyId, i64)> {
    let entry = |key: usize, index: usize| {
        // Otherwise the older backlog of the next key could use up the limits in each of a key's turns.
        let turn = if index == 0 && !limits.is_serial { key } else { usize::MAX };
        candidates[key].heads.get(index).map(|head| Reverse((turn, head.id, head.size, key, index)))
    };
    let mut available = 0;
    let needed = (0..candidates.len()).take_while(|key| {
        let is_needed = limits.is_serial || available < limits.rows;
        available += candidates[*key].heads.len();
        is_needed
    });
    let mut next: BinaryHeap<_> = needed.filter_map(|key| entry(key, 0)).collect();
    let mut chosen = Vec::new();
    let mut bytes = 0_usize;
    // A key's early events are not in the order of their ids, so a row is sorted by the highest id up to it.
    let mut highest = vec![i64::MIN; candidates.len()];
    while chosen.len() < limits.rows
        && bytes < limits.bytes
        && let Some(Reverse((_, id, size, key, index))) = next.pop()
    {
        highest[key] = highest[key].max(id);
        chosen.push((highest[key], (candidates[key].key.id, id)));
        bytes = bytes.saturating_add(size);
        match entry(key, index + 1) {
            None if limits.is_serial && candidates[key].is_truncated => break,
            following => next.extend(following),
        }
    }
    chosen.sort_by_key(|(highest, _)| *highest);
    chosen.into_iter().map(|(_, row)| row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(id: i64) -> Head {
        Head { id, sequence: id, size: 10, is_due: true, has_key: true, ..Head::default() }
    }

    fn candidate(rule: Rule, heads: &[Head]) -> Candidate {
        Candidate::new(LeasedKey::new(KeyId::parse("1").unwrap(), false), rule, heads.to_vec(), 3)
    }

    #[test]
    fn rows_run_up_to_the_first_that_has_to_wait() {
        let runnable = |rule, heads: &[Head]| candidate(rule, heads).heads.len();
        let in_order = Rule::InOrder { dead_letter: None };
        assert_eq!(runnable(in_order, &[Head { is_due: false, ..due(1) }, due(2)]), 0);
        assert_eq!(runnable(in_order, &[due(1), Head { is_retry: true, ..due(2) }, due(3)]), 2);
        assert_eq!(runnable(Rule::InOrder { dead_letter: Some(2) }, &[due(1), due(3)]), 1);
        let consecutive = Rule::Consecutive { last_applied: 1 };
        assert_eq!(runnable(consecutive, &[Head { is_due: false, ..due(2) }, due(3), due(5)]), 2);
        assert_eq!(runnable(consecutive, &[Head { has_key: false, ..due(2) }, due(3)]), 1);
    }

    #[test]
    fn partitions_take_turns_and_each_keeps_the_order_of_its_keys() {
        let keys = [("a", 1), ("b", 1), ("c", 2), ("d", 1), ("e", 3)].map(|(id, partition)| {
            let mut key = LeasedKey::new(KeyId::parse(id).unwrap(), false);
            key.partition = partition;
            (key, Rule::Due)
        });
        assert_eq!(in_turn(keys.to_vec(), 2), [4, 0, 2, 1, 3].map(|index| keys[index]));
    }

    #[test]
    fn oldest_rows_are_chosen_within_the_limits() {
        let candidates = [candidate(Rule::Due, &[2, 9].map(due)), candidate(Rule::Due, &[1, 3, 4].map(due))];
        let chosen = |rows, bytes, is_serial| {
            let mut limits = Limits::default();
            (limits.rows, limits.bytes, limits.is_serial) = (rows, bytes, is_serial);
            Vec::from_iter(choose(&candidates, limits).into_iter().map(|(_, id)| id))
        };
        assert_eq!(chosen(9, 99, false), [1, 2, 3, 4, 9]);
        assert_eq!(chosen(9, 99, true), [1, 2, 3, 4], "an unread row may precede 9");
        assert_eq!(chosen(2, 99, true), [1, 2]);
        assert_eq!(chosen(2, 99, false), [2, 9], "the first key has enough");
        assert_eq!(chosen(9, 1, false), [2], "a message larger than the limit still runs");
    }

    #[test]
    fn retry_keeps_its_turn_beside_an_older_backlog() {
        let candidates = [candidate(Rule::Due, &[due(9)]), candidate(Rule::Due, &[due(1), due(2)])];
        for (rows, bytes, expected) in [(2, 100, vec![1, 9]), (3, 10, vec![9])] {
            let mut limits = Limits::default();
            (limits.rows, limits.bytes) = (rows, bytes);
            assert_eq!(Vec::from_iter(choose(&candidates, limits).iter().map(|(_, id)| *id)), expected);
        }
    }
}

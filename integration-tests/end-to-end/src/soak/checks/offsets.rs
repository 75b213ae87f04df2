//! Checks committed offsets against message positions.
//!
//! Only the producer knows the positions, and its delivery reports arrive late. A message is therefore checked once its
//! position is known *and* the committed offset has passed it. Effects are permanent, so one check suffices. Unreported
//! messages are found at the end.

use std::collections::{BTreeMap, BTreeSet};

use super::history::Finding;

/// The reported positions and the last committed offsets.
#[derive(Debug, Default)]
pub(crate) struct OffsetChecker {
    reported: BTreeSet<usize>,
    /// Unverified messages by partition and offset.
    open: BTreeMap<i32, BTreeMap<i64, usize>>,
    committed: BTreeMap<i32, i64>,
}

/// A message below the committed offset: it must have an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Due {
    pub(crate) number: usize,
    partition: i32,
    offset: i64,
    committed: i64,
}

impl OffsetChecker {
    /// Records a message's position. With `must_apply`, it needs an effect once its offset is committed.
    pub(crate) fn report(&mut self, number: usize, partition: i32, offset: i64, must_apply: bool) {
        self.reported.insert(number);
        if must_apply {
            self.open.entry(partition).or_default().insert(offset, number);
        }
    }

    /// Records the group's committed offsets.
    pub(crate) fn note(&mut self, committed: &BTreeMap<i32, i64>) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (&partition, &to) in committed {
            match self.committed.insert(partition, to) {
                Some(from) if to < from => findings.push(Finding::OffsetDecreased { partition, from, to }),
                _ => {}
            }
        }
        findings
    }

    /// The unchecked messages below the committed offsets.
    pub(crate) fn due(&self) -> Vec<Due> {
        let passed = self.open.iter().filter_map(|(partition, messages)| {
            let committed = *self.committed.get(partition)?;
            Some(messages.range(..committed).map(move |(&offset, &number)| Due {
                number,
                partition: *partition,
                offset,
                committed,
            }))
        });
        passed.flatten().collect()
    }

    /// Checks them against effects that were read *after* the offsets.
    pub(crate) fn verify(&mut self, due: &[Due], applied: &BTreeSet<usize>) -> Vec<Finding> {
        let mut findings = Vec::new();
        for &Due { number, partition, offset, committed } in due {
            if applied.contains(&number) {
                self.open.entry(partition).or_default().remove(&offset);
            } else {
                findings.push(Finding::Ahead { number, partition, offset, committed });
            }
        }
        findings
    }

    /// The messages that are still unreported or unchecked.
    pub(crate) fn left(&self, published: usize) -> Vec<Finding> {
        let unreported = (0..published).filter(|number| !self.reported.contains(number));
        let open = self.open.values().flat_map(|messages| messages.values().copied());
        unreported.chain(open).map(Finding::Unchecked).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Messages 0, 1, 2 at offsets 10, 11, 13 of partition 4; 12 is not reported.
    fn checker() -> OffsetChecker {
        let mut checker = OffsetChecker::default();
        for (number, offset) in [(0, 10), (1, 11), (2, 13)] {
            checker.report(number, 4, offset, true);
        }
        checker
    }

    fn seen(checker: &mut OffsetChecker, committed: i64, applied: &[usize]) -> Vec<Finding> {
        let mut findings = checker.note(&[(4, committed)].into());
        let due = checker.due();
        findings.extend(checker.verify(&due, &applied.iter().copied().collect()));
        findings
    }

    #[test]
    fn committed_offset_may_lag() {
        let mut checker = checker();
        assert_eq!(checker.due(), []);
        assert_eq!(seen(&mut checker, 10, &[]), []);
        assert_eq!(seen(&mut checker, 11, &[0, 2]), []);
        assert_eq!(seen(&mut checker, 14, &[0, 1, 2]), []);
        assert_eq!(checker.left(3), []);
    }

    #[test]
    fn offset_ahead_of_an_unapplied_message_is_detected() {
        let ahead = |number, offset, committed| Finding::Ahead { number, partition: 4, offset, committed };
        assert_eq!(seen(&mut checker(), 12, &[0]), [ahead(1, 11, 12)]);
        assert_eq!(seen(&mut checker(), 14, &[1]), [ahead(0, 10, 14), ahead(2, 13, 14)]);
    }

    #[test]
    fn late_report_is_checked_when_it_arrives() {
        let mut checker = checker();
        assert_eq!(seen(&mut checker, 14, &[0, 1, 2]), []);
        checker.report(3, 4, 12, true);
        let ahead = Finding::Ahead { number: 3, partition: 4, offset: 12, committed: 14 };
        assert_eq!(seen(&mut checker, 14, &[0, 1, 2]), [ahead]);
        assert_eq!(seen(&mut checker, 14, &[3]), []);
    }

    #[test]
    fn dead_letters_are_exempt_and_unreported_messages_are_detected() {
        let mut checker = checker();
        checker.report(3, 4, 12, false);
        assert_eq!(seen(&mut checker, 14, &[0, 1, 2]), []);
        assert_eq!(checker.left(5), [Finding::Unchecked(4)]);
        checker.report(4, 5, 0, true);
        assert_eq!(checker.left(5), [Finding::Unchecked(4)]);
    }

    #[test]
    fn decreasing_committed_offset_is_detected() {
        let mut checker = checker();
        seen(&mut checker, 12, &[0, 1]);
        assert_eq!(
            seen(&mut checker, 11, &[0, 1]),
            [Finding::OffsetDecreased { partition: 4, from: 12, to: 11 }]
        );
    }
}

//! Checks committed offsets against message positions.
//!
//! Only the producer knows the positions, and its delivery reports arrive late. A message is therefore checked once its
//! position is known *and* the committed offset has passed it. Effects are permanent, so one check suffices. Unreported
//! messages are found at the end.

use std::collections::{BTreeMap, BTreeSet};

use super::super::history::Finding;

/// The reported positions and the last committed offsets.
#[derive(Debug, Default)]
pub(super) struct Account {
    reported: BTreeSet<usize>,
    /// Unverified messages by partition and offset.
    open: BTreeMap<i32, BTreeMap<i64, usize>>,
    committed: BTreeMap<i32, i64>,
}

/// A message below the committed offset: it must have an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) number: usize,
    partition: i32,
    offset: i64,
    committed: i64,
}

impl Account {
    /// Records a message's position. With `must_apply`, it needs an effect once its offset is committed.
    pub(super) fn report(&mut self, number: usize, partition: i32, offset: i64, must_apply: bool) {
        self.reported.insert(number);
        if must_apply {
            self.open.entry(partition).or_default().insert(offset, number);
        }
    }

    /// Records the group's committed offsets.
    pub(super) fn note(&mut self, committed: &BTreeMap<i32, i64>) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (&partition, &to) in committed {
            match self.committed.insert(partition, to) {
                Some(from) if to < from => findings.push(Finding::WentBack { partition, from, to }),
                _ => {}
            }
        }
        findings
    }

    /// The unchecked messages below the committed offsets.
    pub(super) fn due(&self) -> Vec<Due> {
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
    pub(super) fn verify(&mut self, due: &[Due], applied: &BTreeSet<usize>) -> Vec<Finding> {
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
    pub(super) fn left(&self, published: usize) -> Vec<Finding> {
        let unreported = (0..published).filter(|number| !self.reported.contains(number));
        let open = self.open.values().flat_map(|messages| messages.values().copied());
        unreported.chain(open).map(Finding::Unchecked).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Messages 0, 1, 2 at offsets 10, 11, 13 of partition 4; 12 is not reported.
    fn account() -> Account {
        let mut account = Account::default();
        for (number, offset) in [(0, 10), (1, 11), (2, 13)] {
            account.report(number, 4, offset, true);
        }
        account
    }

    fn seen(account: &mut Account, committed: i64, applied: &[usize]) -> Vec<Finding> {
        let mut findings = account.note(&[(4, committed)].into());
        let due = account.due();
        findings.extend(account.verify(&due, &applied.iter().copied().collect()));
        findings
    }

    #[test]
    fn a_committed_offset_may_lag() {
        let mut account = account();
        assert_eq!(account.due(), []);
        assert_eq!(seen(&mut account, 10, &[]), []);
        assert_eq!(seen(&mut account, 11, &[0, 2]), []);
        assert_eq!(seen(&mut account, 14, &[0, 1, 2]), []);
        assert_eq!(account.left(3), []);
    }

    #[test]
    fn one_that_is_ahead_of_a_message_without_an_effect_is_found() {
        let ahead = |number, offset, committed| Finding::Ahead { number, partition: 4, offset, committed };
        assert_eq!(seen(&mut account(), 12, &[0]), [ahead(1, 11, 12)]);
        assert_eq!(seen(&mut account(), 14, &[1]), [ahead(0, 10, 14), ahead(2, 13, 14)]);
    }

    #[test]
    fn a_report_that_comes_late_is_judged_late() {
        let mut account = account();
        assert_eq!(seen(&mut account, 14, &[0, 1, 2]), []);
        account.report(3, 4, 12, true);
        let ahead = Finding::Ahead { number: 3, partition: 4, offset: 12, committed: 14 };
        assert_eq!(seen(&mut account, 14, &[0, 1, 2]), [ahead]);
        assert_eq!(seen(&mut account, 14, &[3]), []);
    }

    #[test]
    fn what_is_parked_is_not_judged_and_what_is_not_reported_is_found() {
        let mut account = account();
        account.report(3, 4, 12, false);
        assert_eq!(seen(&mut account, 14, &[0, 1, 2]), []);
        assert_eq!(account.left(5), [Finding::Unchecked(4)]);
        account.report(4, 5, 0, true);
        assert_eq!(account.left(5), [Finding::Unchecked(4)]);
    }

    #[test]
    fn a_committed_offset_that_goes_back_is_found() {
        let mut account = account();
        seen(&mut account, 12, &[0, 1]);
        assert_eq!(seen(&mut account, 11, &[0, 1]), [Finding::WentBack { partition: 4, from: 12, to: 11 }]);
    }
}

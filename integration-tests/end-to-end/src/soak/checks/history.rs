//! Pure checks of the effects, in the order in which they were written.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// It was published and has no effect.
    Lost(usize),
    /// It has more than one effect.
    Duplicated(usize),
    /// It has an effect, but was never published or should be a dead letter.
    Unexpected(usize),
    /// Two messages of one ordered sequence were applied out of order.
    Reordered { sequence: String, first: usize, then: usize },
    /// A message below the committed offset has no effect.
    Ahead { number: usize, partition: i32, offset: i64, committed: i64 },
    /// A committed offset decreased.
    OffsetDecreased { partition: i32, from: i64, to: i64 },
    /// Its position was never reported or never checked.
    Unchecked(usize),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost(number) => write!(f, "message {number} is lost"),
            Self::Duplicated(number) => write!(f, "message {number} has several effects"),
            Self::Unexpected(number) => write!(f, "message {number} has an effect and should have none"),
            Self::Reordered { sequence, first, then } => {
                write!(f, "of {sequence} message {first} has its effect before message {then}")
            }
            Self::Ahead { number, partition, offset, committed } => write!(
                f,
                "partition {partition} is committed up to {committed}, \
                 message {number} at offset {offset} has no effect"
            ),
            Self::OffsetDecreased { partition, from, to } => {
                write!(f, "the committed offset of partition {partition} decreased from {from} to {to}")
            }
            Self::Unchecked(number) => write!(f, "the position of message {number} is unknown"),
        }
    }
}

/// Each wanted message has one effect, and no other has any.
pub(crate) fn once(wanted: &BTreeSet<usize>, effects: &[usize]) -> Vec<Finding> {
    let mut found: BTreeMap<usize, usize> = BTreeMap::new();
    for number in effects {
        *found.entry(*number).or_default() += 1;
    }
    let lost =
        wanted.iter().filter(|number| !found.contains_key(number)).map(|number| Finding::Lost(*number));
    let duplicated =
        found.iter().filter(|(_, count)| **count > 1).map(|(number, _)| Finding::Duplicated(*number));
    let extra =
        found.keys().filter(|number| !wanted.contains(number)).map(|number| Finding::Unexpected(*number));
    lost.chain(duplicated).chain(extra).collect()
}

/// Checks that the messages of each sequence are in ascending order.
pub(crate) fn in_order(effects: impl IntoIterator<Item = (usize, String)>) -> Vec<Finding> {
    let mut last: BTreeMap<String, usize> = BTreeMap::new();
    let mut findings = Vec::new();
    for (number, sequence) in effects {
        match last.insert(sequence.clone(), number) {
            Some(first) if first >= number => {
                findings.push(Finding::Reordered { sequence, first, then: number })
            }
            _ => {}
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(effects: &[usize]) -> Vec<Finding> {
        let mut findings = once(&(0..6).collect(), effects);
        findings.extend(in_order(effects.iter().map(|number| (*number, format!("key {}", number % 2)))));
        findings
    }

    #[test]
    fn keys_may_overtake_each_other() {
        assert_eq!(check(&[0, 1, 2, 3, 4, 5]), []);
        assert_eq!(check(&[1, 3, 0, 5, 2, 4]), []);
    }

    #[test]
    fn lost_message_is_detected() {
        assert_eq!(check(&[0, 1, 2, 4, 5]), [Finding::Lost(3)]);
    }

    #[test]
    fn duplicate_effect_is_detected() {
        let reordered = Finding::Reordered { sequence: "key 0".to_owned(), first: 4, then: 2 };
        assert_eq!(check(&[0, 1, 2, 3, 4, 2, 5]), [Finding::Duplicated(2), reordered]);
    }

    #[test]
    fn reordering_within_a_key_is_detected() {
        assert_eq!(
            check(&[0, 1, 4, 3, 2, 5]),
            [Finding::Reordered { sequence: "key 0".to_owned(), first: 4, then: 2 }]
        );
    }

    #[test]
    fn unpublished_message_is_detected() {
        assert_eq!(check(&[0, 1, 2, 3, 4, 5, 6]), [Finding::Unexpected(6)]);
    }
}

//! Merges two sorted key streams, holding only one key of each in memory.

use std::cmp::Ordering;

use aftercommit_diagnostics::command::CommandError;

use super::keys::{Key, Keys};

/// The keys with one kind of difference.
#[derive(Default)]
pub(super) struct Anomalies {
    pub(super) count: u64,
    /// The first keys, up to `--limit`, with their row counts.
    pub(super) first: Vec<(String, u64)>,
}

#[derive(Default)]
pub(super) struct SideFindings {
    /// The number of distinct keys.
    pub(super) keys: u64,
    /// Rows whose key is NULL, which cannot be compared.
    pub(super) null_keys: u64,
    /// Keys that the other side lacks.
    pub(super) unmatched: Anomalies,
    /// Keys that occur more than once on this side.
    pub(super) repeated: Anomalies,
}

pub(super) struct Findings {
    pub(super) first: SideFindings,
    pub(super) second: SideFindings,
    limit: usize,
}

impl Findings {
    pub(super) fn new(limit: usize) -> Self {
        Self { first: SideFindings::default(), second: SideFindings::default(), limit }
    }

    pub(super) fn agree(&self) -> bool {
        [&self.first, &self.second]
            .iter()
            .all(|found| found.null_keys + found.unmatched.count + found.repeated.count == 0)
    }
}

impl SideFindings {
    fn note(&mut self, key: &Key, is_unmatched: bool, limit: usize) {
        self.keys += 1;
        if is_unmatched {
            self.unmatched.note(key, limit);
        }
        if key.times > 1 {
            self.repeated.note(key, limit);
        }
    }
}

impl Anomalies {
    fn note(&mut self, key: &Key, limit: usize) {
        self.count += 1;
        if self.first.len() < limit {
            self.first.push((String::from_utf8_lossy(&key.bytes).into_owned(), key.times));
        }
    }
}

pub(super) async fn compare(
    left: &mut Keys<'_>,
    right: &mut Keys<'_>,
    findings: &mut Findings,
) -> Result<(), CommandError> {
    let (mut left_key, mut right_key) = (left.next().await?, right.next().await?);
    loop {
        let order = match (&left_key, &right_key) {
            (None, None) => break,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(left_key), Some(right_key)) => left_key.bytes.cmp(&right_key.bytes),
        };
        if let Some(key) = left_key.take_if(|_| order.is_le()) {
            findings.first.note(&key, order.is_lt(), findings.limit);
            left_key = left.next().await?;
        }
        if let Some(key) = right_key.take_if(|_| order.is_ge()) {
            findings.second.note(&key, order.is_gt(), findings.limit);
            right_key = right.next().await?;
        }
    }
    (findings.first.null_keys, findings.second.null_keys) = (left.null_keys, right.null_keys);
    Ok(())
}

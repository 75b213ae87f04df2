//! Two sorted lists of keys, side by side: no more than one key of each is in memory.

use std::cmp::Ordering;

use super::keys::{Key, Keys};
use crate::error::CliError;

/// Keys that are as they should not be.
#[derive(Default)]
pub(super) struct Odd {
    pub(super) count: u64,
    /// The first of them, with how many rows each has.
    pub(super) first: Vec<(String, u64)>,
}

/// What one side has.
#[derive(Default)]
pub(super) struct Found {
    /// Different ones.
    pub(super) keys: u64,
    /// Rows without a key, of which nothing can be said.
    pub(super) without: u64,
    /// Not on the other side.
    pub(super) alone: Odd,
    /// More than once on this side.
    pub(super) repeated: Odd,
}

pub(super) struct Findings {
    pub(super) first: Found,
    pub(super) second: Found,
    limit: usize,
}

impl Findings {
    pub(super) fn new(limit: usize) -> Self {
        Self { first: Found::default(), second: Found::default(), limit }
    }

    pub(super) fn agree(&self) -> bool {
        [&self.first, &self.second]
            .iter()
            .all(|found| found.without + found.alone.count + found.repeated.count == 0)
    }
}

impl Found {
    fn note(&mut self, key: &Key, is_alone: bool, limit: usize) {
        self.keys += 1;
        if is_alone {
            self.alone.note(key, limit);
        }
        if key.times > 1 {
            self.repeated.note(key, limit);
        }
    }
}

impl Odd {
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
) -> Result<(), CliError> {
    let (mut here, mut there) = (left.next().await?, right.next().await?);
    loop {
        let order = match (&here, &there) {
            (None, None) => break,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(here), Some(there)) => here.bytes.cmp(&there.bytes),
        };
        if let Some(key) = here.take_if(|_| order.is_le()) {
            findings.first.note(&key, order.is_lt(), findings.limit);
            here = left.next().await?;
        }
        if let Some(key) = there.take_if(|_| order.is_ge()) {
            findings.second.note(&key, order.is_gt(), findings.limit);
            there = right.next().await?;
        }
    }
    (findings.first.without, findings.second.without) = (left.without, right.without);
    Ok(())
}

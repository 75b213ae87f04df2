//! How far one partition of a dead-letter topic has been delivered.

use std::ops::Range;

use aftercommit_core::BrokerError;

use super::inspector::{Inspector, Probe};

#[derive(Clone, Debug)]
pub(super) struct Progress {
    pub(super) partition: i32,
    /// The lowest offset that this source delivered.
    pub(super) first_delivered: Option<i64>,
    /// The offsets that were stored at the opening and may still hold an undelivered record.
    pending: Range<i64>,
    /// An offset that a probe found a record at. No further probe is needed until the reading has passed it.
    record: Option<i64>,
}

impl Progress {
    pub(super) const fn new(partition: i32, stored: Range<i64>) -> Self {
        Self { partition, first_delivered: None, pending: stored, record: None }
    }

    pub(super) fn delivered(&mut self, offset: i64) {
        self.first_delivered = Some(self.first_delivered.map_or(offset, |first| first.min(offset)));
        self.skip_to(offset.saturating_add(1));
    }

    pub(super) fn is_drained(&self) -> bool {
        self.pending.is_empty()
    }

    /// Asks the broker whether a record is pending. Offsets alone do not tell: they may be deleted, settled by another reader,
    /// or taken by transaction markers and aborted records, which are never delivered. Blocks.
    pub(super) fn has_remaining(&mut self, inspector: &Inspector) -> Result<bool, BrokerError> {
        if self.is_drained() {
            return Ok(false);
        }
        let readable = inspector.stored(self.partition)?;
        self.skip_to(inspector.committed(self.partition, &readable)?.unwrap_or(readable.start));
        let is_behind_open_transaction = readable.end < self.pending.end;
        let is_known = self.record.is_some_and(|record| self.pending.contains(&record));
        if self.is_drained() || is_behind_open_transaction || is_known {
            return Ok(!self.is_drained());
        }
        // The last offset usually holds a record, and then one probe serves the whole reading.
        for from in [self.pending.end - 1, self.pending.start] {
            match inspector.probe(self.partition, from)? {
                Probe::Record(offset) if offset < self.pending.end => {
                    self.record = Some(offset);
                    return Ok(true);
                }
                Probe::TimedOut => return Ok(true),
                Probe::Record(_) | Probe::End => self.pending.end = from,
            }
            if self.is_drained() {
                break;
            }
        }
        Ok(false)
    }

    fn skip_to(&mut self, offset: i64) {
        self.pending.start = self.pending.start.max(offset);
    }
}

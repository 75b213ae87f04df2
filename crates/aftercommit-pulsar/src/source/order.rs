//! Keeps a Failover subscription in order when its active consumer changes.
//!
//! The broker rewinds to the first unacknowledged entry only after a delay. A read that it starts meanwhile continues from the previous
//! consumer's position. The client library hides the notification of the rewind, so an entry is accepted only if each earlier one
//! was received in this session or is acknowledged. The rewind delivers the others again.
//!
//! The reordering on Key_Shared cannot be detected in this way. `integration-tests/foreign/pulsar_key_order.py` reproduces it
//! with Apache's own client.

use std::time::Duration;

use aftercommit_core::BrokerError;
use tokio::time::Instant;

use super::spec::SubscriptionSpec;
use crate::config::SubscriptionType;
use crate::entry_id::EntryId;
use crate::topology::{self, Acknowledged};

/// Ten times the broker's default `activeConsumerFailoverDelayTimeMillis`.
const REWIND_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether entries may be missing directly before a message.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Gap {
    #[default]
    Unexplained,
    /// The library does not name the entries that it fails to read.
    Unreadable,
}

#[derive(Default)]
pub(super) struct Order {
    is_checked: bool,
    /// Each entry before this one was received or is acknowledged.
    next: EntryId,
    acknowledged: Acknowledged,
    /// For the next message that arrives.
    gap: Gap,
    /// The last entry that was rejected since one was accepted, and when the first was.
    rejected: Option<(EntryId, Instant)>,
}

impl Order {
    pub(super) fn new(spec: &SubscriptionSpec) -> Self {
        Self {
            is_checked: spec.kind == SubscriptionType::Failover && spec.topic.is_persistent(),
            ..Self::default()
        }
    }

    /// Accepts an entry if that needs no request.
    pub(super) fn accept_known(&mut self, entry: EntryId) -> bool {
        let is_in_order = !self.is_checked || self.acknowledged.covers(self.next..entry);
        if is_in_order {
            self.advance(entry);
        }
        is_in_order
    }

    /// Returns `false` if the message must be dropped. `index` is its place in a batch, whose first member decides for all.
    ///
    /// Fails if only the REST API can tell, and is unavailable.
    pub(super) async fn accept(
        &mut self,
        spec: &SubscriptionSpec,
        entry: EntryId,
        index: u32,
        gap: Gap,
    ) -> Result<bool, BrokerError> {
        if index > 0 && self.rejected.is_some_and(|(rejected, _)| rejected == entry) {
            return Ok(false);
        }
        if self.accept_known(entry) {
            return Ok(true);
        }
        match topology::acknowledged(&spec.config, &spec.topic, &spec.subscription).await {
            Ok(Some(acknowledged)) => Ok(self.accept_with(acknowledged, entry, gap)),
            Err(error) if error.is_retryable() && !self.is_gap_expected(entry, gap) => Err(error),
            unknown => {
                let error = unknown.err().map(tracing::field::display);
                tracing::warn!(topic = %spec.topic, error, "failed to read the subscription's acknowledgements; relying on the broker's order");
                self.advance(entry);
                Ok(true)
            }
        }
    }

    /// Most gaps are the end of a ledger, at which an unavailable REST API must not stop a running consumer.
    fn is_gap_expected(&self, entry: EntryId, gap: Gap) -> bool {
        let is_running = self.next != EntryId::default() && self.rejected.is_none();
        is_running && (entry.entry == 0 || gap == Gap::Unreadable)
    }

    fn accept_with(&mut self, acknowledged: Acknowledged, entry: EntryId, gap: Gap) -> bool {
        self.acknowledged = acknowledged;
        if self.accept_known(entry) {
            return true;
        }
        if gap == Gap::Unexplained {
            self.rejected = Some((entry, self.rejected.map_or_else(Instant::now, |(_, since)| since)));
            return false;
        }
        self.advance(entry);
        true
    }

    fn advance(&mut self, entry: EntryId) {
        self.next = self.next.max(EntryId { entry: entry.entry.saturating_add(1), ..entry });
        self.rejected = None;
    }

    pub(super) const fn record_unreadable(&mut self) {
        self.gap = Gap::Unreadable;
    }

    /// Called for each readable message, in the order of arrival.
    pub(super) fn take_gap(&mut self) -> Gap {
        std::mem::take(&mut self.gap)
    }

    /// Whether only resubscribing may bring the dropped messages back.
    pub(super) fn is_rewind_overdue(&self) -> bool {
        self.rejected.is_some_and(|(_, since)| since.elapsed() >= REWIND_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_consumer_passes_the_end_of_a_ledger_without_the_rest_api() {
        let mut order = Order { is_checked: true, ..Order::default() };
        let is_expected =
            |order: &Order, entry| order.is_gap_expected(EntryId { ledger: 8, entry }, Gap::Unexplained);
        assert_eq!([0, 5].map(|entry| is_expected(&order, entry)), [false, false]);
        order.advance(EntryId { ledger: 7, entry: 9 });
        assert_eq!([0, 5].map(|entry| is_expected(&order, entry)), [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn gap_is_accepted_only_after_a_rewind_or_an_unreadable_entry() {
        let accept = |order: &mut Order, entry| {
            let gap = order.take_gap();
            order.accept_with(Acknowledged::default(), EntryId { ledger: 0, entry }, gap)
        };
        let mut order = Order { is_checked: true, ..Order::default() };
        assert_eq!([0, 2, 3].map(|entry| accept(&mut order, entry)), [true, false, false]);
        assert!(!order.is_rewind_overdue());
        tokio::time::advance(REWIND_TIMEOUT).await;
        assert!(order.is_rewind_overdue());
        assert_eq!([0, 1, 2].map(|entry| accept(&mut order, entry)), [true; 3]);
        assert!(!order.is_rewind_overdue());
        order.record_unreadable();
        order.record_unreadable();
        assert_eq!([5, 6, 8].map(|entry| accept(&mut order, entry)), [true, true, false]);
    }
}

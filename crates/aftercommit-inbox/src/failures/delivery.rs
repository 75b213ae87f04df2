//! Turns rows into deliveries, so that they take the same path through the lanes as messages from the broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use aftercommit_core::{Acker, Delivery, Redelivered, Redelivery, SettleError, Settled};
use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{DueRow, KeyId, LeasedKey};

/// The rows that are in memory, and what the poller has yet to tell the database about earlier ones.
#[derive(Default)]
pub(super) struct Loaded {
    pub(super) rows: AtomicUsize,
    pub(super) bytes: AtomicUsize,
    /// The rows that were handled or stored again since the last poll.
    pub(super) settled: AtomicUsize,
    pub(super) finished: Mutex<Finished>,
    /// Notified when a key has finished.
    pub(super) changed: Notify,
}

#[derive(Default)]
pub(super) struct Finished {
    pub(super) keys: Vec<KeyId>,
    /// Rows whose message has an inbox record.
    pub(super) handled: Vec<i64>,
}

/// The lease of a key. Its deliveries share it, and it is released after the last of them.
pub(super) struct KeyLease {
    key: LeasedKey,
    is_abandoned: AtomicBool,
    /// Whether another instance has taken it over.
    is_lost: AtomicBool,
    loaded: Arc<Loaded>,
}

impl KeyLease {
    pub(super) fn new(key: LeasedKey, loaded: Arc<Loaded>) -> Arc<Self> {
        Arc::new(Self { key, is_abandoned: AtomicBool::new(false), is_lost: AtomicBool::new(false), loaded })
    }

    /// Marks its remaining deliveries as lost. Their rows are loaded again when it is their turn.
    fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Release);
    }

    /// The same after a takeover by another instance.
    pub(super) fn lose(&self) {
        self.is_lost.store(true, Ordering::Release);
        self.abandon();
    }

    pub(super) fn deliver(self: &Arc<Self>, row: DueRow) -> Delivery {
        let DueRow {
            id,
            message,
            ordering_key,
            message_id,
            is_corrupt,
            expired_gap,
            awaits_repair,
            follows_success,
            ..
        } = row;
        if let Some(counter_key) = message_id {
            message.stand_in_id(|| counter_key);
        }
        let bytes = message.size();
        self.loaded.rows.fetch_add(1, Ordering::AcqRel);
        self.loaded.bytes.fetch_add(bytes, Ordering::AcqRel);
        let redelivered = if self.key.is_takeover { Redelivered::Yes } else { Redelivered::No };
        let mut delivery =
            Delivery::new(Arc::new(message), redelivered, Box::new(RowAcker(Arc::clone(self))))
                // A partition of their own, so that rows and the source take turns.
                .with_partition("stored failures")
                .with_context(StoredRow {
                    id,
                    is_corrupt,
                    expired_gap,
                    awaits_repair,
                    follows_success,
                    taken_over_at: self.key.is_takeover.then(Instant::now),
                    bytes,
                    lease: Arc::clone(self),
                });
        if let Some(key) = ordering_key {
            delivery.set_ordering_key(key);
        }
        delivery
    }
}

impl Drop for KeyLease {
    fn drop(&mut self) {
        self.loaded.finished.lock().keys.push(self.key.id);
        self.loaded.changed.notify_one();
    }
}

/// The row behind a delivery; see [`DueRow`].
pub(crate) struct StoredRow {
    pub(crate) id: i64,
    pub(crate) is_corrupt: bool,
    pub(crate) expired_gap: Option<i64>,
    pub(crate) awaits_repair: bool,
    pub(crate) follows_success: bool,
    /// When it was loaded, if its key's previous lease had expired.
    pub(crate) taken_over_at: Option<Instant>,
    bytes: usize,
    lease: Arc<KeyLease>,
}

impl StoredRow {
    pub(crate) fn of(delivery: &Delivery) -> Option<&Self> {
        delivery.context()
    }

    /// Has the row deleted with the release of its key. A duplicate commits no transaction that could delete it.
    pub(crate) fn mark_handled(&self) {
        self.lease.loaded.finished.lock().handled.push(self.id);
    }

    /// Whether this instance still has its key's lease, as far as it knows.
    pub(crate) fn is_leased(&self) -> bool {
        !self.lease.is_lost.load(Ordering::Acquire)
    }

    pub(crate) fn abandon_key(&self) {
        self.lease.abandon();
    }
}

impl Drop for StoredRow {
    fn drop(&mut self) {
        self.lease.loaded.rows.fetch_sub(1, Ordering::AcqRel);
        self.lease.loaded.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

pub(crate) fn stored_rows(deliveries: &[Delivery]) -> impl Iterator<Item = &StoredRow> {
    deliveries.iter().filter_map(StoredRow::of)
}

/// The lane has already changed the row, so settling only ends the delivery.
struct RowAcker(Arc<KeyLease>);

#[async_trait]
impl Acker for RowAcker {
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        self.0.loaded.settled.fetch_add(1, Ordering::AcqRel);
        Ok(Settled::Confirmed)
    }

    /// A row is released only when its run stops. The key's lease stays valid, because an earlier row may still be in a lane.
    async fn give_back(self: Box<Self>, _: Redelivery) -> Result<Settled, SettleError> {
        Ok(Settled::Confirmed)
    }

    fn is_lost(&self) -> bool {
        self.0.is_abandoned.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use aftercommit_core::Message;

    use super::*;
    use crate::testing::{delivery, dispatch};

    #[tokio::test]
    async fn releasing_a_row_does_not_lose_an_earlier_one_of_its_key() {
        let key = KeyId::parse("1").unwrap();
        let lease = KeyLease::new(LeasedKey::new(key, false), Arc::default());
        let [in_lane, queued] = [1, 2].map(|id| lease.deliver(DueRow::new(id, key, Message::default())));
        queued.release(Redelivery::Now).await.unwrap();
        assert!(!in_lane.is_lost());
    }

    #[tokio::test]
    async fn rows_do_not_wait_for_the_turn_of_a_newer_message_of_their_key() {
        let dispatch = dispatch(1);
        let key = KeyId::parse("1").unwrap();
        dispatch.push((0..9).map(|n| delivery("new", (n == 8).then_some("k"))));
        let lease = KeyLease::new(LeasedKey::new(key, false), Arc::default());
        dispatch.push([1, 2].map(|id| lease.deliver(DueRow::new(id, key, Message::default().with_key("k")))));
        let first = dispatch.take(0, 4, Duration::ZERO).await.unwrap();
        assert_eq!(Vec::from_iter(stored_rows(&first).map(|row| row.id)), [1, 2]);
    }

    #[tokio::test]
    async fn rows_get_half_of_the_turns_with_any_number_of_partitions() {
        for partitions in [1, 4, 16] {
            let dispatch = dispatch(1);
            let key = KeyId::parse("1").unwrap();
            dispatch.push((0..64).map(|n| delivery("new", None).with_partition(n % partitions)));
            let lease = KeyLease::new(LeasedKey::new(key, false), Arc::default());
            dispatch.push((0..64).map(|id| lease.deliver(DueRow::new(id, key, Message::default()))));
            let first = dispatch.take(0, 64, Duration::ZERO).await.unwrap();
            assert_eq!(Vec::from_iter(stored_rows(&first).map(|row| row.id)), Vec::from_iter(0..32));
        }
    }
}

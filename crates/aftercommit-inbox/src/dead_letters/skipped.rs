//! Skipped dead letters on a broker that stores only an offset.
//!
//! The offset cannot pass a skipped dead letter, so later acknowledgements would not be stored. Before a dead letter is
//! removed, the skipped ones ahead of it are therefore republished at the end and acknowledged. Closing the scan republishes the
//! rest behind them. If that does not happen, the next scan [restores](super::order) the order that each copy records.
//!
//! A list of removed offsets in the commit's metadata would need no copies. But Kafka drops it with the idle group's offset
//! after a week, and discarded dead letters would return.

use std::collections::BTreeMap;

use aftercommit_core::driver::dead_letter::order;
use aftercommit_core::{Destination, Message, Outgoing, PublishError, Publisher, Receipt};
use futures_util::future::join_all;

use super::error::DeadLetterError;
use super::reader::{Entry, Reader};
use crate::evidence::{Evidence, EvidenceKind, settle};

/// The maximum total size of the dead letters held for republishing.
const MAX_BYTES: usize = 256 << 20;
/// How many copies are in flight. A crash can duplicate that many dead letters, and loses none.
const GROUP: usize = 200;

#[derive(Debug)]
pub(super) struct Skipped {
    to: Destination,
    by_rank: BTreeMap<u64, Entry>,
    bytes: usize,
    has_moved: bool,
    /// A copy or an acknowledgement has failed or was cancelled, so the offset may not advance, and further copies would be duplicates.
    pub(super) is_stuck: bool,
    /// The highest arrival number of a removed dead letter.
    pub(super) last_removed: u64,
}

impl Skipped {
    pub(super) const fn new(to: Destination) -> Self {
        Self { to, by_rank: BTreeMap::new(), bytes: 0, has_moved: false, is_stuck: false, last_removed: 0 }
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.bytes += entry.delivery.message.size();
        self.by_rank.insert(entry.rank, entry);
    }

    pub(super) const fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    /// Moves the skipped dead letters before `rank` to the end.
    pub(super) async fn move_before(
        &mut self,
        rank: u64,
        publisher: &dyn Publisher,
        reader: &mut Reader,
    ) -> Result<(), DeadLetterError> {
        loop {
            let mut bytes = 0;
            let group = self.by_rank.range(..rank).take(GROUP).take_while(|(_, entry)| {
                let before = bytes;
                bytes += entry.delivery.message.size();
                before < super::BATCH_BYTES
            });
            let copies: Vec<_> = group.map(|(_, entry)| copy(entry, &self.to, publisher)).collect();
            if copies.is_empty() {
                return Ok(());
            }
            self.has_moved = true;
            self.is_stuck = true;
            let mut acks = Vec::new();
            let mut first_copy_error = None;
            for copied in join_all(copies).await {
                match copied {
                    Ok((rank, receipt)) => {
                        let Some(Entry { delivery, .. }) = self.by_rank.remove(&rank) else { continue };
                        self.bytes -= delivery.message.size();
                        reader.settled();
                        let Some(receipt) = receipt else { continue };
                        reader.copied(receipt.position.clone());
                        let evidence = Evidence::new(&delivery, EvidenceKind::Published(receipt));
                        acks.push(settle(delivery, evidence));
                    }
                    Err(error) => {
                        first_copy_error.get_or_insert(error);
                    }
                }
            }
            // The dead letters that were copied are acknowledged even if another copy has failed.
            let first_ack_error = join_all(acks).await.into_iter().find_map(Result::err);
            if let Some(error) = first_copy_error {
                return Err(DeadLetterError::NotMoved(error));
            }
            if let Some(error) = first_ack_error {
                return Err(DeadLetterError::NotSettled(error));
            }
            self.is_stuck = false;
        }
    }

    /// Moves all remaining dead letters to the end, if they now precede a copy or a removed dead letter.
    pub(super) async fn finish(
        &mut self,
        publisher: &dyn Publisher,
        reader: &mut Reader,
    ) -> Result<(), DeadLetterError> {
        let blocks_offset =
            self.by_rank.values().chain(reader.waiting()).any(|entry| entry.arrival < self.last_removed);
        let must_move = self.has_moved || blocks_offset;
        if self.is_stuck || !must_move {
            return Ok(());
        }
        reader.resume();
        loop {
            self.move_before(u64::MAX, publisher, reader).await?;
            let Some(next) = reader.next().await? else { return Ok(()) };
            self.push(next);
            while let Some(next) = reader.next_received() {
                self.push(next);
            }
        }
    }
}

/// Publishes a copy. Its order is recorded by this call, not when the future is polled.
fn copy<'a>(
    entry: &Entry,
    to: &Destination,
    publisher: &'a dyn Publisher,
) -> impl Future<Output = Result<(u64, Option<Receipt>), PublishError>> + use<'a> {
    let rank = entry.rank;
    let is_lost = entry.delivery.is_lost();
    let plain = Outgoing::new(to.clone(), Message::clone(&entry.delivery.message));
    let mut ordered = plain.clone();
    order::record(&mut ordered.message.headers);
    async move {
        // The broker redelivers a lost delivery by itself.
        if is_lost {
            return Ok((rank, None));
        }
        let published = match publisher.publish(ordered).await {
            Err(PublishError::TooLarge { .. }) => publisher.publish(plain).await,
            published => published,
        };
        Ok((rank, Some(published?)))
    }
}

//! Skipped dead letters on a broker that stores only an offset.
//!
//! The offset cannot pass a skipped dead letter, so later acknowledgements would not be stored. Before a dead letter is
//! replayed or discarded, the skipped ones ahead of it are therefore republished at the end and acknowledged. A crash
//! in between duplicates a dead letter and loses none.

use std::collections::{HashSet, VecDeque};

use aftercommit_core::{Delivery, Destination, Message, Outgoing, Publisher};

use super::error::LettersError;
use crate::evidence::{Evidence, settle};

/// The maximum total size of the bodies held for republishing.
const MAX_BYTES: usize = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct Skipped {
    letters: VecDeque<Delivery>,
    bytes: usize,
    /// The positions of the republished copies.
    copies: HashSet<String>,
    /// The partitions in which the scan has reached a copy.
    ended: HashSet<String>,
}

impl Skipped {
    /// Whether a dead letter is one of this scan's copies or follows one. It is left for a later scan, so that this one
    /// ends.
    pub(super) fn is_after_copies(&mut self, message: &Message) -> bool {
        let Some(position) = &message.origin.position else { return false };
        let partition = partition(position);
        if self.copies.contains(position) {
            self.ended.insert(partition.to_owned());
        }
        self.ended.contains(partition)
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        self.bytes += size(&delivery);
        self.letters.push_back(delivery);
    }

    pub(super) const fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    /// Moves the first skipped dead letter to the end. Returns `false` if there is none.
    pub(super) async fn requeue_one(
        &mut self,
        publisher: &dyn Publisher,
        to: &Destination,
    ) -> Result<bool, LettersError> {
        let Some(letter) = self.letters.front() else { return Ok(false) };
        // The broker redelivers a lost delivery by itself.
        if !letter.is_lost() {
            let copy = Outgoing::new(to.clone(), (*letter.message).clone());
            let receipt = publisher.publish(copy).await.map_err(LettersError::NotMoved)?;
            self.copies.extend(receipt.position.clone());
            if let Some(letter) = self.take_first() {
                let evidence = Evidence::parked(&letter, receipt);
                settle(letter, evidence).await.map_err(LettersError::NotSettled)?;
            }
        } else {
            self.take_first();
        }
        Ok(true)
    }

    fn take_first(&mut self) -> Option<Delivery> {
        let letter = self.letters.pop_front()?;
        self.bytes -= size(&letter);
        Some(letter)
    }
}

fn size(delivery: &Delivery) -> usize {
    delivery.message.body.as_ref().map_or(0, |body| body.len())
}

/// Returns the partition of a position: the text before its last `/`. Each has its own order and end.
fn partition(position: &str) -> &str {
    position.rsplit_once('/').map_or("", |(partition, _)| partition)
}

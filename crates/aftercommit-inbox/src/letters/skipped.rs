//! Letters that stay, where the broker remembers a position only.
//!
//! The position does not move past a letter that stays, so that all that was done behind it would be forgotten. Before anything
//! is done with a letter, those in front of it go to the end of the dead letters: published there again, then confirmed. A crash
//! in between doubles a letter and loses none.

use std::collections::{HashSet, VecDeque};

use aftercommit_core::{Delivery, Destination, Message, Outgoing, Publisher};

use super::error::LettersError;
use crate::evidence::{Evidence, settle};

/// The most bytes of bodies that wait here, because they may have to be published again.
const MAX_BYTES: usize = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct Skipped {
    letters: VecDeque<Delivery>,
    bytes: usize,
    /// Where copies went.
    copies: HashSet<String>,
    /// The parts of the source in which a copy was met.
    ended: HashSet<String>,
}

impl Skipped {
    /// Whether a letter came after copies of ours, and so after the reading began. It is left for another time: otherwise there
    /// would be no end to it.
    pub(super) fn is_after_copies(&mut self, message: &Message) -> bool {
        let Some(position) = &message.origin.position else { return false };
        let part = part(position);
        if self.copies.contains(position) {
            self.ended.insert(part.to_owned());
        }
        self.ended.contains(part)
    }

    pub(super) fn push(&mut self, delivery: Delivery) {
        self.bytes += size(&delivery);
        self.letters.push_back(delivery);
    }

    pub(super) const fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    /// Moves one letter to the end. `false`: there is none in the way.
    pub(super) async fn requeue_one(
        &mut self,
        publisher: &dyn Publisher,
        to: &Destination,
    ) -> Result<bool, LettersError> {
        let Some(letter) = self.letters.front() else { return Ok(false) };
        // One that is no longer ours comes again by itself.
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

/// What stands before the last `/` of a position: each such part has an order and an end of its own.
fn part(position: &str) -> &str {
    position.rsplit_once('/').map_or("", |(part, _)| part)
}

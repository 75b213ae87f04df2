use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::dead_letter::HEADER_PREFIX;
use aftercommit_core::{Delivery, Message, Outgoing, PublishError, Publisher, Receipt, Settlement};

use super::DeadLetters;
use super::error::LettersError;
use super::letter::Letter;
use super::objection::{Objection, is_forgotten};
use super::reader::{End, Reader};
use super::skipped::Skipped;
use crate::evidence::{Evidence, settle};

/// Dead letters that are taken in hand one after the other. Those with which nothing is done stay.
pub struct Taking {
    dead_letters: DeadLetters,
    publisher: Box<dyn Publisher>,
    reader: Reader,
    /// In hand.
    current: Option<Delivery>,
    /// Only where letters that stay are in the way of others.
    skipped: Option<Skipped>,
    /// What was replayed, by its [`fingerprint`].
    replayed: HashSet<u64>,
}

/// A letter in hand. Dropped, it stays.
pub struct Taken<'a> {
    taking: &'a mut Taking,
    /// What is known of it.
    pub letter: Letter,
    /// Its message, with the headers of the letter.
    pub message: Arc<Message>,
}

/// What became of a letter that was to be replayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// Its consumer has the message again, and the letter is gone.
    Sent(Receipt),
    /// It stays, for this reason.
    Kept(Objection),
}

impl Taking {
    pub(super) fn new(dead_letters: DeadLetters, publisher: Box<dyn Publisher>, reader: Reader) -> Self {
        let skipped = (reader.capabilities().settlement == Settlement::UpTo).then(Skipped::default);
        Self { dead_letters, publisher, reader, current: None, skipped, replayed: HashSet::new() }
    }

    /// The next letter that is meant; `None` when there are no more, for the reason that [`end`](Self::end) gives.
    ///
    /// # Errors
    /// [`LettersError::Away`], [`LettersError::Stalled`], [`LettersError::Source`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Taken<'_>>, LettersError> {
        if let Some(before) = self.current.take() {
            self.skip(before);
        }
        while let Some(delivery) = self.reader.next().await? {
            if self.skipped.as_mut().is_some_and(|skipped| skipped.is_after_copies(&delivery.message)) {
                continue;
            }
            if let Some(letter) = self.reader.select(&delivery) {
                let message = Arc::clone(&delivery.message);
                self.current = Some(delivery);
                return Ok(Some(Taken { taking: self, letter, message }));
            }
            self.skip(delivery);
        }
        Ok(None)
    }

    /// Why there are no more; `None` while there may be.
    #[must_use]
    pub const fn end(&self) -> Option<End> {
        self.reader.end()
    }

    /// Gives back what stays.
    ///
    /// # Errors
    /// [`LettersError::Source`]: some of the letters that were replayed or discarded may still be there.
    ///
    /// # Cancel safety
    /// What was replayed or discarded may still be there.
    pub async fn close(self) -> Result<(), LettersError> {
        self.reader.close().await
    }

    fn skip(&mut self, delivery: Delivery) {
        let Some(skipped) = &mut self.skipped else { return };
        skipped.push(delivery);
        if skipped.is_full() {
            self.reader.mark_full();
        }
    }

    async fn requeue_skipped(&mut self) -> Result<(), LettersError> {
        let Some(skipped) = &mut self.skipped else { return Ok(()) };
        let to = self.dead_letters.broker.dead_letter(&self.dead_letters.subscription);
        while skipped.requeue_one(&*self.publisher, &to).await? {
            self.reader.settled();
        }
        Ok(())
    }

    async fn settle(&mut self, evidence: impl FnOnce(&Delivery) -> Evidence) -> Result<(), LettersError> {
        // It is there until somebody settles it, which consumes the right to.
        if let Some(delivery) = self.current.take() {
            let evidence = evidence(&delivery);
            settle(delivery, evidence).await.map_err(LettersError::NotSettled)?;
            self.reader.settled();
        }
        Ok(())
    }
}

impl Taken<'_> {
    /// What speaks against a replay, as far as can be known. Changes nothing.
    ///
    /// # Errors
    /// [`LettersError::Store`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn objection(&mut self) -> Result<Option<Objection>, LettersError> {
        if self.was_replayed() {
            return Ok(Some(Objection::Again));
        }
        // What has no id is in no inbox.
        let (Some(inbox), Some(id)) = (&self.taking.dead_letters.inbox, &self.letter.message_id) else {
            return Ok(None);
        };
        if inbox.has_record(id).await? {
            return Ok(Some(Objection::Applied));
        }
        // Read after the record, so that a prune in between is seen.
        let is_forgotten =
            is_forgotten(&self.letter, self.taking.dead_letters.retention, inbox.pruned_through().await?);
        Ok(is_forgotten.then_some(Objection::Forgotten))
    }

    /// Sends the message to the consumer that gave it up, and to nobody else; when the broker has confirmed that, the letter goes.
    /// Its attempts begin anew. Where something speaks against it, nothing is done.
    ///
    /// # Errors
    /// [`LettersError::Store`], [`LettersError::NotSent`], [`LettersError::NotMoved`], [`LettersError::NotSettled`]. The letter is
    /// still there, and the consumer may have the message.
    ///
    /// # Cancel safety
    /// As after an error. Whatever else was taken stays, until this [`Taking`] is closed.
    pub async fn replay(mut self) -> Result<Replayed, LettersError> {
        match self.objection().await? {
            Some(objection) => Ok(Replayed::Kept(objection)),
            None => self.send().await,
        }
    }

    /// The same, whatever the inbox says. A message that it knows is skipped by the consumer; one that it has forgotten may be
    /// **handled twice**. Only what was replayed by the same [`Taking`] before still stays.
    ///
    /// # Errors
    /// As [`replay`](Self::replay).
    ///
    /// # Cancel safety
    /// As [`replay`](Self::replay).
    pub async fn replay_anyway(self) -> Result<Replayed, LettersError> {
        if self.was_replayed() { Ok(Replayed::Kept(Objection::Again)) } else { self.send().await }
    }

    /// Throws the letter away, and the message with it.
    ///
    /// # Errors
    /// [`LettersError::NotMoved`], [`LettersError::NotSettled`]. The letter is still there.
    ///
    /// # Cancel safety
    /// It may be gone or not.
    pub async fn discard(self) -> Result<(), LettersError> {
        self.taking.requeue_skipped().await?;
        self.taking.settle(Evidence::discarded).await
    }

    fn was_replayed(&self) -> bool {
        self.taking.replayed.contains(&fingerprint(&self.letter, &self.message))
    }

    async fn send(self) -> Result<Replayed, LettersError> {
        let Self { taking, letter, message } = self;
        taking.requeue_skipped().await?;
        // First: left behind, they would end the replay at its first failure.
        if let (Some(inbox), Some(id)) = (&taking.dead_letters.inbox, &letter.message_id) {
            inbox.reset_attempts(id).await?;
        }
        taking.replayed.insert(fingerprint(&letter, &message));
        let sent = taking.publisher.publish(taking.dead_letters.replay_message(&message)?).await;
        let receipt = sent.map_err(LettersError::NotSent)?;
        let evidence = receipt.clone();
        taking.settle(|delivery| Evidence::parked(delivery, evidence)).await?;
        Ok(Replayed::Sent(receipt))
    }
}

impl DeadLetters {
    /// The message as it was before it failed.
    fn replay_message(&self, letter: &Message) -> Result<Outgoing, LettersError> {
        let mut message = letter.clone();
        message.headers.retain(|name, _| !name.starts_with(HEADER_PREFIX));
        if let Some(first) = aftercommit_core::origin::recorded(&letter.headers) {
            aftercommit_core::origin::carry(&first, &mut message.headers);
        }
        let outgoing = self.broker.again(&self.subscription, message, Duration::ZERO);
        outgoing.ok_or_else(|| {
            let reason = format!("{} has no way to this consumer alone", self.broker.product());
            let destination = self.broker.dead_letter(&self.subscription);
            LettersError::NotSent(PublishError::Refused { destination, reason, later: false })
        })
    }
}

/// What tells one message from another. Two that are taken for one are not lost: the second waits for another reading.
fn fingerprint(letter: &Letter, message: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    match &letter.message_id {
        Some(id) => id.hash(&mut hasher),
        None => (&message.body, &message.key).hash(&mut hasher),
    }
    hasher.finish()
}

impl std::fmt::Debug for Taking {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Taking").field("end", &self.end()).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Taken<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Taken").field("letter", &self.letter).finish_non_exhaustive()
    }
}

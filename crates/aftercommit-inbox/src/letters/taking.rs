use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::dead_letter::remove_diagnostics;
use aftercommit_core::{Delivery, Message, Outgoing, PublishError, Publisher, Receipt, Settlement};

use super::DeadLetters;
use super::error::LettersError;
use super::letter::Letter;
use super::objection::{Objection, is_forgotten};
use super::reader::{End, Reader};
use super::skipped::Skipped;
use crate::evidence::{Evidence, settle};

/// A scan in which each dead letter can be replayed or discarded. Skipped dead letters remain queued.
pub struct Taking {
    dead_letters: DeadLetters,
    publisher: Box<dyn Publisher>,
    reader: Reader,
    /// The delivery behind the latest [`Taken`].
    current: Option<Delivery>,
    /// Only on brokers that store an offset.
    skipped: Option<Skipped>,
    /// The [`fingerprint`] of each replayed message.
    replayed: HashSet<u64>,
}

/// The current dead letter of a [`Taking`]. Dropping it leaves the dead letter queued.
pub struct Taken<'a> {
    taking: &'a mut Taking,
    /// Its diagnostics.
    pub letter: Letter,
    /// Its message, including the dead-letter headers.
    pub message: Arc<Message>,
}

/// The result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// The message was published to its consumer, and the dead letter was removed.
    Sent(Receipt),
    /// The dead letter remains queued, for this reason.
    Kept(Objection),
}

impl Taking {
    pub(super) fn new(dead_letters: DeadLetters, publisher: Box<dyn Publisher>, reader: Reader) -> Self {
        let skipped = (reader.capabilities().settlement == Settlement::UpTo).then(Skipped::default);
        Self { dead_letters, publisher, reader, current: None, skipped, replayed: HashSet::new() }
    }

    /// Returns the next matching dead letter, or `None` when the scan has ended; [`end`](Self::end) gives the reason.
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

    /// The reason that the scan ended, or `None` if it has not.
    #[must_use]
    pub const fn end(&self) -> Option<End> {
        self.reader.end()
    }

    /// Ends the scan and releases the skipped dead letters.
    ///
    /// # Errors
    /// [`LettersError::Source`]: some replayed or discarded dead letters may remain queued.
    ///
    /// # Cancel safety
    /// If cancelled, some replayed or discarded dead letters may remain queued.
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
        // Always present: settling consumes the `Taken`.
        if let Some(delivery) = self.current.take() {
            let evidence = evidence(&delivery);
            settle(delivery, evidence).await.map_err(LettersError::NotSettled)?;
            self.reader.settled();
        }
        Ok(())
    }
}

impl Taken<'_> {
    /// Returns the known reason not to replay this dead letter, if any. Changes nothing.
    ///
    /// # Errors
    /// [`LettersError::Store`] if the inbox query fails.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn objection(&mut self) -> Result<Option<Objection>, LettersError> {
        if self.was_replayed() {
            return Ok(Some(Objection::Again));
        }
        // A message without an id has no inbox record.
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

    /// Replays the message, unless there is an [`Objection`].
    ///
    /// Resets its attempts and publishes it only to the consumer that dead-lettered it. The dead letter is removed once
    /// the broker has confirmed the publish.
    ///
    /// # Errors
    /// [`LettersError::Store`], [`LettersError::NotSent`], [`LettersError::NotMoved`] or [`LettersError::NotSettled`].
    /// The dead letter remains queued, and the consumer may still receive the message.
    ///
    /// # Cancel safety
    /// Cancelling has the same effect as an error. Skipped dead letters are held until the [`Taking`] is closed.
    pub async fn replay(mut self) -> Result<Replayed, LettersError> {
        match self.objection().await? {
            Some(objection) => Ok(Replayed::Kept(objection)),
            None => self.send().await,
        }
    }

    /// Like [`replay`](Self::replay), but only [`Objection::Again`] prevents it.
    ///
    /// The consumer skips a message that has an inbox record. One whose record was pruned may be **handled twice**.
    ///
    /// # Errors
    /// As [`replay`](Self::replay).
    ///
    /// # Cancel safety
    /// As [`replay`](Self::replay).
    pub async fn replay_anyway(self) -> Result<Replayed, LettersError> {
        if self.was_replayed() { Ok(Replayed::Kept(Objection::Again)) } else { self.send().await }
    }

    /// Deletes the dead letter without replaying its message.
    ///
    /// # Errors
    /// [`LettersError::NotMoved`] or [`LettersError::NotSettled`]. The dead letter remains queued.
    ///
    /// # Cancel safety
    /// If cancelled, the dead letter may or may not have been deleted.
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
        // Reset before publishing, or the replayed message would be dead-lettered at its first failure.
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
    /// Builds the message to replay, without the dead-letter headers.
    fn replay_message(&self, letter: &Message) -> Result<Outgoing, LettersError> {
        let mut message = letter.clone();
        remove_diagnostics(&mut message.headers);
        if let Some(first) = aftercommit_core::origin::recorded(&letter.headers) {
            aftercommit_core::origin::carry(&first, &mut message.headers);
        }
        let outgoing = self.broker.again(&self.subscription, message, Duration::ZERO);
        outgoing.ok_or_else(|| {
            let reason = format!("{} cannot publish to this consumer alone", self.broker.product());
            let destination = self.broker.dead_letter(&self.subscription);
            LettersError::NotSent(PublishError::Refused { destination, reason, later: false })
        })
    }
}

/// Identifies a message within one scan. After a hash collision, the second message only waits for a later scan.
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

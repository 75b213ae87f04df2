use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{ordering_key, remove_diagnostics};
use aftercommit_core::{Message, Outgoing, PublishError, Publisher, Receipt, Settlement};
use futures_util::future::join_all;

use super::reader::{End, Entry, Reader};
use super::skipped::Skipped;
use super::{
    BATCH_BYTES, DeadLetter, DeadLetterError, DeadLetterFilter, DeadLetters, MAX_BATCH, Objection, Seen,
};
use crate::evidence::{Evidence, EvidenceKind, settle};

/// A scan in which each dead letter can be replayed or discarded. Skipped dead letters remain queued.
pub struct Taking {
    pub(super) dead_letters: DeadLetters,
    pub(super) publisher: Box<dyn Publisher>,
    reader: Reader,
    /// The deliveries behind the latest [`Taken`] or batch.
    current: Vec<Entry>,
    /// Only on brokers that store an offset.
    skipped: Option<Skipped>,
    /// The [`fingerprint`] of each replayed message.
    pub(super) replayed: HashSet<u64>,
}

/// The current dead letter of a [`Taking`]. Dropping it leaves the dead letter queued.
pub struct Taken<'a> {
    taking: &'a mut Taking,
    /// Its diagnostics.
    pub letter: DeadLetter,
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
    /// Returns the next matching dead letter, or `None` when the scan has ended; [`end`](Self::end) gives the reason.
    ///
    /// # Errors
    /// [`DeadLetterError::Away`], [`DeadLetterError::Stalled`], [`DeadLetterError::Source`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn next(&mut self) -> Result<Option<Taken<'_>>, DeadLetterError> {
        let next = self.next_batch(1).await?.pop();
        Ok(next.map(|seen| Taken { taking: self, letter: seen.letter, message: seen.message }))
    }

    /// Passes all remaining matches to `store` in batches, in order, and returns their number. A batch is removed from the
    /// broker once `store` returns `Ok`, which must mean that it is committed elsewhere.
    ///
    /// # Errors
    /// The error of `store`, those of [`next`](Self::next), [`DeadLetterError::NotMoved`] or [`DeadLetterError::NotSettled`]. The last
    /// batch may be both stored and queued, so storing must be idempotent.
    ///
    /// # Cancel safety
    /// Cancelling has the same effect as an error.
    pub async fn transfer<E: From<DeadLetterError>, F: Future<Output = Result<(), E>>>(
        &mut self,
        mut store: impl FnMut(Vec<Seen>) -> F,
    ) -> Result<u64, E> {
        let mut total = 0;
        loop {
            let batch = self.next_batch(MAX_BATCH).await?;
            let count = batch.len();
            if count == 0 {
                return Ok(total);
            }
            self.check_held()?;
            store(batch).await?;
            self.remove_all(EvidenceKind::Stored).await?;
            total += count as u64;
        }
    }

    /// Waits for a match, and returns it with those that have already arrived. Empty at the end. Cancel safe.
    pub(super) async fn next_batch(&mut self, max: usize) -> Result<Vec<Seen>, DeadLetterError> {
        self.skip_current();
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < max && bytes < BATCH_BYTES {
            let next = if batch.is_empty() {
                if self.skipped.as_ref().is_some_and(Skipped::is_full) {
                    // No more deliveries can be held.
                    self.reader.end = Some(End::Full);
                }
                self.reader.next().await?
            } else {
                self.reader.next_received()
            };
            let Some(entry) = next else { break };
            match self.reader.select(&entry.delivery) {
                Some(dead_letter) => {
                    bytes += entry.delivery.message.size();
                    batch.push(Seen { letter: dead_letter, message: Arc::clone(&entry.delivery.message) });
                    self.current.push(entry);
                }
                None => self.skip(entry),
            }
        }
        Ok(batch)
    }

    /// Fails if the broker has taken back part of the batch, which another reader may now have.
    pub(super) fn check_held(&self) -> Result<(), DeadLetterError> {
        if self.current.iter().any(|entry| entry.delivery.is_lost()) {
            let reason = "the subscription was lost, and the broker took back the dead letters".to_owned();
            return Err(DeadLetterError::Away { reason });
        }
        Ok(())
    }

    /// The reason that the scan ended, or `None` if it has not.
    #[must_use]
    pub const fn end(&self) -> Option<End> {
        self.reader.end
    }

    /// Whether the broker has confirmed that the scan read every dead letter.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.reader.is_complete()
    }

    /// Ends the scan and releases the skipped dead letters.
    ///
    /// # Errors
    /// [`DeadLetterError::Source`] or, on Kafka, any error of a scan: some replayed or discarded dead letters may remain queued.
    ///
    /// # Cancel safety
    /// If cancelled, some replayed or discarded dead letters may remain queued.
    pub async fn close(mut self) -> Result<(), DeadLetterError> {
        self.skip_current();
        let finished = match &mut self.skipped {
            Some(skipped) => skipped.finish(&*self.publisher, &mut self.reader).await,
            None => Ok(()),
        };
        finished.and(self.reader.close().await)
    }

    fn skip(&mut self, entry: Entry) {
        if let Some(skipped) = &mut self.skipped {
            skipped.push(entry);
        }
    }

    fn skip_current(&mut self) {
        for entry in std::mem::take(&mut self.current) {
            self.skip(entry);
        }
    }

    /// Moves the skipped dead letters that precede the current ones, and resets the inbox. It precedes publishing, or a replayed
    /// message would be dead-lettered at its first failure.
    pub(super) async fn prepare(
        &mut self,
        replay: &[&DeadLetter],
        discard: &[&DeadLetter],
    ) -> Result<(), DeadLetterError> {
        self.move_before(self.current.first().map_or(0, |entry| entry.rank)).await?;
        let Some(inbox) = &self.dead_letters.inbox else { return Ok(()) };
        Ok(inbox.reset(replay, discard).await?)
    }

    async fn remove_all(&mut self, removal: EvidenceKind) -> Result<(), DeadLetterError> {
        self.remove(vec![Some(removal); self.current.len()]).await.into_iter().collect()
    }

    async fn move_before(&mut self, rank: u64) -> Result<(), DeadLetterError> {
        let Some(skipped) = &mut self.skipped else { return Ok(()) };
        skipped.move_before(rank, &*self.publisher, &mut self.reader).await
    }

    /// Acknowledges each current dead letter that has a removal, and skips the others. Returns a result for each that has one, or
    /// one error for all.
    pub(super) async fn remove(
        &mut self,
        removals: Vec<Option<EvidenceKind>>,
    ) -> Vec<Result<(), DeadLetterError>> {
        for (entry, removal) in std::mem::take(&mut self.current).into_iter().zip(&removals) {
            match removal {
                Some(_) => self.current.push(entry),
                None => self.skip(entry),
            }
        }
        if let Err(error) = self.move_before(self.current.last().map_or(0, |entry| entry.rank)).await {
            return vec![Err(error)];
        }
        let mut acks = Vec::new();
        for (Entry { delivery, arrival, .. }, removal) in
            self.current.drain(..).zip(removals.into_iter().flatten())
        {
            let evidence = Evidence::new(&delivery, removal);
            if let Some(skipped) = &mut self.skipped {
                skipped.last_removed = skipped.last_removed.max(arrival);
            }
            self.reader.settled();
            acks.push(settle(delivery, evidence));
        }
        join_all(acks)
            .await
            .into_iter()
            .map(|acked| acked.map(drop).map_err(DeadLetterError::NotSettled))
            .collect()
    }
}

impl Taken<'_> {
    /// Returns the known reason not to replay this dead letter, if any. Changes nothing.
    ///
    /// # Errors
    /// [`DeadLetterError::Store`] if the inbox query fails.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn objection(&mut self) -> Result<Option<Objection>, DeadLetterError> {
        if self.was_replayed() {
            return Ok(Some(Objection::Again));
        }
        let DeadLetters { inbox: Some(inbox), retention, .. } = &self.taking.dead_letters else {
            return Ok(None);
        };
        Ok(inbox.objections(&[&self.letter], *retention).await?.pop().flatten())
    }

    /// Replays the message, unless there is an [`Objection`].
    ///
    /// Resets its attempts and publishes it only to the consumer that dead-lettered it. The dead letter is removed once
    /// the broker has confirmed the publish.
    ///
    /// # Errors
    /// [`DeadLetterError::Store`], [`DeadLetterError::NotSent`], [`DeadLetterError::NotMoved`] or [`DeadLetterError::NotSettled`].
    /// The dead letter remains queued, and the consumer may still receive the message.
    ///
    /// # Cancel safety
    /// Cancelling has the same effect as an error. Skipped dead letters are held until the [`Taking`] is closed.
    pub async fn replay(mut self) -> Result<Replayed, DeadLetterError> {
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
    pub async fn replay_anyway(self) -> Result<Replayed, DeadLetterError> {
        if self.was_replayed() { Ok(Replayed::Kept(Objection::Again)) } else { self.send().await }
    }

    /// Deletes the dead letter without replaying its message. With an inbox, also deletes its attempts and lease.
    ///
    /// # Errors
    /// [`DeadLetterError::Store`], [`DeadLetterError::NotMoved`] or [`DeadLetterError::NotSettled`]. The dead letter remains queued.
    ///
    /// # Cancel safety
    /// If cancelled, the dead letter may or may not have been deleted.
    pub async fn discard(self) -> Result<(), DeadLetterError> {
        self.taking.prepare(&[], &[&self.letter]).await?;
        self.taking.remove_all(EvidenceKind::Discarded).await
    }

    fn was_replayed(&self) -> bool {
        self.taking.replayed.contains(&fingerprint(&self.letter, &self.message))
    }

    async fn send(self) -> Result<Replayed, DeadLetterError> {
        let Self { taking, letter: dead_letter, message } = self;
        taking.prepare(&[&dead_letter], &[]).await?;
        taking.replayed.insert(fingerprint(&dead_letter, &message));
        let sent = taking.publisher.publish(taking.dead_letters.replay_message(&message)?).await;
        let receipt = sent.map_err(DeadLetterError::NotSent)?;
        taking.remove_all(EvidenceKind::Published(receipt.clone())).await?;
        Ok(Replayed::Sent(receipt))
    }
}

impl DeadLetters {
    /// Starts a scan in which each dead letter can be replayed or discarded.
    ///
    /// # Errors
    /// [`DeadLetterError::Broker`] if the dead letters cannot be opened, or [`DeadLetterError::Store`] if the inbox check
    /// fails.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn take(&self, filter: &DeadLetterFilter) -> Result<Taking, DeadLetterError> {
        if let Some(inbox) = &self.inbox {
            inbox.store.check().await?;
        }
        let publisher = self.broker.publisher().await?;
        let dead_letters = self.clone();
        let reader = self.open(filter, usize::MAX).await?;
        let skipped = (reader.capabilities().settlement == Settlement::UpTo)
            .then(|| Skipped::new(self.broker.dead_letter(&self.subscription)));
        Ok(Taking { dead_letters, publisher, reader, current: Vec::new(), skipped, replayed: HashSet::new() })
    }

    /// Builds the message to replay, without the dead-letter headers.
    pub(super) fn replay_message(&self, dead_letter: &Message) -> Result<Outgoing, DeadLetterError> {
        let mut message = dead_letter.clone();
        remove_diagnostics(&mut message.headers);
        if let Some(key) = ordering_key::recorded(&dead_letter.headers) {
            ordering_key::record(&mut message.headers, &key);
        }
        if let Some(first) = aftercommit_core::driver::origin::recorded(&dead_letter.headers) {
            aftercommit_core::driver::origin::carry(&first, &mut message.headers);
        }
        let outgoing = self.broker.again(&self.subscription, message, Duration::ZERO);
        outgoing.ok_or_else(|| {
            let reason = format!("{} cannot publish to this consumer alone", self.broker.product());
            let destination = self.broker.dead_letter(&self.subscription);
            DeadLetterError::NotSent(PublishError::Refused { destination, reason, later: false })
        })
    }
}

/// Identifies a message within one scan. After a hash collision, the second message only waits for a later scan.
pub(super) fn fingerprint(dead_letter: &DeadLetter, message: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    match &dead_letter.message_id {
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

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{ordering_key, remove_diagnostics};
use aftercommit_core::{Message, Outgoing, PublishError, Publisher, Settlement};
use futures_util::future::join_all;

use super::reader::{End, Entry, Reader};
use super::skipped::Skipped;
use super::{BATCH_BYTES, DeadLetter, DeadLetterError, DeadLetterFilter, DeadLetters, MAX_BATCH, Seen};
use crate::evidence::{Evidence, EvidenceKind, settle};

/// A scan that removes dead letters, in a [bulk run](Self::run) or a [transfer](Self::transfer). Skipped dead letters remain queued.
pub struct Taking {
    pub(super) dead_letters: DeadLetters,
    pub(super) publisher: Box<dyn Publisher>,
    reader: Reader,
    /// The deliveries behind the latest batch.
    current: Vec<Entry>,
    /// Only on brokers that store an offset.
    skipped: Option<Skipped>,
}

impl Taking {
    /// Passes all remaining matches to `store` in batches, in order, and returns their number. A batch is removed from the
    /// broker once `store` returns `Ok`, which must mean that it is committed elsewhere.
    ///
    /// # Errors
    /// The error of `store`, those of [`Browsing::next`](super::Browsing::next), [`DeadLetterError::NotMoved`] or
    /// [`DeadLetterError::NotSettled`]. The last batch may be both stored and queued, so storing must be idempotent.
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
            for acked in self.remove(vec![Some(EvidenceKind::Stored); count]).await {
                acked?;
            }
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
        let acks = join_all(acks).await;
        if let Some(skipped) = &mut self.skipped {
            skipped.is_stuck |= acks.iter().any(Result::is_err);
        }
        acks.into_iter().map(|acked| acked.map(drop).map_err(DeadLetterError::NotSettled)).collect()
    }
}

impl DeadLetters {
    /// Starts a scan that can remove dead letters.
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
        Ok(Taking { dead_letters, publisher, reader, current: Vec::new(), skipped })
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

impl std::fmt::Debug for Taking {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Taking").field("end", &self.end()).finish_non_exhaustive()
    }
}

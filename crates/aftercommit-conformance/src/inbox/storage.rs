//! What depends on where the consumer under test keeps its retries and dead letters.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{BoxError, Message, Subscription};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::dead_letters::{
    Bulk, DeadLetter, DeadLetterFilter, DeadLetters, Query, StoredFailures,
};
use tokio::time::Instant;

use super::context::{TestContext, TestResult, ensure};
use super::probe::{Clock, name_of};
use crate::faults::Seam;
use crate::support::ack;

impl<S: InboxStore> TestContext<S> {
    pub(crate) const fn stores_failures(&self) -> bool {
        !self.subscription.has_failures_at_broker()
    }

    /// Another subscription with the same storage.
    pub(crate) fn subscription_of(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        let mut subscription = self.sandbox.at_broker(consumer, topic)?;
        subscription.failures = self.subscription.failures;
        Ok(subscription)
    }

    /// The clock that times retries. A broker's may be simulated, but a database's follows tokio's.
    pub(crate) fn retry_clock(&self) -> Clock {
        let (sandbox, start, is_real) = (Arc::clone(&self.sandbox), Instant::now(), self.stores_failures());
        Box::new(move || if is_real { start.elapsed() } else { sandbox.now() })
    }

    /// A delay that is distinguishable from none on that clock.
    pub(crate) fn delay(&self) -> Duration {
        if self.stores_failures() { Duration::from_secs(4) } else { self.sandbox.delay() }
    }

    /// The call that stores a dead letter.
    pub(crate) const fn dead_letter_seam(&self) -> Seam {
        if self.stores_failures() { Seam::StoreFailure } else { Seam::Publish }
    }

    /// How many dead letters result from making that call twice.
    pub(crate) const fn copies_if_repeated(&self) -> usize {
        if self.stores_failures() { 1 } else { 2 }
    }

    /// Waits until the source is empty and `count` messages wait in the failure table.
    pub(crate) async fn until_stored(&self, count: u64) -> TestResult {
        let is_stored = || async {
            Ok(self.sandbox.depth(&self.subscription).await?.total() == 0
                && self.database.waiting().await? == count)
        };
        self.poll(&format!("{count} stored messages and an empty source"), is_stored).await
    }

    /// Replays `count` dead letters, and returns their ids.
    pub(crate) async fn replay(
        &self,
        subscription: &Subscription,
        count: usize,
    ) -> Result<Vec<String>, BoxError> {
        let mut ids = Vec::new();
        if subscription.has_failures_at_broker() {
            let dead_letters = DeadLetters::new(Arc::clone(&self.broker), subscription.clone())
                .idle_timeout(self.sandbox.patience());
            let filter = DeadLetterFilter::new().limit(count);
            let record = |dead_letter: &DeadLetter, _, _: &_| {
                ids.extend(dead_letter.message_id.as_ref().map(ToString::to_string));
            };
            let summary = dead_letters.run(&filter, &Bulk::replay().force_overtaken(true), record).await?;
            ensure!(summary.replayed == count as u64, "expected {count} replays, got {summary:?}");
        } else {
            let id = |dead_letter: &Message| {
                dead_letter.headers.get(header::MESSAGE_ID)?.as_str().map(str::to_owned)
            };
            ids.extend(self.dead_letters_of(subscription, count).await?.iter().filter_map(id));
            let all = Query::new(DeadLetterFilter::new()).consumer(subscription.consumer.as_str());
            StoredFailures::new(&self.database.store().await?)?
                .run(
                    &all,
                    &Bulk::replay().force_overtaken(!subscription.retry.dead_letters_block()),
                    |_, _, _| {},
                )
                .await?;
        }
        Ok(ids)
    }

    /// Returns the default consumer's dead letters and checks that there are exactly `count`.
    pub(crate) async fn dead_letters(&self, count: usize) -> Result<Vec<Message>, BoxError> {
        self.dead_letters_of(&self.subscription, count).await
    }

    pub(crate) async fn dead_letters_of(
        &self,
        subscription: &Subscription,
        count: usize,
    ) -> Result<Vec<Message>, BoxError> {
        if !subscription.has_failures_at_broker() {
            let dead_letters = self.database.dead_letters().await?;
            let names = Vec::from_iter(dead_letters.iter().map(name_of));
            ensure!(dead_letters.len() == count, "expected {count} dead letters, got {names:?}");
            return Ok(dead_letters);
        }
        let mut source = self.broker.dead_letters(subscription).await?;
        let mut dead_letters = Vec::new();
        while dead_letters.len() < count {
            let what = format!("dead letter {} of {count}", dead_letters.len() + 1);
            for delivery in self.within(&what, source.recv(count)).await?? {
                dead_letters.push((*delivery.message).clone());
                ack(delivery).await?;
            }
        }
        let more = tokio::time::timeout(self.sandbox.quiet(), source.recv(10)).await;
        if let Ok(Ok(more)) = more {
            let names: Vec<_> = more.into_iter().map(|delivery| name_of(&delivery.message)).collect();
            return Err(format!("more than {count} dead letters: {names:?}").into());
        }
        source.close().await?;
        Ok(dead_letters)
    }

    /// Checks a message's attempts header.
    pub(crate) fn expect_attempts(&self, message: &Message, attempts: i64) -> TestResult {
        let found = message.headers.get(header::ATTEMPTS);
        ensure!(
            self.has_attempts(message, attempts),
            "{}: {found:?} attempts, not {attempts}",
            name_of(message)
        );
        Ok(())
    }

    /// Whether the attempts header equals `attempts`, in the storage's representation of numbers.
    pub(crate) fn has_attempts(&self, dead_letter: &Message, attempts: i64) -> bool {
        let mut sent = Message::default();
        sent.headers.set(header::ATTEMPTS, attempts);
        let expected = if self.stores_failures() { sent } else { self.sandbox.expected(&sent) };
        expected.headers.get(header::ATTEMPTS) == dead_letter.headers.get(header::ATTEMPTS)
    }
}

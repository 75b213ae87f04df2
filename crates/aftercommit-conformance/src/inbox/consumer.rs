//! A consumer before and after it is started.

use std::time::Duration;

use aftercommit_core::RetryPolicy;
use aftercommit_inbox::{Consumer, Health, InboxStore, Outcome, Running};

use super::context::{TestResult, ensure};
use super::recorder::TestRecorder;
use crate::broker::Stage;
use crate::faults::{FaultyStore, Outage, Script, Starts};

/// A running consumer and what can be seen of it.
pub(crate) struct TestConsumer {
    pub(crate) running: Running,
    pub(crate) health: Health,
    pub(crate) metrics: TestRecorder,
    pub(crate) outage: Outage,
    pub(crate) starts: Starts,
}

impl TestConsumer {
    /// Fails unless the consumer counted exactly so many of an outcome.
    pub(crate) fn counted(&self, outcome: Outcome, count: u64) -> TestResult {
        let found = self.metrics.outcome(outcome);
        ensure!(found == count, "{found} messages were {outcome}, and it should be {count}");
        Ok(())
    }

    /// Fails unless the consumer counted an outcome at least once for what was open and at most once more
    /// for each of `settled`, which come again only where a position is all that is remembered.
    pub(crate) fn counted_again(
        &self,
        stage: &dyn Stage,
        outcome: Outcome,
        open: u64,
        settled: u64,
    ) -> TestResult {
        let (found, right) = (self.metrics.outcome(outcome), stage.left(open, settled));
        ensure!(right.contains(&found), "{found} messages were {outcome}, and it should be {right:?}");
        Ok(())
    }
}

/// A consumer before it is started, the switch of its database, and the starts that it counts there.
pub(crate) struct ConsumerSetup<S: InboxStore> {
    pub(crate) consumer: Consumer<FaultyStore<S>>,
    pub(crate) outage: Outage,
    pub(crate) starts: Starts,
}

impl<S: InboxStore> ConsumerSetup<S> {
    /// A consumer with short times, over a database with the faults of a script. Only for its end it has time:
    /// a busy broker may take long to say goodbye.
    pub(crate) fn new(
        store: S,
        script: &Script,
        consumer: impl FnOnce(FaultyStore<S>) -> Consumer<FaultyStore<S>>,
    ) -> Self {
        let store = FaultyStore::new(store, script.clone());
        let (outage, starts) = (store.outage(), store.starts());
        let consumer =
            consumer(store).check_every(Duration::from_millis(200)).shutdown_within(Duration::from_secs(45));
        Self { consumer, outage, starts }
    }

    /// Waits for this many messages and handles them as one batch.
    pub(crate) fn in_one_batch(self, messages: usize) -> Self {
        self.set(|consumer| consumer.lanes(1).max_batch(messages).max_wait(Duration::from_secs(30)))
    }

    pub(crate) fn set(
        self,
        change: impl FnOnce(Consumer<FaultyStore<S>>) -> Consumer<FaultyStore<S>>,
    ) -> Self {
        Self { consumer: change(self.consumer), ..self }
    }
}

/// The delays of trials: three attempts, in tenths of a second.
const DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(400)];

#[expect(clippy::expect_used, reason = "no delay is zero")]
pub(crate) fn short_retries() -> RetryPolicy {
    RetryPolicy::new(DELAYS).expect("no delay is zero")
}

//! The consumer under test, before and after it starts.

use std::time::Duration;

use aftercommit_core::RetryPolicy;
use aftercommit_inbox::{Consumer, Health, InboxStore, Outcome, Running};

use super::recorder::TestRecorder;
use crate::broker::BrokerSandbox;
use crate::driver::bare;
use crate::faults::{FaultyStore, Outage, Script, Starts};
use crate::support::{TestResult, ensure};

/// A running consumer with its health, metrics and store controls.
pub(crate) struct TestConsumer {
    pub(crate) running: Running,
    pub(crate) health: Health,
    pub(crate) metrics: TestRecorder,
    pub(crate) outage: Outage,
    pub(crate) starts: Starts,
}

impl TestConsumer {
    /// Checks that the consumer counted `outcome` exactly `count` times.
    pub(crate) fn expect_count(&self, outcome: Outcome, count: u64) -> TestResult {
        let found = self.metrics.outcome(outcome);
        ensure!(found == count, "expected {count} {outcome} messages, got {found}");
        Ok(())
    }

    /// Checks the count of `outcome` against [`BrokerSandbox::left`]: a broker that stores only an offset may also redeliver
    /// the `settled` messages.
    pub(crate) fn expect_count_with_redeliveries(
        &self,
        sandbox: &dyn BrokerSandbox,
        outcome: Outcome,
        unsettled: u64,
        settled: u64,
    ) -> TestResult {
        let (found, expected) = (self.metrics.outcome(outcome), sandbox.left(unsettled, settled));
        ensure!(expected.contains(&found), "expected {expected:?} {outcome} messages, got {found}");
        Ok(())
    }
}

/// A consumer that has not started, with the controls of its [`FaultyStore`].
pub(crate) struct ConsumerSetup<S: InboxStore> {
    pub(crate) consumer: Consumer<FaultyStore<S>>,
    pub(crate) outage: Outage,
    pub(crate) starts: Starts,
}

impl<S: InboxStore> ConsumerSetup<S> {
    /// Uses a short check interval but a long shutdown timeout, because a busy broker can be slow to close.
    pub(crate) fn new(
        store: S,
        script: &Script,
        consumer: impl FnOnce(FaultyStore<S>) -> Consumer<FaultyStore<S>>,
    ) -> Self {
        let store = FaultyStore::new(store, script.clone());
        let (outage, starts) = (store.outage(), store.starts());
        let consumer = bare(consumer(store))
            .check_every(Duration::from_millis(200))
            .shutdown_timeout(Duration::from_secs(45));
        Self { consumer, outage, starts }
    }

    /// Makes the consumer wait for `messages` and handle them as one batch.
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

/// The default retry delays of the tests, for three attempts in total.
const DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(400)];

#[expect(clippy::expect_used, reason = "no delay is zero")]
pub(crate) fn short_retries() -> RetryPolicy {
    RetryPolicy::new(DELAYS).expect("no delay is zero")
}

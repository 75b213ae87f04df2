//! Moving a failed message to a retry tier or the dead letters publishes a copy or commits a row, then settles the original.
//! A crash, an error or a lost response around either step causes a duplicate at worst.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::driver::faults::{Fault, Script, Seam, Side};
use aftercommit_conformance::driver::inbox::InboxFixture;
use aftercommit_conformance::trial::Trial;
use aftercommit_core::{ConfigError, FailureStorage, RetryPolicy};
use aftercommit_end_to_end::crash_harness::{BAD, FLAKY, POISON};
use aftercommit_end_to_end::inbox_fixtures::PostgresInboxFixture;
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_rabbitmq::QueueType;
use futures_util::future::BoxFuture;
use test_support::suites::{AnyInboxFixture, AnyStore};
use test_support::{memory, rabbitmq, sqlqueue};

use super::fixture::Fixture;
use super::{rows, run_and_restart, trial};
use crate::support::TestResult;

/// An error after a call is the same as a lost response.
pub(super) const FAULTS: [(Side, Fault); 4] = [
    (Side::Before, Fault::Crash),
    (Side::After, Fault::Crash),
    (Side::Before, Fault::Fail),
    (Side::After, Fault::LoseAnswer),
];

/// The move of a message to a retry tier or the dead letters.
#[derive(Clone, Copy)]
struct Move {
    to: &'static str,
    id: &'static str,
    steps: &'static [Seam],
    /// How often the message took the same steps in earlier moves.
    before: usize,
}

const COPY: &[Seam] = &[Seam::Publish, Seam::Ack];
const WITH_TIERS: [Move; 2] = [
    Move { to: "retry_tier", id: FLAKY, steps: COPY, before: 0 },
    Move { to: "dead_letters", id: BAD, steps: COPY, before: 2 },
];
/// For brokers that delay messages in the source itself.
const WITHOUT: [Move; 2] = [
    Move { to: "retry_tier", id: FLAKY, steps: &[Seam::GiveBack], before: 0 },
    Move { to: "dead_letters", id: BAD, steps: COPY, before: 0 },
];

const STORE: &[Seam] = &[Seam::StoreFailure, Seam::Ack];
const IN_DATABASE: [Move; 4] = [
    Move { to: "retry_row", id: FLAKY, steps: STORE, before: 0 },
    Move { to: "dead_row", id: POISON, steps: STORE, before: 0 },
    Move { to: "dead_row_from_retry_row", id: BAD, steps: &[Seam::StoreFailure], before: 2 },
    Move { to: "handler_from_retry_row", id: FLAKY, steps: &[Seam::Handle], before: 1 },
];

/// Two retry tiers precede the dead letters.
pub(super) fn tiers() -> Result<RetryPolicy, ConfigError> {
    Ok(RetryPolicy::new([Duration::from_secs(1); 2])?.with_max_local_delay(Duration::ZERO))
}

/// The moves on every broker, with PostgreSQL.
pub(crate) fn trials(servers: [Arc<dyn BrokerFixture>; 3]) -> Vec<Trial> {
    let rabbitmq = Arc::new(rabbitmq::Fixture { queue_type: QueueType::Quorum });
    let products: [(Arc<dyn BrokerFixture>, _); 3] =
        [(memory(), WITH_TIERS), (Arc::new(sqlqueue::Fixture), WITHOUT), (rabbitmq, WITH_TIERS)];
    let products = products.into_iter().chain(servers.map(|server| (server, WITH_TIERS)));
    let inbox_fixture = AnyInboxFixture::new(PostgresInboxFixture::Sqlx, AnyStore::full);
    products.flat_map(|(broker, moves)| on(broker.product(), &broker, &inbox_fixture, moves)).collect()
}

/// The moves on the in-memory broker, with another database.
pub(crate) fn in_memory(inbox_fixture: &Arc<AnyInboxFixture>) -> Vec<Trial> {
    on(&format!("memory_{}", inbox_fixture.product()), &memory(), inbox_fixture, WITH_TIERS)
}

pub(crate) fn without_tiers(
    broker: &Arc<dyn BrokerFixture>,
    inbox_fixture: &Arc<AnyInboxFixture>,
) -> Vec<Trial> {
    on(broker.product(), broker, inbox_fixture, WITHOUT)
}

fn memory() -> Arc<dyn BrokerFixture> {
    Arc::new(memory::Fixture { timeout: TIMEOUT, ..memory::Fixture::default() })
}

fn on(
    name: &str,
    broker: &Arc<dyn BrokerFixture>,
    inbox_fixture: &Arc<AnyInboxFixture>,
    moves: [Move; 2],
) -> Vec<Trial> {
    let mut trials = rows::trials(name, broker, inbox_fixture);
    let at_broker = moves.into_iter().map(|transfer| (FailureStorage::Broker, transfer));
    let moves = at_broker.chain(IN_DATABASE.map(|transfer| (FailureStorage::Database, transfer)));
    let steps = moves
        .flat_map(|(failures, transfer)| transfer.steps.iter().map(move |step| (failures, transfer, *step)));
    for ((failures, transfer, step), (side, fault)) in
        steps.flat_map(|step| FAULTS.map(|fault| (step, fault)))
    {
        let name = format!("{name}::to_{}::{fault:?}_{side:?}_{step:?}", transfer.to);
        let run = move |fixture: Arc<Fixture>| -> BoxFuture<'static, TestResult> {
            Box::pin(async move { transfer.inject(&fixture, (step, side), fault).await })
        };
        trials.push(trial(name.to_lowercase(), broker, inbox_fixture, failures, tiers, run));
    }
    trials
}

impl Move {
    /// Runs with the fault, then without. Also fails if the fault did not hit this move.
    async fn inject(self, fixture: &Fixture, target: (Seam, Side), fault: Fault) -> TestResult {
        let earlier: Vec<_> = self.steps.iter().copied().take_while(|step| *step != target.0).collect();
        let script = Script::record().at_step(self.id, (&earlier, target.0, target.1), self.before, fault);
        // Batch size 1, because a failure in a larger batch reruns the other messages.
        run_and_restart(fixture, &script, target, fault, 1).await?;
        let path = script.trace_of(self.id);
        let was_at = |target| {
            let times = path.iter().filter(|point| (point.seam, point.side) == target).count();
            times > self.before
        };
        if script.has_fired() && was_at(target) && earlier.iter().all(|step| was_at((*step, Side::After))) {
            return Ok(());
        }
        Err(format!("no fault hit {} while moving to {}: {path:?}", self.id, self.to).into())
    }
}

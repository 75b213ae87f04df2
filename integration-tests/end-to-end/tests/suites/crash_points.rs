//! Injects a crash, an error and a lost response before and after every seam, on real brokers and databases. A second
//! consumer must finish the work, with one effect per id and no loss.
//!
//! A crash cuts the network and drops the runtime at once, so nothing that the client's threads send reaches the
//! broker. Once the network is restored, those threads act as a zombie beside the second consumer.

mod fixture;
mod moves;
mod rows;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::driver::faults::{Fault, Script, Seam, Side};
use aftercommit_conformance::driver::inbox::InboxFixture;
use aftercommit_conformance::trial::Trial;
use aftercommit_core::{ConfigError, FailureStorage, RetryPolicy};
use aftercommit_end_to_end::crash_harness::RunEnd;
use aftercommit_end_to_end::inbox_fixtures::{FLAVORS, MySqlInboxFixture, PostgresInboxFixture};
use futures_util::future::BoxFuture;
use test_support::suites::{AnyInboxFixture, AnyStore};
use test_support::{kafka, pgqueue, pulsar, rocketmq};

use crate::support::{DEADLINE, TestResult};
use fixture::Fixture;

/// Calls to the database and to the handler.
const INNER: [Seam; 5] = [Seam::Begin, Seam::Claim, Seam::Handle, Seam::LastStatement, Seam::Commit];
/// Calls to the broker.
const OUTER: [Seam; 3] = [Seam::Recv, Seam::Ack, Seam::Close];
/// The calls that follow a failure, with each storage.
const ON_FAILURE: [(FailureStorage, &[Seam]); 2] = [
    (FailureStorage::Broker, &[Seam::GiveBack, Seam::Publish]),
    (FailureStorage::Database, &[Seam::StoreFailure, Seam::RemoveRows]),
];

/// Pairs of fault and batch size. The in-memory `crashes` scenario covers all combinations at every point.
const KINDS: [(Fault, usize); 4] =
    [(Fault::Crash, 1), (Fault::Crash, 20), (Fault::Fail, 20), (Fault::LoseAnswer, 1)];

/// Short, because every crash waits for it to expire. A slow member just rejoins, which is harmless here.
const SESSION: Duration = Duration::from_secs(1);

pub(crate) fn trials() -> Vec<Trial> {
    let kafka: Arc<dyn BrokerFixture> = Arc::new(kafka::Fixture { session: SESSION });
    let pulsar: Arc<dyn BrokerFixture> = Arc::new(pulsar::Fixture::default());
    let servers = [kafka, pulsar, Arc::new(rocketmq::Fixture::default())];
    let mut all: Vec<_> = servers
        .iter()
        .flat_map(|it| at_every_seam(it, &AnyInboxFixture::new(PostgresInboxFixture::Sqlx, AnyStore::full)))
        .collect();
    // The handler's driver and the database are independent of the broker, so one suffices.
    all.extend(at_every_seam(
        &servers[0],
        &AnyInboxFixture::new(PostgresInboxFixture::SeaOrm, AnyStore::full),
    ));
    for (flavor, is_plain) in FLAVORS.into_iter().flat_map(|flavor| [(flavor, false), (flavor, true)]) {
        let inbox_fixture = AnyInboxFixture::new(MySqlInboxFixture { flavor, is_plain }, AnyStore::full);
        all.extend(at_every_seam(&servers[0], &inbox_fixture));
        all.extend(moves::in_memory(&inbox_fixture));
    }
    all.extend(moves::trials(servers));
    let pgqueue: Arc<dyn BrokerFixture> = Arc::new(pgqueue::Fixture);
    let inbox_fixture = AnyInboxFixture::new(PostgresInboxFixture::Sqlx, AnyStore::full);
    let on_pgqueue = at_every_seam(&pgqueue, &inbox_fixture)
        .into_iter()
        .chain(moves::without_tiers(&pgqueue, &inbox_fixture));
    // It keeps no failures itself.
    all.extend(on_pgqueue.filter(|trial| trial.name().starts_with("stored::")));
    all
}

fn at_every_seam(broker: &Arc<dyn BrokerFixture>, inbox_fixture: &Arc<AnyInboxFixture>) -> Vec<Trial> {
    let mut trials = Vec::new();
    for ((failures, on_failure), (fault, batch)) in
        ON_FAILURE.into_iter().flat_map(|storage| KINDS.map(|kind| (storage, kind)))
    {
        // Database errors do not involve the broker, but a crash anywhere does.
        let inner = INNER.into_iter().filter(|_| fault == Fault::Crash);
        let seams = inner.chain(OUTER).chain(on_failure.iter().copied());
        for (seam, side) in seams.flat_map(|seam| [(seam, Side::Before), (seam, Side::After)]) {
            let product = format!("{}_{}", broker.product(), inbox_fixture.product());
            let name = format!("{product}::{fault:?}_{side:?}_{seam:?}_in_batches_of_{batch}").to_lowercase();
            let run = move |fixture: Arc<Fixture>| -> BoxFuture<'static, TestResult> {
                let script = Script::record().at(seam, side, 0, fault);
                Box::pin(async move { run_and_restart(&fixture, &script, (seam, side), fault, batch).await })
            };
            trials.push(trial(name, broker, inbox_fixture, failures, local_delays, run));
        }
    }
    trials
}

/// Delays short enough to be held in the client.
fn local_delays() -> Result<RetryPolicy, ConfigError> {
    RetryPolicy::new([Duration::from_millis(100); 3])
}

/// A test with its own [`Fixture`].
fn trial(
    name: String,
    broker: &Arc<dyn BrokerFixture>,
    inbox_fixture: &Arc<AnyInboxFixture>,
    failures: FailureStorage,
    retry: fn() -> Result<RetryPolicy, ConfigError>,
    run: impl Fn(Arc<Fixture>) -> BoxFuture<'static, TestResult> + Copy + Send + Sync + 'static,
) -> Trial {
    let (broker, inbox_fixture) = (Arc::clone(broker), Arc::clone(inbox_fixture));
    let body = move || -> BoxFuture<'static, TestResult> {
        let (broker, inbox_fixture) = (Arc::clone(&broker), Arc::clone(&inbox_fixture));
        Box::pin(async move {
            let fixture = Arc::new(Fixture::new(&*broker, &inbox_fixture, failures, retry()?).await?);
            let result = run(Arc::clone(&fixture)).await;
            fixture.sandbox.tear_down().await?;
            result
        })
    };
    let trial = Trial::new(name, DEADLINE, Arc::new(body));
    if failures == FailureStorage::Database { trial.under("stored") } else { trial }
}

/// Runs with the fault, then without.
async fn run_and_restart(
    fixture: &Fixture,
    script: &Script,
    target: (Seam, Side),
    fault: Fault,
    batch: usize,
) -> TestResult {
    let end = fixture.run(script, batch).await?;
    if fault == Fault::Crash && end != RunEnd::Crashed {
        return Err(format!("expected a crash, got {end:?}").into());
    }
    if !script.trace().iter().any(|point| (point.seam, point.side) == target) {
        return Err("the run never reached this point".into());
    }
    let second = fixture.run(&Script::record(), batch).await?;
    if second != RunEnd::Drained {
        return Err(format!("after {end:?} the restart ended with {second:?}").into());
    }
    fixture.harness.check().await
}

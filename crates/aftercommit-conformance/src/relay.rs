//! The tests that the relay must pass on every combination of broker and database.
//!
//! Provide a [`BrokerFixture`] and an [`OutboxFixture`]. The tests start real relays, inject failures and compare the
//! outbox table with the messages at the broker.

mod context;
mod trials;

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_outbox::OutboxStore;
use futures_util::future::BoxFuture;
use tokio::runtime::Runtime;

use crate::broker::BrokerFixture;
use crate::outbox::OutboxFixture;
use crate::trial::{self, Absent, Trial};

/// Returns every test of the suite, bound to a broker and a database.
pub fn trials<S: OutboxStore>(
    broker: &Arc<dyn BrokerFixture>,
    outbox: &Arc<dyn OutboxFixture<S>>,
) -> Vec<Trial> {
    let absent = broker.absent();
    let bound = trials::all::<S>().into_iter().map(|case| {
        let lacks = absent.iter().find(|(ability, _)| case.needs.contains(ability));
        let one_writer = outbox.one_writer().filter(|_| case.parallel);
        let trial = bind(&case, Arc::clone(broker), Arc::clone(outbox));
        match (lacks, one_writer) {
            (Some((ability, reason)), _) => {
                trial.without(Absent { what: format!("{ability:?}"), reason: (*reason).to_owned() })
            }
            (None, Some(reason)) => {
                trial.without(Absent { what: "parallel transactions".into(), reason: reason.to_owned() })
            }
            (None, None) => trial,
        }
    });
    bound.collect()
}

/// Runs the suite as a test binary, each test on its own runtime. The runtime must use real time, as the database does.
pub fn main<S: OutboxStore>(
    broker: &Arc<dyn BrokerFixture>,
    outbox: &Arc<dyn OutboxFixture<S>>,
    runtime: fn() -> std::io::Result<Runtime>,
) -> ExitCode {
    trial::main(trials(broker, outbox), runtime)
}

fn bind<S: OutboxStore>(
    case: &trials::Case<S>,
    broker: Arc<dyn BrokerFixture>,
    outbox: Arc<dyn OutboxFixture<S>>,
) -> Trial {
    let (name, needs, run) = (case.name, case.needs, case.run);
    let deadline = broker.deadline();
    let body = move || -> BoxFuture<'static, _> {
        let (broker, outbox) = (Arc::clone(&broker), Arc::clone(&outbox));
        Box::pin(async move {
            let stage = broker.stage(name, needs).await?;
            let database = outbox.stage(name).await?;
            let ctx = context::TestContext::open(Arc::clone(&stage), Arc::clone(&database)).await?;
            run(ctx).await?;
            // Skipped after a failure: relays may still be running, and the resources remain for inspection.
            stage.strike().await?;
            database.strike().await
        })
    };
    Trial::new(name, deadline, Arc::new(body))
}

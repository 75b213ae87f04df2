//! The tests that an [`OutboxStore`] implementation must pass.
//!
//! Implement [`OutboxFixture`] and [`OutboxStage`], then call [`main`]. Each test checks one requirement of
//! [`OutboxStore`].

mod broken;
mod context;
mod stage;
mod trials;

pub use broken::{Broken, BrokenFixture, BrokenOutbox};
pub use stage::{OutboxFixture, OutboxStage, Row, Writer};

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_outbox::OutboxStore;
use futures_util::future::BoxFuture;
use tokio::runtime::Runtime;

use crate::trial::{self, Absent, Trial};

/// The timeout for one whole test.
const DEADLINE: Duration = Duration::from_secs(300);

/// Returns every test of the suite, bound to `fixture`.
pub fn trials<S: OutboxStore>(fixture: &Arc<dyn OutboxFixture<S>>) -> Vec<Trial> {
    let one_writer = fixture.one_writer();
    let bound = trials::all::<S>().map(|case| {
        let trial = bind(&case, Arc::clone(fixture));
        match one_writer.filter(|_| case.parallel) {
            Some(reason) => {
                trial.without(Absent { what: "parallel transactions".into(), reason: reason.to_owned() })
            }
            None => trial,
        }
    });
    bound.collect()
}

/// Runs the suite as a test binary, each test on its own runtime.
pub fn main<S: OutboxStore>(
    fixture: &Arc<dyn OutboxFixture<S>>,
    runtime: fn() -> std::io::Result<Runtime>,
) -> ExitCode {
    trial::main(trials(fixture), runtime)
}

fn bind<S: OutboxStore>(case: &trials::Case<S>, fixture: Arc<dyn OutboxFixture<S>>) -> Trial {
    let (name, run) = (case.name, case.run);
    let body = move || -> BoxFuture<'static, _> {
        let fixture = Arc::clone(&fixture);
        Box::pin(async move {
            let stage = fixture.stage(name).await?;
            let result = match context::TestContext::open(Arc::clone(&stage)).await {
                Ok(ctx) => run(ctx).await,
                Err(error) => Err(error),
            };
            stage.strike().await?;
            result
        })
    };
    Trial::new(name, DEADLINE, Arc::new(body))
}

//! The tests that an [`OutboxStore`] implementation must pass.
//!
//! Implement [`OutboxFixture`] and [`OutboxSandbox`], then run [`trials()`]. Each test checks one requirement of
//! [`OutboxStore`].

mod broken;
mod context;
mod sandbox;
mod trials;

pub use broken::{Broken, BrokenFixture, BrokenOutbox};
pub use sandbox::{OutboxFixture, OutboxSandbox, Row, Writer};

use std::sync::Arc;
use std::time::Duration;

use aftercommit_outbox::OutboxStore;

use crate::trial::Trial;

/// The timeout for one whole test.
const DEADLINE: Duration = Duration::from_secs(300);

/// Returns every test of the suite, bound to `fixture`.
pub fn trials<S: OutboxStore>(fixture: &Arc<dyn OutboxFixture<S>>) -> Vec<Trial> {
    let absent = fixture.one_writer().map(|reason| (context::Ability::ParallelTransactions, reason));
    let bind = |case: context::Case<S>| {
        case.bind(fixture, DEADLINE, absent.as_slice(), |fixture, case| async move {
            let sandbox = fixture.sandbox(case.name).await?;
            let result = match context::TestContext::open(Arc::clone(&sandbox)).await {
                Ok(ctx) => (case.run)(ctx).await,
                Err(error) => Err(error),
            };
            sandbox.tear_down().await?;
            result
        })
    };
    trials::all().map(bind).collect()
}

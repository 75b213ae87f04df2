//! The tests that a [`Broker`](aftercommit_core::Broker) implementation must pass.
//!
//! Implement [`BrokerFixture`] and [`BrokerSandbox`], then call [`main`]. Each test checks one requirement of the traits in
//! `aftercommit-core`. A test that needs an [`Ability`] listed in [`BrokerFixture::absent`] is reported as absent with
//! the reason, never as passed.

mod context;
mod fixture;
mod sandbox;
mod text;
mod trials;

#[cfg(test)]
mod tests;

pub use fixture::{Ability, BrokerFixture};
pub use sandbox::{BrokerSandbox, Depth, Part};
pub use text::as_text;

use std::process::ExitCode;
use std::sync::Arc;

use tokio::runtime::Runtime;

use crate::trial::{self, Trial};

/// Returns every test of the suite, bound to `fixture`.
pub fn trials(fixture: &Arc<dyn BrokerFixture>) -> Vec<Trial> {
    let absent = fixture.absent();
    let bind = |case: context::Case| {
        let is_exclusive = case.needs.contains(&Ability::Restart);
        let trial = case.bind(fixture, fixture.deadline(), &absent, |fixture, case| async move {
            let sandbox = fixture.sandbox(case.name, case.needs).await?;
            let result = (case.run)(Arc::clone(&sandbox)).await;
            sandbox.tear_down().await?;
            result
        });
        if is_exclusive { trial.alone() } else { trial }
    };
    trials::all().map(bind).collect()
}

/// Runs the suite as a test binary, each test on its own runtime.
pub fn main(fixture: &Arc<dyn BrokerFixture>, runtime: fn() -> std::io::Result<Runtime>) -> ExitCode {
    trial::main(trials(fixture), runtime)
}

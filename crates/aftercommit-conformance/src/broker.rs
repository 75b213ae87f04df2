//! The tests that a [`Broker`](aftercommit_core::Broker) implementation must pass.
//!
//! Implement [`BrokerFixture`] and [`Stage`], then call [`main`]. Each test checks one requirement of the traits in
//! `aftercommit-core`. A test that needs an [`Ability`] listed in [`BrokerFixture::absent`] is reported as absent with
//! the reason, never as passed.

mod context;
mod fixture;
mod stage;
mod text;
mod trials;

#[cfg(test)]
mod tests;

pub use fixture::{Ability, BrokerFixture};
pub use stage::{Depth, Part, Stage};
pub use text::as_text;

use std::process::ExitCode;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::runtime::Runtime;

use crate::trial::{self, Absent, Trial};

/// Returns every test of the suite, bound to `fixture`.
pub fn trials(fixture: &Arc<dyn BrokerFixture>) -> Vec<Trial> {
    let absent = fixture.absent();
    let lacks = |case: &trials::Case| absent.iter().find(|(ability, _)| case.needs.contains(ability));
    trials::all()
        .map(|case| {
            let mut trial = bind(case, Arc::clone(fixture));
            if case.needs.contains(&Ability::Restart) {
                trial = trial.alone();
            }
            match lacks(case) {
                Some((ability, reason)) => {
                    trial.without(Absent { what: format!("{ability:?}"), reason: (*reason).to_owned() })
                }
                None => trial,
            }
        })
        .collect()
}

/// Runs the suite as a test binary, each test on its own runtime.
pub fn main(fixture: &Arc<dyn BrokerFixture>, runtime: fn() -> std::io::Result<Runtime>) -> ExitCode {
    trial::main(trials(fixture), runtime)
}

fn bind(case: &'static trials::Case, fixture: Arc<dyn BrokerFixture>) -> Trial {
    let deadline = fixture.deadline();
    let body = move || -> BoxFuture<'static, _> {
        let fixture = Arc::clone(&fixture);
        Box::pin(async move {
            let stage = fixture.stage(case.name, case.needs).await?;
            let result = (case.run)(Arc::clone(&stage)).await;
            stage.strike().await?;
            result
        })
    };
    Trial::new(case.name, deadline, Arc::new(body))
}

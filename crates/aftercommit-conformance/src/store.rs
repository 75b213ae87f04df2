//! The tests that an [`InboxStore`] implementation must pass.
//!
//! Implement [`StoreFixture`] and [`StoreSandbox`], then run [`trials()`]. Each test checks one requirement of
//! [`InboxStore`] or [`Session`](aftercommit_inbox::driver::Session). A test that needs an [`Ability`] listed in
//! [`StoreFixture::absent`] is reported as absent with the reason, never as passed.
//!
//! [`Broken`] tests the suite itself by introducing one defect at a time.

mod broken;
mod context;
mod fixture;
mod sandbox;
mod sequences;
mod trials;

pub use broken::{Broken, BrokenFixture, BrokenSession, BrokenStore, Defect};
pub use fixture::{Ability, StoreFixture};
pub use sandbox::{Act, Attempts, Lost, StoreSandbox};
pub use sequences::sequence_trials;

use std::sync::Arc;

use aftercommit_inbox::InboxStore;

use crate::trial::Trial;

/// Returns every test of the suite, bound to `fixture`.
pub fn trials<S: InboxStore>(fixture: &Arc<dyn StoreFixture<S>>) -> Vec<Trial> {
    let absent = fixture.absent();
    let bind = |case: context::Case<S>| {
        case.bind(fixture, fixture.deadline(), &absent, |fixture, case| async move {
            let sandbox = fixture.sandbox(case.name).await?;
            let result = (case.run)(Arc::clone(&sandbox)).await;
            sandbox.tear_down().await?;
            result
        })
    };
    trials::all().map(bind).collect()
}

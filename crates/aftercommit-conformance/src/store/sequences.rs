//! The tests that a [`SequenceStore`] must pass, run through the `sequenced` handler.

mod context;
mod order;
mod shuffled;

use std::sync::Arc;

use aftercommit_core::Broker;
use aftercommit_inbox::SequenceStore;

use super::fixture::StoreFixture;
use crate::trial::Trial;
use context::{Case, TestContext};

/// Returns the tests for a [`SequenceStore`], bound to `fixture`. `broker` must create a new broker that follows
/// tokio's clock.
pub fn sequence_trials<S: SequenceStore>(
    fixture: &Arc<dyn StoreFixture<S>>,
    broker: fn() -> Arc<dyn Broker>,
) -> Vec<Trial> {
    let bind = |case: Case<S>| {
        case.bind(fixture, fixture.deadline(), &[], move |fixture, case| async move {
            let sandbox = fixture.sandbox(case.name).await?;
            let result = match TestContext::open(Arc::clone(&sandbox), broker).await {
                Ok(ctx) => (case.run)(ctx).await,
                Err(error) => Err(error),
            };
            sandbox.tear_down().await?;
            result
        })
    };
    order::cases().into_iter().chain(shuffled::cases()).map(bind).collect()
}

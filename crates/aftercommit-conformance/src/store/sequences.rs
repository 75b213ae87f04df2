//! The tests that a [`SequenceStore`] must pass, run through the `sequenced` handler.

mod context;
mod order;
mod shuffled;

use std::sync::Arc;

use aftercommit_core::{BoxError, Broker};
use aftercommit_inbox::SequenceStore;
use futures_util::future::BoxFuture;

use super::fixture::StoreFixture;
use crate::trial::Trial;
use context::TestContext;

/// A test that is not yet bound to a fixture.
struct Case<S: SequenceStore> {
    name: &'static str,
    run: fn(TestContext<S>, Arc<dyn Broker>) -> BoxFuture<'static, Result<(), BoxError>>,
}

/// Lists a topic's tests.
macro_rules! cases {
    ($topic:literal: $($name:ident),+ $(,)?) => {
        pub(super) fn cases<S: aftercommit_inbox::SequenceStore>() -> Vec<super::Case<S>> {
            vec![$(super::Case {
                name: concat!($topic, "::", stringify!($name)),
                run: |ctx, broker| Box::pin($name(ctx, broker)),
            }),+]
        }
    };
}
use cases;

/// Returns the tests for a [`SequenceStore`], bound to `fixture`. `broker` must create a new broker that runs in real
/// time.
pub fn sequence_trials<S: SequenceStore>(
    fixture: &Arc<dyn StoreFixture<S>>,
    broker: fn() -> Arc<dyn Broker>,
) -> Vec<Trial> {
    let cases = order::cases().into_iter().chain(shuffled::cases());
    cases.map(|case| bind(&case, Arc::clone(fixture), broker)).collect()
}

fn bind<S: SequenceStore>(
    case: &Case<S>,
    fixture: Arc<dyn StoreFixture<S>>,
    broker: fn() -> Arc<dyn Broker>,
) -> Trial {
    let (name, run) = (case.name, case.run);
    let deadline = fixture.deadline();
    let body = move || -> BoxFuture<'static, _> {
        let fixture = Arc::clone(&fixture);
        Box::pin(async move {
            let stage = fixture.stage(name).await?;
            let result = match TestContext::open(Arc::clone(&stage)).await {
                Ok(ctx) => run(ctx, broker()).await,
                Err(error) => Err(error),
            };
            stage.strike().await?;
            result
        })
    };
    Trial::new(name, deadline, Arc::new(body))
}

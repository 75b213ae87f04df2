//! The tests that the relay must pass on every combination of broker and database.
//!
//! Provide a [`BrokerFixture`] and an [`OutboxFixture`]. The tests start real relays, inject failures and compare the
//! outbox table with the messages at the broker.

mod context;
mod trials;

use std::sync::Arc;

use aftercommit_outbox::OutboxStore;

use self::context::TestContext;
use crate::broker::BrokerFixture;
use crate::inbox::case::Case;
use crate::outbox::OutboxFixture;
use crate::trial::Trial;

/// Returns every test of the suite, bound to a broker and a database.
pub fn trials<S: OutboxStore>(
    broker: &Arc<dyn BrokerFixture>,
    outbox: &Arc<dyn OutboxFixture<S>>,
) -> Vec<Trial> {
    let bind = |case: Case<TestContext<S>>| {
        let (one_writer, outbox) = (outbox.one_writer(), Arc::clone(outbox));
        case.bind(broker, one_writer, move |broker, test| {
            let outbox = Arc::clone(&outbox);
            async move {
                let sandbox = broker.sandbox(test.name, test.needs).await?;
                let database = outbox.sandbox(test.name).await?;
                let ctx = TestContext::open(Arc::clone(&sandbox), Arc::clone(&database)).await?;
                (test.run)(ctx).await?;
                // Skipped after a failure: relays may still be running, and the resources remain for inspection.
                sandbox.tear_down().await?;
                database.tear_down().await
            }
        })
    };
    trials::all().into_iter().map(bind).collect()
}

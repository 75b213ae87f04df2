//! The other consumers whose bindings were deleted with an exchange.
//!
//! Once a declaration has created the exchange again, the broker confirms the events that they miss, and may not show that.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::driver::facts::Loss;
use aftercommit_core::driver::source::LossRecorder as _;
use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Broker, BrokerError, Subscription};

use super::Deployment;
use crate::consumer::losses::Recorder;
use crate::control::ConsumerControl;

pub(super) struct UnboundConsumers<'a> {
    broker: &'a dyn Broker,
    consumers: Vec<Unbound>,
}

struct Unbound {
    /// With only the bindings to a missing exchange.
    subscription: Subscription,
    /// Without a run, it may be part of a first deploy, whose exchange has never existed.
    has_run: bool,
}

impl<'a> UnboundConsumers<'a> {
    /// Finds those of the exchanges that a declaration of `declared` would create. Cancel safe.
    pub(super) async fn find(
        records: &[Deployment],
        broker: &'a dyn Broker,
        declared: &Subscription,
    ) -> Result<Self, BrokerError> {
        let identity = broker.identity();
        let is_other = |record: &&Deployment| {
            !record.is_of(declared, broker.product()) && !record.broker_identity().differs_from(&identity)
        };
        let mut consumers = Vec::new();
        for record in records.iter().filter(is_other) {
            let Ok(subscription) = record.subscription() else { continue };
            consumers.push(Unbound { subscription, has_run: record.has_run() });
        }
        let mut missing = BTreeSet::new();
        for exchange in BTreeSet::from_iter(declared.bindings.iter().map(|binding| &binding.from)) {
            let mut bindings = consumers.iter().flat_map(|it| &it.subscription.bindings);
            let is_shared = bindings.any(|binding| binding.from == *exchange);
            if is_shared && broker.lacks_exchange(exchange).await? {
                missing.insert(exchange);
            }
        }
        for consumer in &mut consumers {
            consumer.subscription.bindings.retain(|binding| missing.contains(&binding.from));
        }
        consumers.retain(|consumer| !consumer.subscription.bindings.is_empty());
        Ok(Self { broker, consumers })
    }

    /// Precedes the declaration, so that the relays restore the bindings and republish even if this process ends after it.
    pub(super) async fn record_losses(&self, control: &Arc<dyn ConsumerControl>) {
        for Unbound { subscription, .. } in self.consumers.iter().filter(|it| it.has_run) {
            Recorder::new(Arc::clone(control), self.broker, subscription).record(&[Loss::of_source()]).await;
        }
    }

    /// A failure does not stop this consumer's start, because the other one's loss is recorded.
    pub(super) async fn restore(&self) {
        for Unbound { subscription, has_run } in &self.consumers {
            for binding in &subscription.bindings {
                if let Err(error) = self.broker.restore_binding(subscription, binding).await
                    && *has_run
                {
                    tracing::warn!(
                        consumer = %subscription.consumer, error = %inert(chain(&error)),
                        "failed to bind another consumer to a recreated exchange; restart that consumer"
                    );
                }
            }
        }
    }
}

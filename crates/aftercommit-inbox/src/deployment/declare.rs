//! Declares a source without hiding that an earlier one has disappeared.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::facts::{ConditionKind, Loss};
use aftercommit_core::driver::source::LossRecorder as _;
use aftercommit_core::{Broker, BrokerError, SourceState, StoreError, Subscription};
use tokio::time::{Instant, sleep};

use super::Deployment;
use super::unbound_consumers::UnboundConsumers;
use crate::ConsumerError;
use crate::consumer::losses::Recorder;
use crate::control::{ConsumerControl, Instance};
use crate::lease::new_token;
use crate::store::InboxStore;

/// A relay checks its routes every 15 s by default.
const MAX_WAIT_FOR_RELAYS: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// [Declares](Broker::declare) a subscription. If its consumer has run on a source that is now missing, it first records a possible
/// loss, which also makes the relays of this database republish what the consumer may have missed. It waits up to 20 s for those to pause.
///
/// If it creates an exchange that other recorded consumers were bound to, it records that possible loss too, and binds them again.
///
/// `aftercommit::Service` calls it at startup. See also [`Consumer::declare_when_missing`](crate::Consumer::declare_when_missing).
///
/// # Errors
/// As [`Broker::declare`]. It also fails, with a retryable error, if an outage hides whether there is such a loss.
///
/// # Cancel safety
/// If cancelled, the topology may be incomplete; another call completes it.
pub async fn declare<S: InboxStore>(
    store: &S,
    broker: &dyn Broker,
    subscription: &Subscription,
) -> Result<(), ConsumerError> {
    let control = store.consumer_control();
    let records = control.deployments().await?;
    let unbound = UnboundConsumers::find(&records, broker, subscription).await?;
    unbound.record_losses(&control).await;
    let is_lost = has_run(&records, broker, subscription) && is_missing(broker, subscription).await?;
    if is_lost {
        Recorder::new(Arc::clone(&control), broker, subscription).record(&[Loss::of_source()]).await;
    }
    if is_lost && !subscription.bindings.is_empty() {
        declare_while_relays_pause(&*control, broker, subscription).await?;
    } else {
        broker.declare(subscription).await?;
    }
    unbound.restore().await;
    Ok(())
}

/// A relay keeps publishing while a stopped consumer's queue is missing, and its new events would precede the ones that it republishes.
/// It pauses for a running consumer, so this counts as one.
async fn declare_while_relays_pause(
    control: &dyn ConsumerControl,
    broker: &dyn Broker,
    subscription: &Subscription,
) -> Result<(), ConsumerError> {
    let instance = Instance {
        consumer: subscription.consumer.to_string(),
        source: subscription.source.clone(),
        id: new_token(),
        ..Instance::default()
    };
    let deadline = Instant::now() + MAX_WAIT_FOR_RELAYS;
    let mut is_listed = false;
    while Instant::now() < deadline && has_publishing_relay(control, broker).await? {
        if !is_listed {
            tracing::info!(
                "waiting for the relays to pause before {} is declared again",
                subscription.source
            );
        }
        control.heartbeat(&instance).await?;
        is_listed = true;
        sleep(POLL_INTERVAL).await;
    }
    let declared = broker.declare(subscription).await;
    if is_listed {
        control.deregister(&instance).await?;
    }
    Ok(declared?)
}

async fn has_publishing_relay(
    control: &dyn ConsumerControl,
    broker: &dyn Broker,
) -> Result<bool, StoreError> {
    let identity = broker.identity();
    let mut relays = control.reports().await?.relays.unwrap_or_default();
    relays.retain(|relay| {
        relay.is_running && ConditionKind::NotReady.find(&relay.heartbeat.conditions).is_none()
    });
    Ok(relays
        .iter()
        .filter_map(|it| it.heartbeat.target.as_ref())
        .any(|it| !it.broker.differs_from(&identity)))
}

fn has_run(records: &[Deployment], broker: &dyn Broker, subscription: &Subscription) -> bool {
    let mut own = records.iter().filter(|record| record.is_of(subscription, broker.product()));
    own.any(|record| record.has_run() && !record.precedes(subscription, &broker.identity()))
}

async fn is_missing(broker: &dyn Broker, subscription: &Subscription) -> Result<bool, BrokerError> {
    match broker.source_state(subscription).await {
        Err(error) if error.is_retryable() => Err(error),
        state => Ok(matches!(state, Ok(SourceState::Missing))),
    }
}

//! Declares a source without hiding that an earlier one has disappeared.

use aftercommit_core::driver::facts::Loss;
use aftercommit_core::driver::source::LossRecorder as _;
use aftercommit_core::{Broker, BrokerError, SourceState, StoreError, Subscription};

use crate::ConsumerError;
use crate::consumer::losses::Recorder;
use crate::control::ConsumerControl;
use crate::store::InboxStore;

/// [Declares](Broker::declare) a subscription. If its consumer has run on a source that is now missing, it first records a possible
/// loss, which also makes the relays of this database republish what the consumer may have missed.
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
    if has_run(&*control, broker, subscription).await? && is_missing(broker, subscription).await? {
        Recorder::new(control, broker, subscription).record(&[Loss::of_source()]).await;
    }
    Ok(broker.declare(subscription).await?)
}

async fn has_run(
    control: &dyn ConsumerControl,
    broker: &dyn Broker,
    subscription: &Subscription,
) -> Result<bool, StoreError> {
    let records = control.deployments().await?;
    let mut own = records.iter().filter(|record| record.is_of(subscription, broker.product()));
    Ok(own.any(|record| record.has_run() && !record.precedes(subscription, &broker.identity())))
}

async fn is_missing(broker: &dyn Broker, subscription: &Subscription) -> Result<bool, BrokerError> {
    match broker.source_state(subscription).await {
        Err(error) if error.is_retryable() => Err(error),
        state => Ok(matches!(state, Ok(SourceState::Missing))),
    }
}

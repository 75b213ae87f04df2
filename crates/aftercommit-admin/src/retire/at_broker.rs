//! Counts the messages that the broker keeps for one subscription.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::{Broker, BrokerError, FailureStorage, Message, SourceState, Subscription};
use aftercommit_inbox::dead_letters::{DeadLetterError, DeadLetterFilter, DeadLetters};
use aftercommit_inbox::driver::deployment::Deployment;

use super::RetireError;

/// It can be short, because only the broker's own report ends a scan as complete.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);

/// Each count is `None` if the broker does not report it.
pub(super) struct Messages {
    pub(super) backlog: Option<u64>,
    pub(super) retries: Option<u64>,
    pub(super) dead_letters: Option<u64>,
}

impl Messages {
    pub(super) const NONE: Self = Self { backlog: Some(0), retries: Some(0), dead_letters: Some(0) };

    pub(super) async fn count(
        broker: &Arc<dyn Broker>,
        record: &Deployment,
        subscription: &Subscription,
    ) -> Result<Self, RetireError> {
        let mut messages = Self::NONE;
        let is_missing =
            unless_refused(broker.source_state(subscription).await)? == Some(SourceState::Missing);
        if !is_missing {
            messages.backlog = unless_refused(broker.lag(subscription).await)?.flatten();
        }
        if !record.has_run() {
            return Ok(messages);
        }
        let keeps_failures = record.failures() == FailureStorage::Broker;
        if keeps_failures && !is_missing {
            messages.retries = retries(&**broker, subscription).await?;
        }
        // A consumer that now stores its failures may have left dead letters at the broker.
        messages.dead_letters = match dead_letters(broker, subscription).await {
            Ok(count) => count,
            Err(DeadLetterError::Broker(BrokerError::Topology { .. })) => Some(0),
            Err(DeadLetterError::Broker(error)) if !error.is_retryable() => (!keeps_failures).then_some(0),
            Err(error) => return Err(error.into()),
        };
        Ok(messages)
    }
}

/// An outage is an error, whereas what the broker refuses to tell is only unknown.
fn unless_refused<T>(result: Result<T, BrokerError>) -> Result<Option<T>, BrokerError> {
    match result {
        Err(error) if error.is_retryable() => Err(error),
        result => Ok(result.ok()),
    }
}

async fn retries(broker: &dyn Broker, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
    match unless_refused(broker.progress(subscription).await)? {
        // The positions include the retries, but their distances need not be counts.
        Some(Progress::Acknowledged(positions)) => Ok(positions.iter().all(|it| it.lag() == 0).then_some(0)),
        Some(Progress::Depth(_)) => depth_of_tiers(broker, subscription).await,
        _ => Ok(None),
    }
}

/// For a broker whose retry tiers are queues.
async fn depth_of_tiers(
    broker: &dyn Broker,
    subscription: &Subscription,
) -> Result<Option<u64>, BrokerError> {
    let mut total = 0;
    for delay in subscription.retry.tiers() {
        let retry = broker.again(subscription, Message::default(), delay);
        let Some(retry) = retry.filter(|it| it.destination.name.is_empty()) else { return Ok(None) };
        let tier = Subscription::new(subscription.consumer.as_str(), &retry.destination.routing_key)?;
        let Some(depth) = unless_refused(broker.lag(&tier).await)?.flatten() else { return Ok(None) };
        total += depth;
    }
    Ok(Some(total))
}

async fn dead_letters(
    broker: &Arc<dyn Broker>,
    subscription: &Subscription,
) -> Result<Option<u64>, DeadLetterError> {
    let dead_letters = DeadLetters::new(Arc::clone(broker), subscription.clone()).idle_timeout(IDLE_TIMEOUT);
    let mut scan = dead_letters.browse(&DeadLetterFilter::new()).await?;
    let mut count = 0;
    while scan.next().await?.is_some() {
        count += 1;
    }
    let is_complete = scan.is_complete();
    scan.close().await?;
    Ok(is_complete.then_some(count))
}

//! Refuses a source that a client outside this database reads.

use std::time::Duration;

use aftercommit_core::{Broker, ConfigError, StoreError, Subscription};
use tokio::time::{Instant, sleep};

use crate::control::{ConsumerControl, Instance};
use crate::error::ConsumerError;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The broker shows that the source has a reader, and the database whether one of its own instances can be that reader. One that is
/// starting, or whose database was restored, is listed with its next heartbeat. A reader that was killed takes time to disappear.
pub(super) async fn refuse(
    control: &dyn ConsumerControl,
    broker: &dyn Broker,
    subscription: &Subscription,
) -> Result<(), ConsumerError> {
    if subscription.allows_other_readers {
        return Ok(());
    }
    let name = subscription.name();
    let source = &subscription.source;
    let deadline = Instant::now() + Instance::UNRESPONSIVE_AFTER;
    let mut checks = 0;
    while !has_instance(control, subscription).await? && broker.has_readers(subscription).await? == Some(true)
    {
        if Instant::now() >= deadline {
            let reason = format!(
                "another client reads {source} as {name}, but this database lists no instance of that consumer, so two databases \
                 would each get some of its messages; check the URLs of the database and the broker, or stop that client. To start \
                 beside it all the same, set allow_other_readers"
            );
            return Err(ConfigError::Invalid { what: "the consumer's database", reason }.into());
        }
        checks += 1;
        // The first check often meets an instance that starts or stops at the same time.
        if checks == 2 {
            tracing::info!(
                "{source} has a reader that this database does not list; waiting for it to leave or to be listed"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// An unresponsive instance counts, because the broker may not have noticed yet that it was killed.
async fn has_instance(
    control: &dyn ConsumerControl,
    subscription: &Subscription,
) -> Result<bool, StoreError> {
    let names = [subscription.consumer.as_str(), subscription.name().as_str()];
    let instances = control.instances(None).await?;
    Ok(instances.iter().any(|it| it.source == subscription.source && names.contains(&it.consumer.as_str())))
}

//! Keeps a relay from publishing to a new broker before the one in PostgreSQL is closed. Its events would otherwise overtake each other,
//! or miss the consumers that have yet to move.

use aftercommit_core::driver::target::RelayTarget;
use aftercommit_core::driver::{handover, inert};
use aftercommit_core::{Broker, ConfigError};

use crate::error::RelayError;
use crate::store::erased::AnyOutbox;

pub(super) async fn check(
    store: &dyn AnyOutbox,
    own: &RelayTarget,
    previous: Option<&dyn Broker>,
) -> Result<(), RelayError> {
    let is_postgres = |target: &RelayTarget| target.broker.kind == handover::BROKER;
    let previous = previous.and_then(|broker| Some((broker.identity(), broker.handover()?)));
    let previous = previous.filter(|(identity, _)| identity.differs_from(&own.broker));
    let last = store.last_relay().await?.and_then(|relay| relay.target);
    let replaced =
        last.filter(|it| is_postgres(it) && it.broker.differs_from(&own.broker) && it.conflicts_with(own));
    if let Some(replaced) = replaced
        && previous.as_ref().is_none_or(|(identity, _)| identity.differs_from(&replaced.broker))
    {
        let reason = format!(
            "this outbox was last published to {}, which must be closed before a relay publishes to {}; pass that broker's URL to \
             Service::previous_broker, or set previous_broker in the config file. To abandon it, run `aftercommit status forget-relays`",
            inert(&replaced.broker),
            inert(&own.broker)
        );
        return Err(ConfigError::Invalid { what: "the change of broker", reason }.into());
    }
    let Some((identity, handover)) = previous else { return Ok(()) };
    if let Some(obstacle) = handover.close(&[]).await? {
        return Err(RelayError::OtherBroker(format!(
            "{identity} is not closed yet, because {}",
            inert(obstacle)
        )));
    }
    for relay in store.running_relays().await? {
        if let Some(other) =
            relay.target.as_ref().filter(|it| it.conflicts_with(own) && !it.broker.differs_from(&identity))
        {
            let process = inert(relay.process());
            return Err(RelayError::OtherBroker(format!(
                "the relay {process} still publishes this outbox to {}",
                inert(other)
            )));
        }
    }
    Ok(())
}

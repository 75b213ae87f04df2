//! Hides the type of a relay's outbox, so that a store needs an outbox only for a relay.

use std::any::Any;
use std::sync::Arc;

use aftercommit_core::{BoxFuture, Broker, ConfigError};
use aftercommit_outbox::driver::{check_other_relays, check_settings};
use aftercommit_outbox::{OutboxStore, Relay, RelayError, Running};

use super::Brokers;

/// The relay starts last, so the service runs its checks in advance.
pub(crate) trait AnyRelay: Any + Send + Sync {
    fn check_settings(&self, prefix: &str) -> Result<(), ConfigError>;

    fn check_other_relays(
        &self,
        broker: &dyn Broker,
        prefix: &str,
    ) -> BoxFuture<'static, Result<(), RelayError>>;

    fn start_on(&self, brokers: &Brokers, prefix: &str) -> BoxFuture<'static, Result<Running, RelayError>>;

    #[cfg(feature = "testing")]
    fn take_recurring(&mut self) -> Vec<aftercommit_outbox::Recurring>;
}

impl<S: OutboxStore> AnyRelay for Relay<S> {
    fn check_settings(&self, prefix: &str) -> Result<(), ConfigError> {
        check_settings(self, prefix)
    }

    fn check_other_relays(
        &self,
        broker: &dyn Broker,
        prefix: &str,
    ) -> BoxFuture<'static, Result<(), RelayError>> {
        check_other_relays(&with_prefix(self, prefix), broker)
    }

    fn start_on(&self, brokers: &Brokers, prefix: &str) -> BoxFuture<'static, Result<Running, RelayError>> {
        let mut relay = with_prefix(self, prefix);
        if let Some(previous) = &brokers.previous {
            relay = relay.previous_broker(Arc::clone(previous));
        }
        Box::pin(relay.start(Arc::clone(&brokers.current)))
    }

    #[cfg(feature = "testing")]
    fn take_recurring(&mut self) -> Vec<aftercommit_outbox::Recurring> {
        aftercommit_outbox::driver::recurring::take(self)
    }
}

fn with_prefix<S: OutboxStore>(relay: &Relay<S>, prefix: &str) -> Relay<S> {
    if prefix.is_empty() { relay.clone() } else { relay.clone().topic_prefix(prefix) }
}

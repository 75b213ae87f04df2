//! Declares and checks queues, exchanges and bindings.

mod admin;
mod check;
mod declaration;
mod declare;
mod delivery_limit;
mod depth;
mod findings;
mod inspect;
mod order;
mod permissions;
mod replicas;
mod retire;
mod settings;
mod tier;

use aftercommit_core::{BrokerError, ConfigError, Destination, Subscription};
use lapin::options::{ExchangeDeclareOptions, QueueDeclareOptions};
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, ExchangeKind, Queue};

use crate::message::{Unsendable, short};

pub(crate) use check::check;
pub(crate) use declare::{declare, lacks_exchange, restore_binding};
pub(crate) use delivery_limit::DeliveryLimit;
pub(crate) use depth::{has_readers, ready, state};
pub(crate) use order::OrderMode;
pub(crate) use replicas::lost_majority;
pub(crate) use retire::{retire, unbind};
pub(crate) use settings::QueueSettings;
pub(crate) use tier::tier_queue;

/// AMQP's limit for names, in bytes.
const MAX_NAME_LEN: usize = 255;

/// Converts a name to an AMQP short string.
pub(crate) fn name(text: &str, what: &'static str) -> Result<ShortString, BrokerError> {
    short(text, what).map_err(|unsendable| match unsendable {
        Unsendable::TooLong { found, .. } => ConfigError::TooLarge { what, found, max: MAX_NAME_LEN }.into(),
        other => ConfigError::Invalid { what, reason: other.to_string() }.into(),
    })
}

/// The name of a consumer's dead-letter queue. Each consumer has its own, because consumers of one queue fail on
/// different messages.
pub(crate) fn dead_letter_queue(subscription: &Subscription) -> String {
    format!("{}.{}.dead", subscription.source, subscription.consumer)
}

/// Rejects names that are too long for AMQP and delays that are too long for the broker, before any request is sent.
fn check_settings(subscription: &Subscription) -> Result<(), BrokerError> {
    name(&subscription.source, "the queue's name")?;
    if subscription.has_failures_at_broker() {
        name(&dead_letter_queue(subscription), "the dead-letter queue's name")?;
    }
    for tier in tier::tiers(subscription)? {
        name(&tier.queue, "a tier queue's name")?;
    }
    for binding in &subscription.bindings {
        name(&binding.from, "an exchange's name")?;
        name(&binding.key, "a binding's key")?;
    }
    Ok(())
}

/// Uses the default exchange, which routes by queue name and cannot be unbound.
pub(crate) fn dead_letter(subscription: &Subscription) -> Destination {
    Destination::new("").with_routing_key(dead_letter_queue(subscription))
}

/// Looks up a queue without changing it. An error closes the channel.
pub(crate) async fn declare_passive(channel: &Channel, queue: &ShortString) -> Result<Queue, lapin::Error> {
    let options = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    channel.queue_declare(queue.clone(), options, FieldTable::default()).await
}

/// Looks up an exchange of any type without changing it. An error closes the channel.
pub(crate) async fn look_up_exchange(channel: &Channel, exchange: &ShortString) -> Result<(), lapin::Error> {
    let options = ExchangeDeclareOptions { passive: true, ..ExchangeDeclareOptions::default() };
    channel.exchange_declare(exchange.clone(), ExchangeKind::Topic, options, FieldTable::default()).await
}

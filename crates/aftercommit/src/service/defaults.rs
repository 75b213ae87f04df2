//! The settings that a service derives from its broker, and the log of what they guarantee.

use aftercommit_core::{Binding, ConfigError, ConsumerName, Subscription};
use aftercommit_inbox::{Consumer, InboxStore};

use crate::connect::PRODUCTS;

/// Makes a [topic subscription](Subscription::topic) read the topic itself on a broker without bindings.
///
/// # Errors
/// [`ConfigError`] if it has other bindings, which such a broker lacks.
pub fn adapt_topic(subscription: &mut Subscription, product: &str) -> Result<(), ConfigError> {
    let Subscription { consumer, source, bindings, .. } = subscription;
    warn_of_redundant_bindings(consumer, bindings);
    if has_routes(product) != Some(false) {
        return Ok(());
    }
    let all = std::mem::take(bindings);
    let effective: Vec<_> = all.iter().filter(|binding| !is_redundant(binding, &all)).collect();
    match effective.as_slice() {
        [] => {}
        [binding] if binding.key == Binding::ALL => source.clone_from(&binding.from),
        _ => {
            return Err(invalid_consumers(format!(
                "{consumer} has bindings, which {product} lacks; give it one Subscription::topic for each \
                 topic, without with_event or with_binding, and ignore the other event types in the router"
            )));
        }
    }
    Ok(())
}

/// Refuses consumers that would take each other's messages.
pub(super) fn refuse_shared_sources(
    subscriptions: &[Subscription],
    product: &str,
) -> Result<(), ConfigError> {
    for (index, Subscription { consumer, source, .. }) in subscriptions.iter().enumerate() {
        for earlier in subscriptions[..index].iter().filter(|earlier| earlier.source == *source) {
            let other = &earlier.consumer;
            if other == consumer {
                let reason = format!("{consumer} reads {source} twice; combine its handlers in one Router");
                return Err(invalid_consumers(reason));
            }
            if has_routes(product) == Some(true) {
                return Err(invalid_consumers(format!(
                    "{other} and {consumer} read the queue {source}, so each would miss the other's \
                     messages; give each its own queue, as Subscription::topic does"
                )));
            }
        }
    }
    Ok(())
}

/// `None` for a broker that no URL selects.
pub(crate) fn has_routes(product: &str) -> Option<bool> {
    PRODUCTS.iter().find(|known| known.name == product).map(|known| known.routes)
}

const fn invalid_consumers(reason: String) -> ConfigError {
    ConfigError::Invalid { what: "the list of consumers", reason }
}

fn is_redundant(binding: &Binding, all: &[Binding]) -> bool {
    let has_whole_topic = all.iter().any(|other| other.from == binding.from && other.key == Binding::ALL);
    has_whole_topic && binding.key != Binding::ALL
}

/// A binding beside that of the whole topic looks like a filter, but is none.
fn warn_of_redundant_bindings(consumer: &ConsumerName, bindings: &[Binding]) {
    for Binding { from, key } in bindings.iter().filter(|binding| is_redundant(binding, bindings)) {
        tracing::warn!(
            "{consumer} receives every event of {from}, so its binding for {key} has no effect; remove it, and ignore the other \
             event types in the router"
        );
    }
}

pub(super) fn log_guarantees<S: InboxStore>(subscription: &Subscription, consumer: &Consumer<S>) {
    let effect = match (consumer.is_verified(), consumer.is_leased()) {
        (true, _) => "verifies that the application commits once for",
        (false, true) => "calls its handler at least once for",
        (false, false) => "commits once for",
    };
    let order = match (subscription.requires_order, subscription.retry.blocks_keys()) {
        (true, _) if subscription.retry.dead_letters_block() => {
            "in each key's order, which a retry or dead letter blocks"
        }
        (true, _) => "in each key's order, which a retry blocks",
        (false, true) => "in each key's order of delivery",
        (false, false) => "in no guaranteed order",
    };
    let storage = if subscription.has_failures_at_broker() { "at the broker" } else { "in the database" };
    let breaker = if consumer.has_circuit_breaker() { "with" } else { "without" };
    let kept = match consumer.retention_age() {
        Some(age) => format!("for {:.1} days", age.as_secs_f64() / 86_400.0),
        None if consumer.stated_pruning() == Some(true) => {
            "for ever, because the source's or the outbox's retention is unlimited or unknown".to_owned()
        }
        None => "for ever".to_owned(),
    };
    let Subscription { consumer, source, .. } = subscription;
    let name = match subscription.name() {
        name if name == consumer => name.to_string(),
        name => format!("{name}, which is stored as {consumer},"),
    };
    tracing::info!(
        "{name} {effect} each message of {source}, {order}; failures wait {storage}, {breaker} a circuit breaker; inbox records are \
         kept {kept}"
    );
}

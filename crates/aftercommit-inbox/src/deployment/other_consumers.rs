//! Refuses a consumer that would repeat or take the work of another consumer of its database.

use aftercommit_core::driver::inert;
use aftercommit_core::{Broker, ConfigError, History, Subscription};

use super::Deployment;
use crate::control::{ConsumerControl, InstanceState};
use crate::error::ConsumerError;

/// Refuses a name under which the consumer would leave its own inbox, or take another's name.
pub(super) fn check_name(known: &[Deployment], subscription: &Subscription) -> Result<(), ConfigError> {
    let consumer = subscription.consumer.as_str();
    let name = subscription.name().as_str();
    let invalid = |reason| Err(ConfigError::Invalid { what: "the consumer's name", reason });
    let renamed = known.iter().find(|record| record.names.contains(consumer));
    if let Some(Deployment { consumer: original, .. }) = renamed.filter(|_| !subscription.is_confirmed_new) {
        return invalid(format!(
            "{consumer} was renamed from {original}, under which its inbox is stored, so it would handle messages again; set \
             renamed_from to {original:?}, or set confirm_new_consumer if this is another consumer"
        ));
    }
    let is_another = |record: &Deployment| {
        record.consumer == name && record.has_run() && !record.possible_originals.contains(consumer)
    };
    if name != consumer && known.iter().any(is_another) {
        return invalid(format!(
            "{consumer} cannot be renamed to {name}, which is another consumer of this database; choose another name, or retire \
             that consumer with `aftercommit consumer retire`"
        ));
    }
    Ok(())
}

/// Refuses the first start of a consumer that may be another under a new name. `process` has the subscriptions that start with it.
pub(super) fn refuse_rename(
    known: &[Deployment],
    record: &Deployment,
    new: &Subscription,
    process: &[Subscription],
) -> Result<(), ConfigError> {
    let is_original = |other: &&Deployment| {
        let starts_too = process.iter().any(|it| it.consumer.as_str() == other.consumer);
        let is_distinct = new.distinct_consumers.iter().any(|name| other.has_name(name));
        let has_same_handler = other.handler_id.is_some() && other.handler_id == new.handler_id;
        // A renamed program still has the confirmation of its first start.
        let is_confirmed = new.is_confirmed_new && !(other.is_confirmed_new && has_same_handler);
        other.has_run() && other.shares_messages_with(record) && !starts_too && !is_distinct && !is_confirmed
    };
    let Some(original) = known.iter().find(is_original) else { return Ok(()) };
    let name = new.name();
    let original = inert(&original.consumer);
    let otherwise = if new.is_confirmed_new {
        format!(
            "set distinct_from to \"{original}\", because that has the same handlers and confirm_new_consumer too"
        )
    } else {
        "set confirm_new_consumer".to_owned()
    };
    let reason = format!(
        "{name} is a new consumer of messages that {original} has consumed in this database, so it would handle them again; if it \
         was renamed, set renamed_from to \"{original}\", and otherwise {otherwise}"
    );
    Err(ConfigError::Invalid { what: "the consumer's name", reason })
}

/// Refuses a queue that another consumer has. If both have run on it, only a running instance of the other is an obstacle.
pub(super) async fn refuse_shared_queue(
    control: &dyn ConsumerControl,
    broker: &dyn Broker,
    known: &[Deployment],
    subscription: &Subscription,
) -> Result<(), ConsumerError> {
    let own = known.iter().find(|record| record.is_of(subscription, broker.product()));
    let is_own_name = |name: &str| {
        name == subscription.consumer.as_str()
            || name == subscription.name().as_str()
            || own.is_some_and(|record| record.has_name(name))
    };
    let mut others = Vec::from_iter(known.iter().filter(|it| it.source == subscription.source));
    others.retain(|it| !is_own_name(&it.consumer) && !it.broker_identity().differs_from(&broker.identity()));
    if others.is_empty() || !is_queue(broker, subscription, &others).await? {
        return Ok(());
    }
    if own.is_some_and(Deployment::has_run) {
        let mut instances = control.instances(None).await?;
        instances.retain(|it| it.source == subscription.source && it.state != InstanceState::Unresponsive);
        others.retain(|other| instances.iter().any(|instance| instance.consumer == other.consumer));
    }
    let Some(other) = others.first() else { return Ok(()) };
    let other = inert(&other.consumer);
    let reason = format!(
        "{} and {other} would read the queue {}, so each would miss the other's messages; give each its own queue, as `topics` and \
         Subscription::topic do. If {other} was renamed, set renamed_from to \"{other}\", and if it is retired, run `aftercommit inbox \
         forget` for it",
        subscription.name(),
        subscription.source,
    );
    Err(ConfigError::Invalid { what: "the consumer's source", reason }.into())
}

/// In a log, each consumer has a position of its own.
async fn is_queue(
    broker: &dyn Broker,
    subscription: &Subscription,
    records: &[&Deployment],
) -> Result<bool, ConsumerError> {
    if let Some(is_queue) = records.iter().find_map(|record| record.is_queue) {
        return Ok(is_queue);
    }
    match broker.history(subscription).await {
        Err(error) if error.is_retryable() => Err(error.into()),
        history => Ok(matches!(history, Ok(History::None))),
    }
}

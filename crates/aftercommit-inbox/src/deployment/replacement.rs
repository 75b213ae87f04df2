//! Decides which queue in PostgreSQL each subscription on another broker replaces.

use aftercommit_core::driver::inert;
use aftercommit_core::{BrokerIdentity, ConfigError, Subscription};

use super::Deployment;

const ABANDON: &str = "To abandon that queue, run `aftercommit inbox forget`";

/// Returns the queues whose messages must precede those of a subscription. One with the name of its source is the only one.
pub(super) fn predecessors<'a>(
    records: &'a [Deployment],
    subscription: &Subscription,
    broker: &BrokerIdentity,
) -> Vec<&'a Deployment> {
    let all = records.iter().filter(|it| it.precedes(subscription, broker));
    let same_name = all.clone().find(|it| it.source == subscription.source);
    same_name.map_or_else(|| all.collect(), |queue| vec![queue])
}

/// A queue to drain.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replacement<'a> {
    pub(super) queue: &'a Deployment,
    /// The index of the subscription that replaces it.
    pub(super) successor: usize,
}

/// Returns each queue to drain. Without a `previous` broker, such a queue is an error.
pub(super) fn replaced_queues<'a>(
    records: &'a [Deployment],
    subscriptions: &[Subscription],
    broker: &BrokerIdentity,
    previous: Option<&BrokerIdentity>,
) -> Result<Vec<Replacement<'a>>, ConfigError> {
    let mut replacements = Vec::new();
    let mut new_sources = Vec::new();
    for (successor, subscription) in subscriptions.iter().enumerate() {
        if subscription.is_draining {
            continue;
        }
        let queues = predecessors(records, subscription, broker);
        if queues.is_empty() && !has_past(records, subscription, broker) {
            new_sources.push(subscription);
        }
        for queue in queues {
            let replacement = Replacement { queue, successor };
            require_drainable(queue, subscription, broker, previous)?;
            require_one_to_one(replacement, &replacements, subscriptions)?;
            replacements.push(replacement);
        }
    }
    for record in records {
        let is_replaced = replacements.iter().any(|replacement| replacement.queue == record);
        if !is_replaced {
            require_no_rename(record, &new_sources, broker)?;
        }
    }
    Ok(replacements)
}

/// Whether the subscription has run on this broker, or has already taken a queue's place there.
fn has_past(records: &[Deployment], subscription: &Subscription, broker: &BrokerIdentity) -> bool {
    let mut own = records.iter().filter(|record| record.is_of(subscription, &broker.kind));
    own.any(|record| record.has_run() || record.original_source.is_some())
}

fn require_one_to_one(
    new: Replacement<'_>,
    earlier: &[Replacement<'_>],
    subscriptions: &[Subscription],
) -> Result<(), ConfigError> {
    let overlapping =
        earlier.iter().find(|other| other.successor == new.successor || other.queue == new.queue);
    let Some(other) = overlapping else { return Ok(()) };
    let reason = format!(
        "{} would replace it, but {} replaces {}, and stored failures and sequences follow one queue to one source; give \
         each topic one queue before the move",
        subscriptions[new.successor].source,
        subscriptions[other.successor].source,
        inert(&other.queue.source),
    );
    Err(refusal(new.queue, &reason))
}

/// A renamed topic cannot be told from an additional one, and its messages could overtake those in the queue.
fn require_no_rename(
    queue: &Deployment,
    new_sources: &[&Subscription],
    broker: &BrokerIdentity,
) -> Result<(), ConfigError> {
    let Some(new) = new_sources.iter().find(|new| queue.is_queue_elsewhere(new, broker)) else {
        return Ok(());
    };
    let reason = format!(
        "its new source {} on {broker} does not have the name of that queue or its topic; keep the name during a move, and \
         rename it in a separate deploy, or give an additional source its own consumer name. {ABANDON}",
        new.source
    );
    Err(refusal(queue, &reason))
}

fn require_drainable(
    queue: &Deployment,
    new: &Subscription,
    broker: &BrokerIdentity,
    previous: Option<&BrokerIdentity>,
) -> Result<(), ConfigError> {
    let reason = match previous {
        None => format!(
            "its messages there must precede those on {broker}; pass that broker's URL to Service::previous_broker, or set \
             previous_broker in the config file. {ABANDON}"
        ),
        Some(previous) if previous.differs_from(&queue.broker_identity()) => {
            format!("the previous broker is given as {previous}; correct its URL")
        }
        Some(_) if new.has_failures_at_broker() => "its failures are in the database; keep them there by \
            removing Subscription::failures_at_broker, or failures = \"broker\" from a config file"
            .to_owned(),
        Some(_) => return Ok(()),
    };
    Err(refusal(queue, &reason))
}

fn refusal(queue: &Deployment, reason: &str) -> ConfigError {
    let read = format!("{} has read {} on {}", queue.consumer, queue.source, queue.broker_identity());
    ConfigError::Invalid { what: "the change of broker", reason: format!("{}, and {reason}", inert(read)) }
}

#[cfg(test)]
mod tests;

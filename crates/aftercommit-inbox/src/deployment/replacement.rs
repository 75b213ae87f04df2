//! Decides which queue in PostgreSQL each subscription on another broker replaces.

use aftercommit_core::{BrokerIdentity, ConfigError, Subscription, inert};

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

/// Returns each queue to drain, with the index of the subscription that replaces it. Without a `previous` broker, such a queue is an
/// error.
pub(super) fn replaced_queues<'a>(
    records: &'a [Deployment],
    subscriptions: &[Subscription],
    broker: &BrokerIdentity,
    previous: Option<&BrokerIdentity>,
) -> Result<Vec<(usize, &'a Deployment)>, ConfigError> {
    let mut replaced = Vec::<(usize, &Deployment)>::new();
    let mut additions = Vec::new();
    for (index, new) in subscriptions.iter().enumerate().filter(|(_, it)| !it.is_draining) {
        let queues = predecessors(records, new, broker);
        let has_past = |it: &Deployment| it.has_run() || it.original_source.is_some();
        if queues.is_empty() && !records.iter().any(|it| it.is_of(new, &broker.kind) && has_past(it)) {
            additions.push(new);
        }
        for queue in queues {
            check(queue, new, broker, previous)?;
            if let Some((other, other_queue)) = replaced.iter().find(|it| it.0 == index || it.1 == queue) {
                let reason = format!(
                    "{} would replace it, but {} replaces {}, and stored failures and sequences follow one queue to one source; give \
                     each topic one queue before the move",
                    new.source,
                    subscriptions[*other].source,
                    inert(&other_queue.source),
                );
                return Err(refusal(queue, &reason));
            }
            replaced.push((index, queue));
        }
    }
    // A renamed topic cannot be told from an additional one, and its messages could overtake those in the queue.
    for queue in records.iter().filter(|record| replaced.iter().all(|it| it.1 != *record)) {
        if let Some(new) = additions.iter().find(|it| queue.is_queue_elsewhere(it, broker)) {
            let reason = format!(
                "its new source {} on {broker} does not have the name of that queue or its topic; keep the name during a move, and \
                 rename it in a separate deploy, or give an additional source its own consumer name. {ABANDON}",
                new.source
            );
            return Err(refusal(queue, &reason));
        }
    }
    Ok(replaced)
}

fn check(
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
        Some(_) if new.has_failures_at_broker() => "its failures are in the database; keep them there with \
            Subscription::failures_in_database, or with failures = \"database\" in a config file"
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

//! The first step of a start, which adds the records of new subscriptions.

use std::collections::BTreeSet;

use aftercommit_core::driver::inert;
use aftercommit_core::{
    Broker, BrokerIdentity, ConfigError, ConsumerName, History, StoreError, Subscription,
};

use super::Deployment;
use super::replacement::predecessors;
use crate::dead_letters::stored::retry_conflicts;
use crate::error::ConsumerError;
use crate::store::InboxStore;
use crate::store::erased::AnyStore;

/// Who creates the subscriptions' queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Queues {
    /// The caller declares them next, so a queue that exists was declared by an earlier deployment.
    DeclaredNext,
    /// They may have been created in advance.
    MayExist,
}

/// Compares a process's subscriptions with the database's record, and adds those that are new. Consumers in one call are known not to
/// be each other's renames.
///
/// A consumer calls it for its own subscriptions. Call it for all of them first if you start several consumers, and before you declare
/// their sources, so that a refused name leaves no queue behind. `aftercommit::Service` does that.
///
/// # Errors
/// [`ConsumerError`] if a name would select another consumer's records, or if a server fails. Call
/// [`InboxStore::check`] first, whose error names a missing table or privilege with its fix.
///
/// # Cancel safety
/// Cancel safe: another call adds the remaining records.
pub async fn announce<S: InboxStore>(
    store: &S,
    broker: &dyn Broker,
    subscriptions: &[Subscription],
    queues: Queues,
) -> Result<(), ConsumerError> {
    Announcement::of(store, broker, subscriptions, queues).await.map(drop)
}

/// The records after an announcement.
pub(crate) struct Announcement {
    /// They include one for each of the subscriptions that is not draining.
    pub(super) records: Vec<Deployment>,
    /// What the broker has reported meanwhile, by the subscriptions' indexes.
    pub(super) histories: Vec<Option<History>>,
}

impl Announcement {
    pub(crate) async fn of(
        store: &dyn AnyStore,
        broker: &dyn Broker,
        subscriptions: &[Subscription],
        queues: Queues,
    ) -> Result<Self, ConsumerError> {
        let control = store.consumer_control();
        let known = control.deployments().await?;
        subscriptions.iter().try_for_each(|subscription| check_name(&known, subscription))?;
        let mut histories = vec![None; subscriptions.len()];
        let mut has_added = false;
        for (subscription, history) in subscriptions.iter().zip(&mut histories) {
            let is_known = known.iter().any(|record| record.is_of(subscription, broker.product()));
            if is_known || subscription.is_draining {
                continue;
            }
            let mut record = Deployment::announced(subscription, broker.product());
            let identity = broker.identity();
            for queue in predecessors(&known, subscription, &identity) {
                record.replace_queue(queue);
            }
            let has_record = known.iter().any(|it| it.consumer == record.consumer && it.has_run());
            let has_run = has_record || has_inbox(store, &subscription.consumer).await?;
            if has_run {
                warn_of_other_sources(&known, subscription, subscriptions, &identity);
            } else {
                *history = match broker.history(subscription).await {
                    // Without it, the backlog of an adopted subscription could be skipped.
                    Err(error) if error.is_retryable() && subscription.starts_at_new_messages => {
                        return Err(error.into());
                    }
                    history => history.ok(),
                };
                let was_read = was_read(broker, subscription, history.as_ref(), queues).await;
                // Another instance may have started since the records were read.
                let is_own = |it: &Deployment| it.is_of(subscription, broker.product());
                if was_read && !control.deployments().await?.iter().any(is_own) {
                    warn_of_other_database(subscription);
                }
                record.skips_history = subscription.starts_at_new_messages && !was_read;
                record.possible_originals = possible_originals(&known, &record, subscriptions);
            }
            retry_conflicts(|| control.add_deployment(&record)).await?;
            has_added = true;
        }
        // Another instance's record may have been first.
        let records = if has_added { control.deployments().await? } else { known };
        Ok(Self { records, histories })
    }
}

/// Whether the inbox shows that the consumer has handled a message.
pub(crate) async fn has_inbox(store: &dyn AnyStore, consumer: &ConsumerName) -> Result<bool, StoreError> {
    Ok(!store.is_empty_for(consumer).await? || store.pruned_through(consumer).await?.is_some())
}

/// Refuses a name under which the consumer would leave its own inbox, or take another's name.
fn check_name(known: &[Deployment], subscription: &Subscription) -> Result<(), ConfigError> {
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
             that consumer with `aftercommit inbox forget`"
        ));
    }
    Ok(())
}

fn possible_originals(known: &[Deployment], new: &Deployment, running: &[Subscription]) -> BTreeSet<String> {
    let is_running = |name: &str| running.iter().any(|it| it.consumer.as_str() == name);
    let others = known.iter().filter(|other| other.has_run() && !is_running(&other.consumer));
    others.filter(|other| other.shares_messages_with(new)).map(|other| other.consumer.clone()).collect()
}

/// Whether the broker shows an earlier deployment of the subscription. A source that cannot be inspected shows none.
async fn was_read(
    broker: &dyn Broker,
    subscription: &Subscription,
    history: Option<&History>,
    queues: Queues,
) -> bool {
    match history {
        Some(History::Log(log)) => log.partitions.iter().any(|partition| partition.next > partition.first),
        Some(History::None) if queues == Queues::DeclaredNext => {
            matches!(broker.lag(subscription).await, Ok(Some(_)))
        }
        _ => false,
    }
}

fn warn_of_other_database(Subscription { consumer, source, .. }: &Subscription) {
    tracing::warn!(
        "the broker already has a subscription of {consumer} to {source}, but this database has no record of that consumer; if it \
         has run on another database, the two split its messages and a redelivery is handled twice: check the database's URL and schema"
    );
}

const SEQUENCES_ADVICE: &str = "; `Sequenced::per_source` would restart each aggregate there, so replace it with a `namespace` that \
    returns the old name";

fn warn_of_other_sources(
    known: &[Deployment],
    new: &Subscription,
    running: &[Subscription],
    identity: &BrokerIdentity,
) {
    let broker = &identity.kind;
    let own = known.iter().filter(|record| record.consumer == new.consumer.as_str() && record.has_run());
    for earlier in own
        .filter(|record| !running.iter().any(|it| record.is_of(it, broker) || record.precedes(it, identity)))
    {
        let sequences = if earlier.source == new.source { "" } else { SEQUENCES_ADVICE };
        tracing::warn!(
            "{} now reads {} on {broker}, and has read {} on {}, which this process does not read; if the new source replaces that \
             one, keep an instance on it until it is drained, and then run `aftercommit inbox forget`{sequences}",
            new.name(),
            new.source,
            inert(&earlier.source),
            inert(&earlier.broker),
        );
    }
}

//! The first step of a start, which refuses a wrong subscription and adds the records of new ones.

use aftercommit_core::{Broker, ConsumerName, History, StoreError, Subscription};

use super::replaced_source::SourceCheck;
use super::replacement::predecessors;
use super::{Deployment, other_consumers, other_readers};
use crate::dead_letters::stored::retry_conflicts;
use crate::error::ConsumerError;
use crate::store::InboxStore;
use crate::store::erased::AnyStore;

/// Which of its process's subscriptions an announcement has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    All,
    /// Those of one call of `Consumer::start_all`.
    Some,
}

/// Compares all subscriptions of a process with the database's record, and adds those that are new. Consumers in one call are known
/// not to be each other's renames.
///
/// A consumer does that for its own subscriptions. Call it first if you start several consumers, and before you declare their sources,
/// so that a refusal leaves no queue behind. `aftercommit::Service` does that.
///
/// # Errors
/// [`ConsumerError`] if a subscription would repeat, split or leave behind messages, or if a server fails. Call
/// [`InboxStore::check`] first, whose error names a missing table or privilege with its fix.
///
/// # Cancel safety
/// Cancel safe: another call adds the remaining records.
pub async fn announce<S: InboxStore>(
    store: &S,
    broker: &dyn Broker,
    subscriptions: &[Subscription],
) -> Result<(), ConsumerError> {
    Announcement::of(store, broker, subscriptions, Extent::All).await.map(drop)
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
        extent: Extent,
    ) -> Result<Self, ConsumerError> {
        let control = store.consumer_control();
        let known = control.deployments().await?;
        subscriptions.iter().try_for_each(|it| other_consumers::check_name(&known, it))?;
        let identity = broker.identity();
        let sources = SourceCheck { control: &*control, broker, known: &known, subscriptions, extent };
        let mut histories = vec![None; subscriptions.len()];
        // None is added until all have passed, because a record is the evidence that its subscription has.
        let mut new = Vec::new();
        for (subscription, history) in subscriptions.iter().zip(&mut histories) {
            if subscription.is_draining {
                continue;
            }
            other_consumers::refuse_shared_queue(&*control, broker, &known, subscription).await?;
            let own = known.iter().find(|record| record.is_of(subscription, broker.product()));
            if let Some(record) = own {
                sources.check_known(subscription, record).await?;
            } else {
                let mut record = Deployment::announced(subscription, &identity);
                for queue in predecessors(&known, subscription, &identity) {
                    record.replace_queue(queue);
                }
                let has_record = known.iter().any(|it| it.consumer == record.consumer && it.has_run());
                if has_record || has_inbox(store, &subscription.consumer).await? {
                    sources.check_new(subscription).await?;
                } else {
                    other_consumers::refuse_rename(&known, &record, subscription, subscriptions)?;
                    *history = first_history(broker, subscription).await?;
                    record.skips_history = subscription.starts_at_new_messages && !was_read(history.as_ref());
                }
                new.push(record);
            }
            if !own.is_some_and(|record| record.lacks_heartbeats) {
                other_readers::refuse(&*control, broker, subscription).await?;
            }
        }
        for record in &new {
            retry_conflicts(|| control.add_deployment(record)).await?;
        }
        // Another instance's record may have been first.
        let records = if new.is_empty() { known } else { control.deployments().await? };
        Ok(Self { records, histories })
    }
}

/// Whether the inbox shows that the consumer has handled a message.
pub(crate) async fn has_inbox(store: &dyn AnyStore, consumer: &ConsumerName) -> Result<bool, StoreError> {
    Ok(!store.is_empty_for(consumer).await? || store.pruned_through(consumer).await?.is_some())
}

/// Returns `None` for a source that cannot be inspected, for example because it is declared next.
async fn first_history(
    broker: &dyn Broker,
    subscription: &Subscription,
) -> Result<Option<History>, ConsumerError> {
    match broker.history(subscription).await {
        // Without it, the backlog of an adopted subscription could be skipped.
        Err(error) if error.is_retryable() && subscription.starts_at_new_messages => Err(error.into()),
        history => Ok(history.ok()),
    }
}

/// Whether the broker has a position of an earlier deployment.
fn was_read(history: Option<&History>) -> bool {
    let Some(History::Log(log)) = history else { return false };
    log.partitions.iter().any(|partition| partition.next > partition.first)
}

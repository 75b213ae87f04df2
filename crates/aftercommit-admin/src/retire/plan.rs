//! Decides whether a source may be retired, and what that would lose.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::driver::target::RelayTarget;
use aftercommit_core::{Broker, BrokerError, Fault, History, StoreError, Subscription};
use aftercommit_inbox::driver::control::facts::{UnpublishedEvents, Unreadable};
use aftercommit_inbox::driver::deployment::Deployment;

use super::at_broker::Messages;
use super::{Retire, RetireError, RetiredSource, Retirement, selection};
use crate::Admin;
use crate::source_records::SourceRecords;

pub(super) async fn of(
    admin: &Admin,
    broker: &Arc<dyn Broker>,
    retire: &Retire,
) -> Result<Retirement, RetireError> {
    let consumer = retire.consumer.as_str();
    let identity = broker.identity();
    let all = admin.control.deployments().await?;
    let selected = selection::select(&all, retire, &identity)?;
    let others = all.iter().filter(|record| !selected.contains(record));
    let remaining = Vec::from_iter(others.clone().filter(|it| it.consumer == consumer));
    // By kind alone, because another process may know this broker by another address.
    let neighbours = Vec::from_iter(others.filter(|it| it.broker == identity.kind));
    let outbox = Outbox::read(admin, &identity.kind, &remaining).await?;
    let stored = admin.failure_admin.sources().await?;
    let mut sources = Vec::new();
    let mut unread_topics = BTreeSet::new();
    for record in selected {
        let subscription = record.subscription().map_err(BrokerError::from)?;
        let shared_with = other_consumers(&**broker, &subscription, &neighbours).await?;
        let is_name_in_use = remaining.iter().any(|it| it.source == record.source);
        let mut records = admin.source_records(&retire.consumer, &record.source).await?;
        records.progress.retain(|it| it.broker == record.broker);
        records.deployments.retain(|it| it.broker == record.broker);
        if is_name_in_use {
            records.has_heartbeats = false;
            records.running_instance = None;
        }
        let is_deleted = shared_with.is_empty();
        let has_readers = if is_deleted { broker.has_readers(&subscription).await? } else { None };
        if let Some(reason) = find_use(&record.source, &records, has_readers) {
            return Err(RetireError::Refused(reason));
        }
        let messages =
            if is_deleted { Messages::count(broker, record, &subscription).await? } else { Messages::NONE };
        let is_own =
            |(name, source, _): &&(String, String, u64)| name == consumer && *source == record.source;
        let own_stored = stored.iter().find(is_own).filter(|_| !is_name_in_use);
        let missed = if is_deleted {
            admin.control.missed_events(&retire.consumer, &record.source).await?
        } else {
            Vec::new()
        };
        unread_topics.extend(selection::topics(record)?);
        sources.push(RetiredSource {
            source: record.source.clone(),
            shared_with,
            backlog: messages.backlog,
            retries: messages.retries,
            dead_letters: messages.dead_letters,
            stored_messages: own_stored.map_or(0, |(.., count)| *count),
            unpublished_events: if is_deleted {
                outbox.count_only_for(&subscription, &outbox.events)
            } else {
                0
            },
            missed_events: outbox.count_only_for(&subscription, &missed),
            subscription,
            records,
            is_name_in_use,
        });
    }
    unread_topics.retain(|topic| !neighbours.iter().any(|it| it.reads(topic)));
    Ok(Retirement {
        sources,
        remaining: remaining.into_iter().map(Deployment::describe_source).collect(),
        unread_topics: unread_topics.into_iter().collect(),
    })
}

pub(super) fn unreadable(table: Unreadable) -> StoreError {
    StoreError::new(Fault::Schema, table.reason)
}

/// Returns the other consumers of the subscription's queue. In a log, each has a position of its own.
async fn other_consumers(
    broker: &dyn Broker,
    subscription: &Subscription,
    neighbours: &[&Deployment],
) -> Result<Vec<String>, BrokerError> {
    let on_source = neighbours.iter().filter(|it| it.source == subscription.source);
    let names = Vec::from_iter(on_source.map(|it| it.consumer.clone()));
    if names.is_empty() {
        return Ok(names);
    }
    match broker.history(subscription).await {
        Ok(History::Log(_)) => Ok(Vec::new()),
        Err(error) if error.is_retryable() => Err(error),
        _ => Ok(names),
    }
}

/// Says who still reads the source, and what to do about it.
fn find_use(source: &str, records: &SourceRecords, has_readers: Option<bool>) -> Option<String> {
    if let Some(process) = &records.running_instance {
        return Some(format!(
            "its instance {process} still reads {source}; stop it, or deploy it without that source"
        ));
    }
    if has_readers == Some(true) {
        return Some(format!(
            "the broker shows a reader of {source}; stop that client or, if it was killed, wait until the broker has noticed"
        ));
    }
    // A report outlasts its instance, so it counts only where neither a heartbeat nor the broker can tell.
    let is_only_evidence = has_readers.is_none() && !records.has_heartbeats;
    let has_report = records.progress.iter().any(|it| it.is_active);
    (is_only_evidence && has_report).then(|| {
        format!("an instance may still read {source}; stop it, and wait until `aftercommit inbox stats` no longer shows it as active")
    })
}

/// The unpublished events, and what decides where they go.
struct Outbox<'a> {
    events: Vec<UnpublishedEvents>,
    relays: Vec<RelayTarget>,
    /// The kind of broker that the retired sources are on.
    broker: &'a str,
    /// The consumer's subscriptions that stay on that broker.
    remaining: Vec<Subscription>,
}

impl<'a> Outbox<'a> {
    async fn read(admin: &Admin, broker: &'a str, remaining: &[&Deployment]) -> Result<Self, RetireError> {
        let relays = admin.reports().await?.relays.map_err(unreadable)?;
        let remaining = remaining.iter().filter(|it| it.broker == broker).map(|it| it.subscription());
        let remaining = remaining.collect::<Result<_, _>>().map_err(BrokerError::from)?;
        Ok(Self {
            events: admin.control.unpublished_events().await?,
            relays: relays.into_iter().filter_map(|relay| relay.heartbeat.target).collect(),
            broker,
            remaining,
        })
    }

    fn count_only_for(&self, subscription: &Subscription, events: &[UnpublishedEvents]) -> u64 {
        let is_lost = |UnpublishedEvents { destination, .. }: &&UnpublishedEvents| {
            let is_lost_with = |prefix: &str| {
                let destination = destination.clone().with_topic_prefix(prefix);
                subscription.receives(&destination)
                    && !self.remaining.iter().any(|it| it.receives(&destination))
            };
            let mut relays =
                self.relays.iter().filter(|it| it.destinations.includes(&destination.name)).peekable();
            if relays.peek().is_none() {
                return is_lost_with(subscription.topic_prefix());
            }
            relays.any(|relay| relay.broker.kind == self.broker && is_lost_with(&relay.topic_prefix))
        };
        events.iter().filter(is_lost).map(|it| it.events).sum()
    }
}

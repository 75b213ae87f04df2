//! Refuses a subscription that replaces a source, a broker or a binding whose messages would be left behind.
//!
//! Only a start that adds something is a replacement. One that only drops a source, or returns to a recorded one, may be a rollback.

use aftercommit_core::driver::inert;
use aftercommit_core::{Broker, ConfigError, SourceState, StoreError, Subscription};

use super::announce::Extent;
use super::{Deployment, Stage};
use crate::control::{ConsumerControl, InstanceState};
use crate::error::ConsumerError;

const CONFIRM: &str = "or set confirm_new_source to start all the same";

pub(super) struct SourceCheck<'a> {
    pub(super) control: &'a dyn ConsumerControl,
    pub(super) broker: &'a dyn Broker,
    pub(super) known: &'a [Deployment],
    /// Those that are starting.
    pub(super) subscriptions: &'a [Subscription],
    pub(super) extent: Extent,
}

impl SourceCheck<'_> {
    /// Checks a new source of a consumer that has run.
    pub(super) async fn check_new(&self, new: &Subscription) -> Result<(), ConsumerError> {
        if new.is_confirmed_source {
            return Ok(());
        }
        let identity = self.broker.identity();
        let is_dropped = |record: &&Deployment| {
            let is_read = self.subscriptions.iter().any(|it| record.is_of(it, &identity.kind));
            // A move from PostgreSQL has its own checks.
            let is_moved = record.is_queue_elsewhere(new, &identity);
            record.consumer == new.consumer.as_str() && record.has_run() && !is_read && !is_moved
        };
        let dropped = Vec::from_iter(self.known.iter().filter(is_dropped));
        for earlier in dropped {
            let is_elsewhere = earlier.broker_identity().differs_from(&identity);
            // A move between brokers runs instances on both, and another call of this process may have started the earlier source.
            let may_stay = is_elsewhere || self.extent == Extent::Some;
            if may_stay && self.is_running(earlier).await? {
                continue;
            }
            if is_elsewhere {
                return Err(other_broker(new, earlier, self.broker));
            }
            let left = self.left_behind(earlier, new).await?;
            if !left.is_empty() {
                let reason = format!(
                    "{} would read {} instead of {}, which has {}; read both until that is drained, and then run `aftercommit consumer \
                     retire` for it, {CONFIRM}",
                    new.name(),
                    new.source,
                    inert(&earlier.source),
                    left.join(" and "),
                );
                return Err(refusal(reason));
            }
        }
        Ok(())
    }

    /// Checks a recorded source, which may have another broker or other bindings now.
    pub(super) async fn check_known(
        &self,
        now: &Subscription,
        record: &Deployment,
    ) -> Result<(), ConsumerError> {
        if now.is_confirmed_source || record.stage != Stage::Started {
            return Ok(());
        }
        let identity = self.broker.identity();
        if record.broker_identity().differs_from(&identity) && !record.is_queue_elsewhere(now, &identity) {
            // Another address of the same broker, as after a failover, still has the source.
            let is_missing = self.broker.source_state(now).await? == SourceState::Missing;
            if is_missing && !self.is_running(record).await? {
                return Err(other_broker(now, record, self.broker));
            }
        }
        let history = &record.wiring;
        let earlier = Vec::from_iter(
            record.bindings.iter().chain(&history.dropped_bindings).chain(&history.removed_bindings),
        );
        let added = now.bindings.iter().find(|it| !earlier.contains(&&(it.from.clone(), it.key.clone())));
        let has_dropped = record.known_bindings().iter().any(|it| !now.bindings.contains(it));
        let Some(added) = added.filter(|_| has_dropped) else { return Ok(()) };
        let events = self.missed_events(&record.subscription()?, now).await?;
        if events == 0 {
            return Ok(());
        }
        Err(refusal(format!(
            "{} would replace a binding of {} with {added}, and miss {events} pending or scheduled events; keep both bindings until \
             those are published, {CONFIRM}",
            now.name(),
            now.source,
        )))
    }

    async fn is_running(&self, record: &Deployment) -> Result<bool, StoreError> {
        let mut instances = self.control.instances(None).await?;
        instances.retain(|it| it.consumer == record.consumer && it.source == record.source);
        Ok(instances.iter().any(|it| it.state != InstanceState::Unresponsive))
    }

    /// Describes what only the earlier source would deliver.
    async fn left_behind(
        &self,
        record: &Deployment,
        new: &Subscription,
    ) -> Result<Vec<String>, ConsumerError> {
        let earlier = record.subscription()?;
        let mut left = Vec::new();
        if self.broker.source_state(&earlier).await? != SourceState::Missing {
            match self.broker.lag(&earlier).await {
                Ok(Some(0)) => {}
                Ok(Some(messages)) => left.push(format!("a backlog of {messages} messages")),
                Err(error) if error.is_retryable() => return Err(error.into()),
                _ => left.push("a backlog of unknown size".to_owned()),
            }
        }
        let mut stored = self.control.backlogs().await?.stored.unwrap_or_default();
        stored.retain(|it| it.consumer == record.consumer && it.source == record.source);
        let stored: u64 = stored.iter().map(|it| it.messages).sum();
        if stored > 0 {
            left.push(format!("{stored} stored retries or dead letters"));
        }
        let events = self.missed_events(&earlier, new).await?;
        if events > 0 {
            left.push(format!("{events} pending or scheduled events"));
        }
        Ok(left)
    }

    /// Counts the unpublished events that would reach the consumer only through the earlier subscription.
    async fn missed_events(&self, earlier: &Subscription, new: &Subscription) -> Result<u64, StoreError> {
        let own = Vec::from_iter(self.subscriptions.iter().filter(|it| it.consumer == new.consumer));
        let mut missed = 0;
        for unpublished in self.control.unpublished_events().await? {
            let destination = unpublished.destination.with_topic_prefix(new.topic_prefix());
            if earlier.receives(&destination) && !own.iter().any(|it| it.receives(&destination)) {
                missed += unpublished.events;
            }
        }
        Ok(missed)
    }
}

fn other_broker(new: &Subscription, earlier: &Deployment, broker: &dyn Broker) -> ConsumerError {
    refusal(format!(
        "{} would read {} on {} instead of {} on {}, which may have a backlog and has no running instance; keep an instance there \
         until it is drained, run `aftercommit consumer retire` for it, {CONFIRM}",
        new.name(),
        new.source,
        broker.identity(),
        inert(&earlier.source),
        inert(earlier.broker_identity()),
    ))
}

fn refusal(reason: String) -> ConsumerError {
    ConfigError::Invalid { what: "the change of source", reason }.into()
}

//! [`ConsumerControl`], with the statements of pauses, heartbeats, activity and successes.

use std::time::Duration;

use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::driver::facts::Loss;
use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::driver::audit::{AuditEntry, AuditFilter, Change, Discarded, Progress};
use aftercommit_inbox::driver::control::facts::{Backlogs, RecordedLoss, Reports, UnpublishedEvents};
use aftercommit_inbox::driver::control::{Activity, ConsumerControl, ERASED, Instance, InstanceState, Pause};
use aftercommit_inbox::driver::deployment::Deployment;
use async_trait::async_trait;
use time::OffsetDateTime;

use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::message_keys;
use crate::store::Tables;
use crate::{audit, deployments, facts};

fn key_of(instance: &Instance) -> [String; 3] {
    [instance.consumer.clone(), instance.source.clone(), instance.id.clone()]
}

fn current_minute(db: &Engine) -> i64 {
    db.now().unix_timestamp() / 60
}

pub(crate) fn instances(db: &Engine, consumer: Option<&ConsumerName>) -> Vec<Instance> {
    let [overdue, expired] =
        [Instance::UNRESPONSIVE_AFTER, Instance::EXPIRES_AFTER].map(|age| Some(db.ago(age)));
    let mut rows = Vec::from_iter(db.instances.iter().map(|(_, row)| row.clone()));
    rows.retain(|row| row.seen_at >= expired && consumer.is_none_or(|name| name.as_str() == row.consumer));
    rows.iter_mut()
        .filter(|row| row.seen_at < overdue)
        .for_each(|row| row.state = InstanceState::Unresponsive);
    rows
}

fn heartbeat(db: &mut Engine, mut instance: Instance) -> Executed {
    let key = key_of(&instance);
    let now = Some(db.now());
    instance.last_error = instance.last_error.map(|error| readable(&error, MAX_ERROR));
    (instance.started_at, instance.seen_at) =
        (db.instances.lock(&key)?.map_or(now, |row| row.started_at), now);
    db.instances.put(&key, instance)
}

fn has_outdated_error(row: &Instance, overdue: OffsetDateTime) -> bool {
    row.last_error.is_some() && row.seen_at < Some(overdue)
}

fn clear_errors(row: &mut Instance) {
    row.last_error = None;
    row.last_error_at = None;
    row.conditions.clear();
}

fn erase_errors(db: &mut Engine, is_dry_run: bool) -> Executed<u64> {
    let stored = Vec::from_iter(db.failures.iter().filter_map(|(_, row)| row.message_key()));
    let attempts = db.attempts.keys_where(|key, row| {
        row.last_error.as_ref().is_some_and(|it| it != ERASED) && !stored.contains(key)
    });
    let overdue = db.ago(Instance::UNRESPONSIVE_AFTER);
    let instances = db.instances.keys_where(|_, row| has_outdated_error(row, overdue));
    if !is_dry_run {
        for key in &attempts {
            db.attempts.update(key, |row| row.last_error = Some(ERASED.to_owned()))?;
        }
        db.instances.update_where(|row| has_outdated_error(row, overdue), clear_errors)?;
    }
    Ok((attempts.len() + instances.len()) as u64)
}

fn record_activity(db: &mut Engine, mut activity: Activity) -> Executed {
    let last_listed = Some(db.ago(Instance::EXPIRES_AFTER));
    db.instances.delete_where(|_, row| row.consumer == activity.consumer && row.seen_at < last_listed)?;
    let overdue = db.ago(Instance::UNRESPONSIVE_AFTER);
    db.instances.update_where(
        |row| row.consumer == activity.consumer && has_outdated_error(row, overdue),
        clear_errors,
    )?;
    let key = (activity.consumer.clone(), activity.source.clone(), current_minute(db));
    let expired = key.2 - Activity::MINUTES.cast_signed();
    db.activity
        .delete_where(|(consumer, _, minute), _| *minute <= expired && *consumer == activity.consumer)?;
    if let Some(earlier) = db.activity.lock(&key)? {
        activity.handled += earlier.handled;
        activity.retried += earlier.retried;
        activity.dead_lettered += earlier.dead_lettered;
    }
    db.activity.put(&key, activity)
}

pub(crate) fn activity(db: &Engine) -> Vec<Activity> {
    let rows = db.activity.iter().map(|((.., minute), row)| {
        let mut row = row.clone();
        row.minutes_ago = (current_minute(db) - minute).try_into().unwrap_or(0);
        row
    });
    rows.collect()
}

#[async_trait]
impl ConsumerControl for Tables {
    async fn pause(&self, consumer: &ConsumerName, reason: &str) -> Result<(), StoreError> {
        let (consumer, reason) = (consumer.clone(), readable(reason, MAX_ERROR));
        let pause = move |db: &mut Engine| {
            let mut first = Pause::default();
            (first.consumer, first.since) = (consumer.as_str().to_owned(), Some(db.now()));
            db.pauses.upsert(&consumer, first, |row| row.reason.clone_from(&reason))
        };
        self.0.change_durably("pausing a consumer", pause).await
    }

    async fn resume(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
        let consumer = consumer.clone();
        let resume = move |db: &mut Engine| db.pauses.delete_if(&consumer, |_| true);
        Ok(self.0.change_durably("resuming a consumer", resume).await?.is_some())
    }

    async fn pauses(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Pause>, StoreError> {
        let pauses = |db: &Engine| match consumer {
            Some(consumer) => Vec::from_iter(db.pauses.get(consumer).cloned()),
            None => db.pauses.iter().map(|(_, row)| row.clone()).collect(),
        };
        self.0.read("reading pauses", pauses).await
    }

    async fn instances(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Instance>, StoreError> {
        self.0.read("listing instances", |db| instances(db, consumer)).await
    }

    async fn heartbeat(&self, instance: &Instance) -> Result<(), StoreError> {
        let instance = instance.clone();
        self.0.autocommit("recording a heartbeat", move |db| heartbeat(db, instance.clone())).await
    }

    async fn deregister(&self, instance: &Instance) -> Result<(), StoreError> {
        let key = key_of(instance);
        self.0.autocommit("deregistering an instance", move |db| db.instances.delete(&key)).await
    }

    async fn record_activity(&self, activity: &Activity) -> Result<(), StoreError> {
        let activity = activity.clone();
        self.0.autocommit("recording the activity", move |db| record_activity(db, activity.clone())).await
    }

    async fn record_success(
        &self,
        consumer: &ConsumerName,
        source: &str,
        age: Duration,
    ) -> Result<(), StoreError> {
        let key = (consumer.clone(), source.to_owned());
        let record = move |db: &mut Engine| {
            let began = db.ago(age);
            db.successes.upsert(&key, began, |latest| *latest = began.max(*latest))
        };
        self.0.autocommit("recording a success", record).await
    }

    async fn last_success(
        &self,
        consumer: &ConsumerName,
        source: &str,
    ) -> Result<Option<Duration>, StoreError> {
        let key = (consumer.clone(), source.to_owned());
        let age = |db: &Engine| Some((db.now() - *db.successes.get(&key)?).try_into().unwrap_or_default());
        self.0.read("reading the last success", age).await
    }

    async fn reports(&self) -> Result<Reports, StoreError> {
        self.0.read("reading the status", facts::reports).await
    }

    async fn backlogs(&self) -> Result<Backlogs, StoreError> {
        self.0.read("reading the status", facts::backlogs).await
    }

    /// It has no outbox.
    async fn unpublished_events(&self) -> Result<Vec<UnpublishedEvents>, StoreError> {
        Ok(Vec::new())
    }

    async fn missed_events(&self, _: &ConsumerName, _: &str) -> Result<Vec<UnpublishedEvents>, StoreError> {
        Ok(Vec::new())
    }

    async fn record_losses(
        &self,
        consumer: &ConsumerName,
        source: &str,
        losses: &[Loss],
    ) -> Result<(), StoreError> {
        let consumer = consumer.to_string();
        let source = source.to_owned();
        let losses = losses.to_vec();
        let record = move |db: &mut Engine| {
            losses.iter().try_for_each(|loss| facts::record_loss(db, &consumer, &source, loss))
        };
        self.0.change_durably("recording a loss", record).await
    }

    async fn delete_losses(&self, losses: &[RecordedLoss]) -> Result<(), StoreError> {
        let losses = losses.to_vec();
        let delete = move |db: &mut Engine| db.losses.delete_where(|_, row| losses.contains(row));
        self.0.change_durably("acknowledging losses", delete).await
    }

    async fn forget_source(&self, consumer: &ConsumerName, source: &str) -> Result<(), StoreError> {
        let consumer = consumer.to_string();
        let source = source.to_owned();
        self.0
            .change_durably("forgetting a source", move |db| facts::forget_source(db, &consumer, &source))
            .await
    }

    /// Without an outbox, no relay has run.
    async fn forget_relays(&self) -> Result<u64, StoreError> {
        self.0.change_durably("forgetting the relays", |_| Ok(0)).await
    }

    async fn erase_errors(&self, is_dry_run: bool) -> Result<u64, StoreError> {
        self.0.change_durably("erasing error texts", move |db| erase_errors(db, is_dry_run)).await
    }

    async fn deployments(&self) -> Result<Vec<Deployment>, StoreError> {
        self.0.read("reading the deployments", deployments::all).await
    }

    async fn add_deployment(&self, deployment: &Deployment) -> Result<(), StoreError> {
        let row = deployment.clone();
        let add =
            move |db: &mut Engine| db.deployments.upsert(&deployments::key_of(&row), row.clone(), |_| ());
        self.0.change_durably("recording a deployment", add).await
    }

    async fn replace_deployment(&self, deployment: &Deployment) -> Result<(), StoreError> {
        let row = deployment.clone();
        let replace = move |db: &mut Engine| db.deployments.put(&deployments::key_of(&row), row.clone());
        self.0.change_durably("recording a deployment", replace).await
    }

    async fn forget_deployment(&self, deployment: &Deployment) -> Result<(), StoreError> {
        let key = deployments::key_of(deployment);
        self.0.change_durably("forgetting a deployment", move |db| db.deployments.delete(&key)).await
    }

    /// It has no tables of an application.
    async fn appending_triggers(&self, _: &[String]) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }

    async fn begin_rebuild(
        &self,
        consumer: &ConsumerName,
        tables: &[String],
        max_records: u64,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<u64, StoreError> {
        deployments::begin_rebuild(&self.0, consumer, tables, max_records)
            .await
            .inspect(|records| progress(*records))
    }

    async fn is_rebuilding(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
        self.0
            .read("looking for a rebuild", |db| db.rebuilds.iter().any(|((name, _), ())| name == consumer))
            .await
    }

    async fn ids_to_rebuild(
        &self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<String>, StoreError> {
        let keys = message_keys(consumer, ids);
        let find = |db: &Engine| {
            keys.iter().filter(|key| db.rebuilds.contains(key)).map(|(_, id)| id.to_string()).collect()
        };
        self.0.read("reading the ids to rebuild", find).await
    }

    async fn delete_rebuilt_ids(&self, consumer: &ConsumerName) -> Result<usize, StoreError> {
        let consumer = consumer.clone();
        self.0.change("deleting rebuilt ids", move |db| deployments::delete_rebuilt_ids(db, &consumer)).await
    }

    async fn begin_change(&self, change: &Change) -> Result<i64, StoreError> {
        let change = change.clone();
        self.0
            .change_durably("recording a change in the audit log", move |db| audit::begin(db, &change))
            .await
    }

    async fn update_change(&self, id: i64, progress: &Progress) -> Result<bool, StoreError> {
        let progress = progress.clone();
        self.0.change_durably("updating the audit log", move |db| audit::update(db, id, &progress)).await
    }

    async fn request_stop(&self, id: i64, operator: &str) -> Result<(), StoreError> {
        let operator = operator.to_owned();
        self.0.change_durably("requesting a stop", move |db| audit::request_stop(db, id, &operator)).await
    }

    async fn changes(&self, filter: &AuditFilter, limit: usize) -> Result<Vec<AuditEntry>, StoreError> {
        self.0.read("reading the audit log", |db| audit::entries(db, filter, limit)).await
    }

    async fn add_discarded(&self, id: i64, messages: &[Discarded]) -> Result<(), StoreError> {
        let messages = messages.to_vec();
        let add = move |db: &mut Engine| {
            messages.iter().try_for_each(|message| db.discards.put(&(id, message.number), message.clone()))
        };
        self.0.change_durably("recording discarded messages in the audit log", add).await
    }

    async fn withdraw_discarded(&self, id: i64, numbers: &[u64]) -> Result<(), StoreError> {
        let numbers = numbers.to_vec();
        let withdraw =
            move |db: &mut Engine| numbers.iter().try_for_each(|number| db.discards.delete(&(id, *number)));
        self.0.change_durably("updating the audit log", withdraw).await
    }

    async fn discarded(&self, id: i64, after: u64, limit: usize) -> Result<Vec<Discarded>, StoreError> {
        self.0
            .read("reading the audit log", |db| {
                audit::discarded(db, id, after).take(limit).cloned().collect()
            })
            .await
    }
}

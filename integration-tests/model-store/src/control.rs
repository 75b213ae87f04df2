//! Pauses, heartbeats, activity and successes.

use std::time::Duration;

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::control::facts::FactStore;
use aftercommit_inbox::control::{Activity, ConsumerControl, Instance, InstanceState, Pause};
use aftercommit_inbox::deployment::DeploymentStore;
use async_trait::async_trait;

use crate::engine::Engine;
use crate::error::Executed;
use crate::store::Tables;

fn key_of(instance: &Instance) -> [String; 3] {
    [instance.consumer.clone(), instance.source.clone(), instance.id.clone()]
}

fn current_minute(db: &Engine) -> i64 {
    db.now().unix_timestamp() / 60
}

fn instances(db: &Engine, consumer: Option<&ConsumerName>) -> Vec<Instance> {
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
    let (key, now, expired) = (key_of(&instance), Some(db.now()), Some(db.ago(Instance::EXPIRES_AFTER)));
    db.instances.delete_where(|_, row| row.consumer == instance.consumer && row.seen_at < expired)?;
    instance.last_error = instance.last_error.map(|error| readable(&error, MAX_ERROR));
    (instance.started_at, instance.seen_at) =
        (db.instances.lock(&key)?.map_or(now, |row| row.started_at), now);
    db.instances.put(&key, instance)
}

fn record_activity(db: &mut Engine, mut activity: Activity) -> Executed {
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

fn activity(db: &Engine) -> Vec<Activity> {
    let rows = db.activity.iter().map(|((.., minute), row)| {
        let mut row = row.clone();
        row.minutes_ago = (current_minute(db) - minute).try_into().unwrap_or(0);
        row
    });
    rows.collect()
}

#[async_trait]
impl ConsumerControl for Tables {
    async fn check(&self) -> Result<(), StoreError> {
        self.0.check_tables().await
    }

    fn facts(&self) -> Option<&dyn FactStore> {
        Some(self)
    }

    fn deployments(&self) -> Option<&dyn DeploymentStore> {
        Some(self)
    }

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
        self.0
            .session()
            .await?
            .autocommit("recording a heartbeat", move |db| heartbeat(db, instance.clone()))
            .await
    }

    async fn deregister(&self, instance: &Instance) -> Result<(), StoreError> {
        let key = key_of(instance);
        self.0
            .session()
            .await?
            .autocommit("deregistering an instance", move |db| db.instances.delete(&key))
            .await
    }

    async fn record_activity(&self, activity: &Activity) -> Result<(), StoreError> {
        let activity = activity.clone();
        self.0
            .session()
            .await?
            .autocommit("recording the activity", move |db| record_activity(db, activity.clone()))
            .await
    }

    async fn activity(&self) -> Result<Vec<Activity>, StoreError> {
        self.0.read("reading the activity", activity).await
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
        self.0.session().await?.autocommit("recording a success", record).await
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
}

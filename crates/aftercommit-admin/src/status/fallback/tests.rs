use std::sync::Arc;

use aftercommit_core::{ConsumerName, Fault, StoreError};
use aftercommit_inbox::control::{Activity, ConsumerControl, Instance, Pause};
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use async_trait::async_trait;
use tempfile::TempDir;

use crate::Admin;
use crate::status::Kind;

const ROWS: &str = "
    INSERT INTO inbox_instances (consumer_name, source, instance, state, started_at, seen_at)
        VALUES ('billing', 'orders', 'x', 'running', '2020-01-01T00:00:00.000Z', '2100-01-01T00:00:00.000Z');
    INSERT INTO inbox_failures (fingerprint, consumer_name, source, key_id, state, size, envelope) VALUES
        ('1', 'billing', 'orders', 'a', 'dead', 0, ''), ('2', 'billing', 'orders', 'b', 'dead', 0, ''),
        ('3', 'billing', 'orders', 'c', 'retrying', 0, ''), ('4', 'stock', 'orders', 'd', 'dead', 0, '');
    INSERT INTO inbox_failure_keys (key_id, consumer_name, source, due_at)
        VALUES ('c', 'billing', 'orders', '2020-01-01T00:00:00.000Z');
    INSERT INTO outbox_events (destination, status) VALUES ('orders', 'failed')";

/// Forwards only the required methods, and can fail to read the activity.
struct Wrapper(Arc<dyn ConsumerControl>, Option<Fault>);

#[async_trait]
impl ConsumerControl for Wrapper {
    async fn check(&self) -> Result<(), StoreError> {
        self.0.check().await
    }

    async fn pause(&self, consumer: &ConsumerName, reason: &str) -> Result<(), StoreError> {
        self.0.pause(consumer, reason).await
    }

    async fn resume(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
        self.0.resume(consumer).await
    }

    async fn pauses(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Pause>, StoreError> {
        self.0.pauses(consumer).await
    }

    async fn instances(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Instance>, StoreError> {
        self.0.instances(consumer).await
    }

    async fn heartbeat(&self, instance: &Instance) -> Result<(), StoreError> {
        self.0.heartbeat(instance).await
    }

    async fn deregister(&self, instance: &Instance) -> Result<(), StoreError> {
        self.0.deregister(instance).await
    }

    async fn record_activity(&self, activity: &Activity) -> Result<(), StoreError> {
        self.0.record_activity(activity).await
    }

    async fn activity(&self) -> Result<Vec<Activity>, StoreError> {
        match self.1 {
            Some(fault) => Err(StoreError::new(fault, "denied")),
            None => self.0.activity().await,
        }
    }
}

async fn open(activity_fault: Option<Fault>) -> (TempDir, Admin) {
    let folder = tempfile::tempdir().unwrap();
    let store =
        SqliteInbox::open(folder.path().join("shop.db"), SqliteInboxOptions::default()).await.unwrap();
    store.migrate().await.unwrap();
    sqlx::raw_sql(ROWS).execute(store.pool()).await.unwrap();
    let admin = Admin::new(store.clone(), store.outbox()).unwrap();
    (folder, Admin { control: Arc::new(Wrapper(admin.control, activity_fault)), ..admin })
}

#[tokio::test]
async fn unreadable_activity_hides_no_consumer() {
    let (_folder, admin) = open(Some(Fault::Schema)).await;
    let billing = admin.consumers().await.unwrap().remove(0);
    assert_eq!((billing.instances.len(), billing.activity_error.as_deref()), (1, Some("denied")));
}

#[tokio::test]
async fn unavailable_database_is_an_error() {
    let (_folder, admin) = open(Some(Fault::Unavailable)).await;
    assert_eq!(admin.status().await.unwrap_err().fault(), Fault::Unavailable);
}

#[tokio::test]
async fn messages_and_events_are_counted_and_the_rest_is_unknown() {
    let (_folder, admin) = open(None).await;
    let (unknown, known): (Vec<_>, Vec<_>) =
        admin.status().await.unwrap().findings.into_iter().partition(|it| it.kind == Kind::Unknown);
    assert_eq!(
        Vec::from_iter(known.iter().filter_map(|it| it.what.split(" for ").next())),
        [
            "billing has stored messages from orders that no instance has taken",
            "billing has 2 dead letters",
            "stock has 1 dead letter",
            "the outbox has 1 failed event",
        ]
    );
    let names_the_method =
        unknown.iter().map(|it| it.detail.as_ref().unwrap().contains("ConsumerControl::facts"));
    assert_eq!(Vec::from_iter(names_the_method), [true, true]);
}

//! The inbox without a broker.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use aftercommit_conformance::driver::store::{Act, Lost};
use aftercommit_core::{Failure, Fault};
use aftercommit_inbox::driver::retention::ProgressReport;
use aftercommit_inbox::{ConsumerError, Deduplicator, OnceError, Retention};
use aftercommit_sql::PgInbox;
use futures_util::future::{FutureExt as _, join_all};
use tokio::sync::Notify;

use crate::database::{Database, HOUR, Store, billing};
use crate::harness::eventually;

on_each_database!(
    concurrent_duplicates_have_one_effect_and_wait_for_its_commit,
    failed_call_is_rolled_back_and_a_waiting_duplicate_is_applied,
    dropped_or_timed_out_call_is_rolled_back,
    deadline_includes_waiting_for_a_lane_or_another_call,
    closure_that_ends_the_transaction_is_not_reported_as_applied,
    ids_are_validated_and_scoped_by_consumer,
    retention_prunes_unless_a_source_of_the_consumer_is_behind,
    invalid_settings_are_refused,
);

async fn instance<S: Store>(database: &Database<S>) -> Deduplicator<S> {
    Deduplicator::builder(database.other_store().await, "billing").start().await.unwrap()
}

async fn act<S: Store>(database: &Database<S>, db: &mut S::Connection, act: Act<'_>) -> Result<(), Failure> {
    database.sandbox.act(db, act).await.map_err(|error| Failure::caused_by("the statement failed", error))
}

async fn apply<S: Store>(
    database: &Database<S>,
    inbox: &Deduplicator<S>,
    id: &str,
) -> Result<Option<()>, OnceError> {
    inbox.once(id, async |db| act(database, db, Act::Effect(id)).await).await
}

async fn concurrent_duplicates_have_one_effect_and_wait_for_its_commit<S: Store>(database: &Database<S>) {
    let instances = [instance(database).await, instance(database).await, instance(database).await];
    let (calls, entered, release) = (AtomicUsize::new(0), Notify::new(), Notify::new());
    let duplicate = async |inbox: &Deduplicator<S>| {
        let effect = async |db: &mut S::Connection| {
            calls.fetch_add(1, SeqCst);
            act(database, db, Act::Effect("paid")).await?;
            entered.notify_one();
            release.notified().await;
            Ok(())
        };
        let result = inbox.once("evt-1", effect).await.unwrap();
        assert!(
            database.sandbox.effects().await.unwrap().contains(&"paid".to_owned()),
            "returned before the commit"
        );
        result
    };
    let others = async {
        entered.notified().await;
        if database.store.max_sessions() > 1 {
            // One duplicate per instance waits in the database. The others hold no lane, so other ids proceed.
            eventually(async || database.sandbox.open_transactions().await.unwrap(), instances.len()).await;
            for (inbox, id) in instances.iter().zip(["a", "b", "c"]) {
                assert_eq!(apply(database, inbox, id).await.unwrap(), Some(()));
            }
        }
        release.notify_one();
    };
    let (results, ()) = tokio::join!(join_all(instances.iter().cycle().take(50).map(duplicate)), others);
    assert_eq!((results.iter().flatten().count(), calls.load(SeqCst)), (1, 1));
    assert_eq!(
        database.sandbox.effects().await.unwrap().iter().filter(|effect| *effect == "paid").count(),
        1
    );
}

async fn failed_call_is_rolled_back_and_a_waiting_duplicate_is_applied<S: Store>(database: &Database<S>) {
    let (inbox, other) = (instance(database).await, instance(database).await);
    for (id, failure, is_retryable) in
        [("a", Failure::transient("later"), true), ("b", Failure::poison("never"), false)]
    {
        let entered = Notify::new();
        let fail = async |db: &mut S::Connection| {
            entered.notify_one();
            act(database, db, Act::Effect("undone")).await?;
            Err::<(), _>(failure)
        };
        let duplicate = async {
            entered.notified().await;
            apply(database, &other, id).await
        };
        let (failed, duplicate) = tokio::join!(inbox.once(id, fail), duplicate);
        let error = failed.unwrap_err();
        assert!(matches!(error, OnceError::Failed(_)) && error.is_retryable() == is_retryable, "{error:?}");
        assert_eq!(duplicate.unwrap(), Some(()));
    }
    assert_eq!(database.sandbox.effects().await.unwrap(), ["a", "b"]);
}

async fn dropped_or_timed_out_call_is_rolled_back<S: Store>(database: &Database<S>) {
    let entered = Notify::new();
    let hang = async |db: &mut S::Connection| {
        act(database, db, Act::Effect("undone")).await?;
        entered.notify_one();
        std::future::pending::<Result<(), Failure>>().await
    };
    let inbox =
        Deduplicator::builder(database.other_store().await, "billing").lanes(1).start().await.unwrap();
    tokio::select! {
        result = inbox.once("a", &hang) => panic!("{result:?}"),
        () = entered.notified() => {}
    }
    assert_eq!(apply(database, &inbox, "a").await.unwrap(), Some(()));

    let short_deadline =
        Deduplicator::builder(database.other_store().await, "billing").deadline(Duration::from_millis(50));
    let error = short_deadline.start().await.unwrap().once("b", &hang).await.unwrap_err();
    assert!(matches!(error, OnceError::DeadlineExceeded(_)) && error.is_retryable(), "{error:?}");
    assert_eq!(apply(database, &inbox, "b").await.unwrap(), Some(()));
    assert_eq!(database.sandbox.effects().await.unwrap(), ["a", "b"]);
}

async fn deadline_includes_waiting_for_a_lane_or_another_call<S: Store>(database: &Database<S>) {
    let (first, entered, release) = (instance(database).await, Notify::new(), Notify::new());
    let builder = Deduplicator::builder(database.other_store().await, "billing");
    let second = builder.lanes(1).deadline(Duration::from_millis(200)).start().await.unwrap();
    let hold = async |_: &mut S::Connection| {
        entered.notify_one();
        release.notified().await;
        Ok(())
    };
    let waiting = async {
        entered.notified().await;
        // This call waits for the claim. While it is not polled, it keeps the id and the only lane.
        let mut claiming = Box::pin(apply(database, &second, "a"));
        assert!(claiming.as_mut().now_or_never().is_none());
        let (same_id, other_id) = tokio::join!(apply(database, &second, "a"), apply(database, &second, "b"));
        for result in [same_id, other_id, claiming.await, apply(database, &second, "a").await] {
            assert!(matches!(result, Err(OnceError::DeadlineExceeded(_))), "{result:?}");
        }
        release.notify_one();
    };
    assert_eq!(tokio::join!(first.once("a", hold), waiting).0.unwrap(), Some(()));
    assert_eq!(apply(database, &first, "b").await.unwrap(), Some(()));
    assert_eq!(database.sandbox.effects().await.unwrap(), ["b"]);
}

async fn closure_that_ends_the_transaction_is_not_reported_as_applied<S: Store>(database: &Database<S>) {
    let inbox = instance(database).await;
    let roll_back = async |db: &mut S::Connection| {
        act(database, db, Act::Effect("undone")).await?;
        act(database, db, Act::Rollback).await
    };
    let error = inbox.once("a", roll_back).await.unwrap_err();
    match &error {
        OnceError::Store(error) => assert_eq!((error.fault(), S::REFUSES_ROLLBACK), (Fault::Aborted, false)),
        other => assert!(matches!(other, OnceError::Failed(_)) && S::REFUSES_ROLLBACK, "{other:?}"),
    }
    assert_eq!(apply(database, &inbox, "a").await.unwrap(), Some(()));
    assert_eq!(database.sandbox.effects().await.unwrap(), ["a"]);
}

async fn ids_are_validated_and_scoped_by_consumer<S: Store>(database: &Database<S>) {
    let inbox = instance(database).await;
    for id in ["", &"x".repeat(256), "a\0b"] {
        let error = apply(database, &inbox, id).await.unwrap_err();
        assert!(matches!(error, OnceError::Id(_)) && !error.is_retryable(), "{error:?}");
    }
    let other = Deduplicator::builder(database.other_store().await, "shipping").start().await.unwrap();
    for (inbox, id, expected) in
        [(&inbox, "a", Some(())), (&inbox, "A", Some(())), (&other, "a", Some(())), (&inbox, "a", None)]
    {
        assert_eq!(apply(database, inbox, id).await.unwrap(), expected, "{id}");
    }
}

async fn retention_prunes_unless_a_source_of_the_consumer_is_behind<S: Store>(database: &Database<S>) {
    let mut behind = ProgressReport::new(billing(), "kafka", "orders", "another instance");
    behind.consumed_through = Some(time::OffsetDateTime::now_utc() - HOUR);
    database.store.record_progress(&behind).await.unwrap();
    let inbox = instance(database).await;
    apply(database, &inbox, "before the backlog").await.unwrap();
    database.pass(HOUR * 2).await;
    apply(database, &inbox, "during the backlog").await.unwrap();
    database.pass(HOUR / 2).await;

    let builder = Deduplicator::builder(database.other_store().await, "billing");
    let _pruning = builder.retention(Duration::from_secs(5)).start().await.unwrap();
    let ids = async || Vec::from_iter(database.sandbox.claims().await.unwrap().into_iter().map(|(_, id)| id));
    eventually(&ids, vec!["during the backlog".to_owned()]).await;
    database.store.forget_progress(&billing(), "kafka", "orders").await.unwrap();
    eventually(&ids, Vec::new()).await;
}

async fn invalid_settings_are_refused<S: Store>(database: &Database<S>) {
    let builder = async |name| Deduplicator::builder(database.other_store().await, name);
    for invalid in [
        builder("").await,
        builder("billing").await.lanes(0),
        builder("billing").await.lanes(5),
        builder("billing").await.deadline(Duration::ZERO),
        builder("billing").await.retention(Retention::days(0)),
    ] {
        assert!(matches!(invalid.start().await, Err(ConsumerError::Config(_))));
    }
}

#[tokio::test]
async fn database_faults_are_classified_and_retrying_the_call_is_safe() {
    let database = Database::postgres().await;
    let inbox = instance(&database).await;
    let fault = |result: Result<Option<()>, OnceError>| match result {
        Err(OnceError::Store(error)) => error.fault(),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        fault(inbox.once("a", async |db| act(&database, db, Act::ForeignConflict).await).await),
        Fault::Conflict
    );
    let ignore_error = async |db: &mut sqlx::PgConnection| act(&database, db, Act::Fail).await.or(Ok(()));
    assert_eq!(fault(inbox.once("a", ignore_error).await), Fault::Aborted);
    assert_eq!(apply(&database, &inbox, "a").await.unwrap(), Some(()));

    database.sandbox.kill().await.unwrap();
    assert_eq!(
        apply(&database, &inbox, "b").await.unwrap(),
        Some(()),
        "an idle connection that was closed is replaced"
    );

    for (id, lost, repeated) in [("c", Lost::Request, Some(())), ("d", Lost::Answer, None)] {
        let interrupted = Deduplicator::builder(database.sandbox.losing(lost).await.unwrap(), "billing")
            .start()
            .await
            .unwrap();
        assert_eq!(fault(apply(&database, &interrupted, id).await), Fault::Unknown);
        assert_eq!(apply(&database, &inbox, id).await.unwrap(), repeated);
    }
    assert_eq!(database.sandbox.effects().await.unwrap(), ["a", "b", "c", "d"]);
    database.remove().await;
}

#[tokio::test]
async fn duplicate_waits_beyond_the_lock_timeout_for_another_process() {
    let database = Database::postgres().await;
    let options =
        aftercommit_sql::PgInboxOptions::default().schema(database.store.schema().await.unwrap()).unwrap();
    let store = PgInbox::with_options(
        database.store.pool().clone(),
        options.lock_timeout(Duration::from_millis(10)).unwrap(),
    );
    let (first, second) =
        (instance(&database).await, Deduplicator::builder(store, "billing").start().await.unwrap());
    let entered = Notify::new();
    let slow = async |db: &mut sqlx::PgConnection| {
        entered.notify_one();
        sqlx::query("SELECT pg_sleep(0.5)").execute(db).await?;
        Ok(())
    };
    let duplicate = async {
        entered.notified().await;
        apply(&database, &second, "a").await
    };
    let (first, duplicate) = tokio::join!(first.once("a", slow), duplicate);
    assert_eq!((first.unwrap(), duplicate.unwrap()), (Some(()), None));
    database.remove().await;
}

#[tokio::test]
async fn sparse_calls_reuse_their_connection() {
    let database = Database::postgres().await;
    let inbox = instance(&database).await;
    let backend = async |db: &mut sqlx::PgConnection| {
        Ok(sqlx::query_scalar::<_, i32>("SELECT pg_backend_pid()").fetch_one(db).await?)
    };
    let first = inbox.once("a", backend).await.unwrap();
    // Longer than a surplus connection is kept.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    assert_eq!(inbox.once("b", backend).await.unwrap(), first);
    database.remove().await;
}

//! The activity that consumers record for operators, and the audit log.

use std::time::Duration;

use aftercommit_core::{Failure, FailureStorage, RetryPolicy};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::audit::{AuditFilter, Change, Progress, Status};
use aftercommit_inbox::driver::control::Activity;
use aftercommit_model_store::Edit;

use crate::database::{Database, HOUR, SqlStore, Store};
use crate::harness::{Harness, Mode, billing_orders, eventually, message, stop};

on_each_database!(
    with_model [
        activity_is_summed_across_instances_and_kept_for_one_hour,
        audit_log_stores_arbitrary_text_and_stop_requests,
    ],
    consumers_are_found_in_every_table,
);

async fn activity_is_summed_across_instances_and_kept_for_one_hour<S: Store>(database: &Database<S>) {
    let retry = RetryPolicy::new([HOUR]).unwrap();
    let subscription = billing_orders().with_retry(retry).failures_in_database();
    let harness = Harness::new(database, subscription).await;
    let control = database.store.consumer_control();
    for consumer in ["billing", "stopped"] {
        let mut old = Activity::default();
        (old.consumer, old.source, old.handled) = (consumer.to_owned(), "retired".to_owned(), 1000);
        old.failures = FailureStorage::Broker;
        control.record_activity(&old).await.unwrap();
    }
    database.store.edit(Edit::AgeActivity(HOUR)).await;
    harness.recorder.fail("k0-0", 1, Failure::poison);
    harness.recorder.fail("k1-0", 1, Failure::transient);
    let mut running = harness.run(Mode::Single).await;
    for mode in [Mode::Batch, Mode::Lease] {
        running = running.join(harness.run(mode).await);
    }
    harness.send((0..40).map(|key| message(&format!("k{key}"), 0))).await;
    harness.expect(38, &[(State::Dead, 1), (State::Retrying, 1)]).await;
    stop(running).await;

    let totals = async || {
        let minutes = control
            .reports()
            .await
            .unwrap()
            .activity
            .unwrap()
            .into_iter()
            .filter(|it| it.consumer == "billing");
        minutes.fold([0; 3], |[a, b, c], it| [a + it.handled, b + it.retried, c + it.dead_lettered])
    };
    eventually(totals, [38, 1, 1]).await;
    let minutes = control.reports().await.unwrap().activity.unwrap();
    let (first, last) = (&minutes[0], minutes.last().unwrap());
    assert_eq!((first.failures, first.minutes_ago < 5), (FailureStorage::Database, true));
    assert_eq!(
        (&*last.consumer, last.failures, last.minutes_ago >= 60),
        ("stopped", FailureStorage::Broker, true)
    );
}

async fn consumers_are_found_in_every_table<S: SqlStore>(database: &Database<S>) {
    assert_eq!(database.store.consumers().await.unwrap(), [""; 0]);
    let sql = "INSERT INTO {s}.inbox_messages (consumer_name, message_id) VALUES ('b', '1'), ('b', '2'), ('B', '1'); \
        INSERT INTO {s}.inbox_attempts (consumer_name, message_id) VALUES ('b', '3'), ('failing', '1'); \
        INSERT INTO {s}.inbox_leases (consumer_name, message_id, expires_at) VALUES ('leased', '1', {time}); \
        INSERT INTO {s}.inbox_archive (consumer_name, message_id, processed_at) VALUES ('archived', '1', {time}); \
        INSERT INTO {s}.inbox_failures (fingerprint, consumer_name, source, key_id, state, size, envelope, stored_at) \
        VALUES ('f', 'imported', 'orders', 'k', 'dead', 0, '{}', {time})";
    database.store.execute(&sql.replace("{time}", &S::time("2020-01-01"))).await;
    assert_eq!(
        database.store.consumers().await.unwrap(),
        ["B", "archived", "b", "failing", "imported", "leased"]
    );
}

async fn audit_log_stores_arbitrary_text_and_stop_requests<S: Store>(database: &Database<S>) {
    let log = database.store.consumer_control();
    let mut change = Change::default();
    let mut progress = Progress::default();
    let first = log.begin_change(&change).await.unwrap();
    (change.operator, change.target) = ("o'brien\\".to_owned(), "it's {audit} $1 é".to_owned());
    (change.message_id, change.selected) = (Some("m'1".to_owned()), Some(7));
    let second = log.begin_change(&change).await.unwrap();
    (progress.changed, progress.kept, progress.note) = (4, 1, "'; --".to_owned());
    assert!(!log.update_change(second, &progress).await.unwrap());
    for operator in ["alice", "bob"] {
        log.request_stop(second, operator).await.unwrap();
    }
    progress.status = Status::Stopped;
    assert!(log.update_change(second, &progress).await.unwrap());
    database.pass(Duration::from_secs(31)).await;

    let all = log.changes(&AuditFilter::default(), 10).await.unwrap();
    assert_eq!(
        (&all[0].change, &all[0].progress, all[0].stopped_by.as_deref()),
        (&change, &progress, Some("alice"))
    );
    assert_eq!((all.len(), all[1].id, all[1].progress.status), (2, first, Status::Interrupted));
    let [mut older, mut named] = [(); 2].map(|()| AuditFilter::default());
    (older.through, named.message_id) = (Some(first), change.message_id);
    assert_eq!(
        [log.changes(&older, 10).await.unwrap(), log.changes(&named, 10).await.unwrap()],
        [&all[1..], &all[..1]]
    );
}

//! The progress reports and heartbeats of instances.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, Subscription};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::driver::control::{Instance, InstanceState};
use aftercommit_inbox::driver::failures::{Record, Scope};
use aftercommit_inbox::driver::retention::ProgressReport;
use aftercommit_model_store::Edit;

use crate::database::{Database, HOUR, Store, billing};

on_each_database!(
    with_model [
        cutoff_follows_the_slowest_source_and_the_longest_retention,
        successor_replaces_a_report_once_it_has_consumed_past_its_expiry,
        expired_report_stays_until_every_instance_has_passed_it,
        latest_success_of_each_source_is_kept,
        concurrent_calls_get_their_own_results,
        one_instance_gets_the_turn_to_prune,
        turn_to_prune_is_not_repeated_by_a_report_that_started_before_it,
        pruning_resumes_after_the_clock_is_set_back,
        heartbeats_do_not_exhaust_the_pool_during_an_open_transaction,
        instance_without_heartbeats_is_unresponsive_and_then_expires,
    ],
);

fn report(source: &str, instance: &str, hours: Option<u64>) -> ProgressReport {
    let mut report = ProgressReport::new(billing(), "kafka", source, instance);
    report.retention = hours.map(Duration::from_hours);
    report
}

async fn cutoff_follows_the_slowest_source_and_the_longest_retention<S: Store>(db: &Database<S>) {
    const ODD: &str = "re'funds {sources} \\ $1";
    let store = &db.store;
    let (mut orders, mut refunds) = (report("orders", "a", Some(5)), report(ODD, "a", Some(2)));
    let now = store.record_progress(&refunds).await.unwrap().now.replace_nanosecond(0).unwrap();
    (orders.consumed_through, refunds.consumed_through) = (Some(now), Some(now - HOUR));
    assert_eq!(store.record_progress(&orders).await.unwrap().cutoff(), None);
    assert_eq!(store.record_progress(&refunds).await.unwrap().cutoff(), Some(now - 6 * HOUR));
    assert_eq!(db.store.stats(None).await.unwrap()[0].cutoff(HOUR), Some(now - 6 * HOUR));
    store.forget_progress(&billing(), "kafka", ODD).await.unwrap();
    assert_eq!(db.store.retention_states(None).await.unwrap()[0].cutoff(HOUR), Some(now - 5 * HOUR));
    orders.retention = Some(8 * HOUR);
    assert_eq!(store.record_progress(&orders).await.unwrap().cutoff(), Some(now - 8 * HOUR));
}

async fn successor_replaces_a_report_once_it_has_consumed_past_its_expiry<S: Store>(db: &Database<S>) {
    let store = &db.store;
    let (mut killed, mut successor) = (report("orders", "a", Some(5)), report("orders", "b", None));
    let now = store.record_progress(&killed).await.unwrap().now.replace_nanosecond(0).unwrap();
    (killed.consumed_through, killed.expires_in) = (Some(now - HOUR), HOUR);
    store.record_progress(&killed).await.unwrap();
    for (consumed, expected) in [
        (None, (now - HOUR, Some(5 * HOUR))),
        (Some(now + HOUR / 2), (now - HOUR, Some(5 * HOUR))),
        (Some(now + 2 * HOUR), (now + 2 * HOUR, None)),
    ] {
        successor.consumed_through = consumed;
        store.record_progress(&successor).await.unwrap();
        let summary = db.store.retention_states(Some("billing")).await.unwrap().remove(0);
        assert_eq!((summary.caught_up_at.unwrap(), summary.retention), expected);
    }
}

async fn expired_report_stays_until_every_instance_has_passed_it<S: Store>(db: &Database<S>) {
    let store = &db.store;
    let now = store
        .record_progress(&report("orders", "killed", None))
        .await
        .unwrap()
        .now
        .replace_nanosecond(0)
        .unwrap();
    for (instance, consumed, expected) in
        [("slow", now - HOUR, None), ("fast", now + 2 * HOUR, None), ("slow", now + HOUR, Some(now + HOUR))]
    {
        let mut report = report("orders", instance, None);
        (report.consumed_through, report.expires_in) = (Some(consumed), 9 * HOUR);
        assert_eq!(store.record_progress(&report).await.unwrap().sources[0].consumed_through, expected);
    }
}

async fn one_instance_gets_the_turn_to_prune<S: Store>(db: &Database<S>) {
    let store = &db.store;
    let mut reports = ["a", "b", "c"].map(|instance| report("orders", instance, Some(1)));
    for report in &mut reports {
        (report.prune_interval, report.expires_in) = (Some(HOUR), HOUR);
        let recorded = store.record_progress(report).await.unwrap();
        assert!(!recorded.may_prune, "the progress is unknown");
        report.consumed_through = Some(recorded.now);
    }
    let turns = futures_util::future::try_join_all(
        reports.iter().chain(&reports).map(|report| store.record_progress(report)),
    );
    assert_eq!(turns.await.unwrap().iter().filter(|recorded| recorded.may_prune).count(), 1);
}

/// Takes the turn to prune, moves its time into the future, and returns whether the next report gets another.
async fn may_prune_with_a_turn_ahead<S: Store>(db: &Database<S>, ahead: Duration) -> bool {
    let store = &db.store;
    let mut report = report("orders", "a", Some(1));
    report.prune_interval = Some(HOUR);
    report.consumed_through = Some(store.record_progress(&report).await.unwrap().now);
    assert!(store.record_progress(&report).await.unwrap().may_prune);
    db.store.edit(Edit::PostponePruneTurn(ahead)).await;
    store.record_progress(&report).await.unwrap().may_prune
}

/// On PostgreSQL, a report's time is fixed before it waits for the lock of the report that takes the turn.
async fn turn_to_prune_is_not_repeated_by_a_report_that_started_before_it<S: Store>(db: &Database<S>) {
    assert!(!may_prune_with_a_turn_ahead(db, Duration::from_mins(5)).await);
}

async fn pruning_resumes_after_the_clock_is_set_back<S: Store>(db: &Database<S>) {
    assert!(may_prune_with_a_turn_ahead(db, 2 * HOUR).await);
}

async fn instance_without_heartbeats_is_unresponsive_and_then_expires<S: Store>(db: &Database<S>) {
    let control = db.store.consumer_control();
    let mut instance = Instance::default();
    (instance.consumer, instance.state) = ("billing".to_owned(), InstanceState::CircuitOpen);
    control.heartbeat(&instance).await.unwrap();
    (instance.lag, instance.last_error) = (Some(7), Some("it's\0 {pauses}".to_owned()));
    control.heartbeat(&instance).await.unwrap();
    let listed = control.instances(None).await.unwrap().remove(0);
    assert_eq!((listed.state, listed.lag), (InstanceState::CircuitOpen, Some(7)));
    assert_eq!(listed.last_error.unwrap(), "it's\\u{0} {pauses}");
    db.pass(Duration::from_mins(1)).await;
    assert_eq!(control.instances(Some(&billing())).await.unwrap()[0].state, InstanceState::Unresponsive);
    db.pass(HOUR).await;
    assert_eq!(control.instances(None).await.unwrap(), []);
}

async fn heartbeats_do_not_exhaust_the_pool_during_an_open_transaction<S: Store>(db: &Database<S>) {
    let control = db.store.consumer_control();
    let instance = Instance::default();
    let mut handler = db.store.open().await.unwrap();
    handler.begin().await.unwrap();
    let heartbeats = futures_util::future::try_join_all((0..20).map(|_| control.heartbeat(&instance)));
    let reading = async {
        assert_eq!(control.pauses(None).await.unwrap(), []);
        handler.rollback().await
    };
    tokio::try_join!(heartbeats, reading).unwrap();
}

async fn latest_success_of_each_source_is_kept<S: Store>(db: &Database<S>) {
    let control = db.store.consumer_control();
    for (hours, expected) in [(2, 2), (3, 2), (1, 1), (0, 0)] {
        control.record_success(&billing(), "orders", hours * HOUR).await.unwrap();
        let age = control.last_success(&billing(), "orders").await.unwrap().unwrap();
        assert!(age.abs_diff(expected * HOUR) < Duration::from_mins(1), "{age:?}");
    }
    assert_eq!(control.last_success(&billing(), "Orders").await.unwrap(), None);
    assert_eq!(control.last_success(&ConsumerName::new("mail").unwrap(), "orders").await.unwrap(), None);
}

async fn concurrent_calls_get_their_own_results<S: Store>(db: &Database<S>) {
    let control = db.store.consumer_control();
    let failures = db.store.failure_store();
    let scopes =
        ["a", "b", "c", "b"].map(|name| Scope::of(&Subscription::new(name, "orders").unwrap().unordered()));
    let call = async |scope: &Scope| {
        let mut instance = Instance::default();
        instance.consumer = scope.consumer.to_string();
        let ((), mut pauses, pending, totals) = tokio::try_join!(
            control.heartbeat(&instance),
            control.pauses(Some(&scope.consumer)),
            failures.pending(scope),
            failures.totals(&scope.consumer),
        )
        .unwrap();
        (pauses.pop().map(|pause| pause.reason), pending.next_due.is_some(), totals.rows.len())
    };
    let call_all = || futures_util::future::join_all(scopes.iter().map(&call));
    assert_eq!(call_all().await, vec![(None, false, 0); 4]);
    control.pause(&scopes[1].consumer, "it's é {pauses} $1").await.unwrap();
    let record = Record::new(&scopes[2], Arc::default(), MessageId::new("1").ok());
    failures.enqueue(&scopes[2], &[record]).await.unwrap();
    let paused = (Some("it's é {pauses} $1".to_owned()), false, 0);
    assert_eq!(call_all().await, [(None, false, 0), paused.clone(), (None, true, 1), paused]);
    assert_eq!(control.instances(None).await.unwrap().len(), 3);
}

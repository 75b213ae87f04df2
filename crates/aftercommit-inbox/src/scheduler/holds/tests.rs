use aftercommit_core::MessageId;
use futures_util::FutureExt as _;

use super::*;
use crate::dispatch::Dispatch;
use crate::job::Job;
use crate::testing::{Connection, block, delivery, dispatch, ids};

const MINUTE: Duration = Duration::from_secs(60);

/// Takes the batch that the only lane would get now.
fn take(dispatch: &Dispatch) -> Vec<String> {
    match dispatch.take(0, 100, Duration::ZERO).now_or_never() {
        Some(Some(batch)) => ids(&batch),
        None => Vec::new(),
        Some(None) => panic!("the dispatch is closed"),
    }
}

fn dead_letter_guard(dispatch: &Arc<Dispatch>) -> (Arc<DeadLetterGuard>, Until) {
    let guard = Arc::new(DeadLetterGuard(Arc::clone(dispatch)));
    (Arc::clone(&guard), Until::DeadLettered(Arc::downgrade(&guard)))
}

fn in_a_minute() -> Until {
    Until::Due(Instant::now() + MINUTE)
}

#[tokio::test(start_paused = true)]
async fn later_deliveries_of_a_key_wait_behind_the_failed_one() {
    let dispatch = dispatch(1);
    let connection = Connection::default();
    for (id, key) in [("3", "k"), ("other", "o"), ("4", "k")] {
        dispatch.push([connection.delivery(id, key)]);
    }
    block(&dispatch, in_a_minute(), vec![connection.delivery("1", "k"), connection.delivery("2", "k")]);
    dispatch.push([connection.delivery("5", "k")]);
    dispatch.push([delivery("without", None)]);
    assert_eq!(take(&dispatch), ["other", "without"]);
    assert_eq!(dispatch.lock().holds.size().count, 5);
    assert_eq!(dispatch.lock().holds.next_due(), Some(Instant::now() + MINUTE));

    let start = Instant::now();
    let batch = dispatch.take(0, 100, Duration::ZERO).await.unwrap();
    assert_eq!(ids(&batch), ["1", "2", "3", "4", "5"]);
    assert_eq!(start.elapsed(), MINUTE, "the key resumes exactly when it is due");
    dispatch.push([connection.delivery("6", "k")]);
    assert_eq!(take(&dispatch), ["6"], "the key is free");
}

#[tokio::test(start_paused = true)]
async fn held_deliveries_are_lost_with_their_connection() {
    let dispatch = dispatch(1);
    let connection = Connection::default();
    block(&dispatch, in_a_minute(), vec![connection.delivery("1", "k"), connection.delivery("2", "k")]);
    connection.end();
    assert_eq!(dispatch.lock().holds.size().count, 0, "lost deliveries use no prefetch slot");
    let connection = Connection::default();
    dispatch.push([connection.delivery("1", "k")]);
    dispatch.push([connection.delivery("2", "k")]);
    let batch = dispatch.take(0, 100, Duration::ZERO).await.unwrap();
    let live: Vec<_> = batch.into_iter().filter(|delivery| !delivery.is_lost()).collect();
    assert_eq!(ids(&live), ["1", "2"]);
}

#[tokio::test(start_paused = true)]
async fn lost_key_unblocks_without_a_redelivery() {
    let dispatch = dispatch(1);
    let connection = Connection::default();
    block(&dispatch, in_a_minute(), vec![connection.delivery("1", "k")]);
    let start = Instant::now();
    connection.end();
    // The lane drops lost deliveries. A partition that moves to another process waits for that.
    assert_eq!(dispatch.take(0, 100, Duration::ZERO).await.unwrap().len(), 1);
    assert!(start.elapsed() <= CHECK_INTERVAL);
}

/// Models a queue lease whose loss is detected only when the message is leased again.
#[tokio::test(start_paused = true)]
async fn redelivery_precedes_deliveries_not_yet_known_to_be_lost() {
    let dispatch = dispatch(1);
    let first = Connection::default();
    let others = Connection::default();
    block(&dispatch, in_a_minute(), vec![first.delivery("1", "k"), others.delivery("2", "k")]);
    first.end();
    dispatch.push([others.delivery("1", "k")]);
    assert_eq!(take(&dispatch), ["1", "2"]);
}

/// Models a key that moved between partitions, each of which has its own connection.
#[tokio::test(start_paused = true)]
async fn later_delivery_does_not_overtake_those_of_a_live_connection() {
    let dispatch = dispatch(1);
    let ended = Connection::default();
    let other = Connection::default();
    block(&dispatch, in_a_minute(), vec![ended.delivery("1", "k"), other.delivery("2", "k")]);
    ended.end();
    dispatch.push([other.delivery("3", "k")]);
    assert_eq!(take(&dispatch).last_chunk(), Some(&["2".to_owned(), "3".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn key_unblocks_when_its_dead_letter_is_published() {
    let dispatch = Arc::new(dispatch(1));
    let connection = Connection::default();
    let (key_guard, until) = dead_letter_guard(&dispatch);
    block(&dispatch, until, Vec::new());
    dispatch.push([connection.delivery("2", "k")]);
    assert!(take(&dispatch).is_empty());
    let waiting = Arc::clone(&dispatch);
    let taker = tokio::spawn(async move { waiting.take(0, 100, Duration::ZERO).await.unwrap() });
    tokio::task::yield_now().await;
    let start = Instant::now();
    drop(key_guard);
    assert_eq!(ids(&taker.await.unwrap()), ["2"]);
    assert_eq!(start.elapsed(), Duration::ZERO, "the lane is woken");

    let (key_guard, until) = dead_letter_guard(&dispatch);
    drop(key_guard);
    block(&dispatch, until, vec![connection.delivery("3", "k")]);
    assert_eq!(take(&dispatch), ["3"], "the dead letter was stored before the batch ended");
}

#[tokio::test(start_paused = true)]
async fn closing_returns_a_blocked_key_in_order() {
    let dispatch = dispatch(1);
    let connection = Connection::default();
    dispatch.push([connection.delivery("2", "k")]);
    block(&dispatch, in_a_minute(), vec![connection.delivery("1", "k")]);

    assert!(take(&dispatch).is_empty());
    assert_eq!(ids(&dispatch.close()), ["1", "2"]);
    block(&dispatch, in_a_minute(), vec![connection.delivery("late", "k")]);
    assert_eq!(ids(&dispatch.close()), ["late"]);
}

#[tokio::test(start_paused = true)]
async fn lost_later_delivery_does_not_unblock_a_key_before_its_dead_letter() {
    let dispatch = Arc::new(dispatch(1));
    let earlier = Connection::default();
    let (key_guard, until) = dead_letter_guard(&dispatch);
    block(&dispatch, until, vec![earlier.delivery("2", "k")]);
    earlier.end();
    dispatch.push([Connection::default().delivery("2", "k")]);
    assert!(take(&dispatch).is_empty());
    drop(key_guard);
    assert_eq!(take(&dispatch), ["2", "2"]);
}

#[test]
fn one_probe_has_room_beside_any_number_of_retries() {
    let dispatch = dispatch(1);
    let now = Instant::now();
    block(&dispatch, in_a_minute(), (0..90).map(|_| delivery("retry", Some("k"))).collect());
    let mut scheduler = dispatch.lock();
    let job = |id| Job::new(MessageId::new(id).unwrap(), Arc::default(), delivery(id, None));
    for id in ["1", "2", "3", "4", "5"] {
        assert!(!scheduler.record_failure(&job(id), "503", now));
    }
    for (id, surplus) in [("1", 0), ("2", 1)] {
        assert_eq!(scheduler.admit(0, &mut vec![job(id)], |_| true, now).len(), surplus);
        scheduler.finish(0, &[], None, now);
    }
}

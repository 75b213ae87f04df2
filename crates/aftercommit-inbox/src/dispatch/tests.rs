use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::scheduler::holds::Until;
use crate::testing::{Connection, block, delivery, dispatch, dispatch_counting_lost, ids};

#[tokio::test]
async fn batches_keep_the_order_of_a_key() {
    let dispatch = dispatch(3);
    for n in 0..30 {
        dispatch.push([delivery(&n.to_string(), Some(if n % 2 == 0 { "even" } else { "odd" }))]);
    }
    let mut seen = Vec::new();
    for lane in 0..3 {
        while let Some(Some(batch)) = dispatch.take(lane, 4, Duration::ZERO).now_or_never() {
            seen.extend(ids(&batch));
        }
    }
    let even: Vec<_> = seen.iter().filter(|n| n.parse::<u32>().unwrap().is_multiple_of(2)).cloned().collect();
    assert_eq!(even, (0..30).step_by(2).map(|n| n.to_string()).collect::<Vec<_>>());
    assert_eq!(seen.len(), 30);
}

#[tokio::test]
async fn burst_is_shared_with_idle_lanes() {
    let dispatch = Arc::new(dispatch(2));
    let other = {
        let dispatch = Arc::clone(&dispatch);
        tokio::spawn(async move { dispatch.take(1, 100, Duration::ZERO).await.map(|batch| batch.len()) })
    };
    tokio::task::yield_now().await;
    for n in 0..10 {
        dispatch.push([delivery(&n.to_string(), None)]);
    }
    let first = dispatch.take(0, 100, Duration::ZERO).await.unwrap().len();
    let second = other.await.unwrap().unwrap();
    let rest = dispatch.close().len();
    assert_eq!(first + second + rest, 10);
    assert!(first < 10 || second < 10);
}

#[tokio::test(start_paused = true)]
async fn only_a_partial_batch_waits_for_max_wait() {
    let dispatch = dispatch(1);
    let start = Instant::now();
    dispatch.push([delivery("1", None)]);
    let wait = Duration::from_millis(50);
    let batch = dispatch.take(0, 10, wait).await.unwrap();
    assert_eq!(batch.len(), 1);
    assert!(start.elapsed() >= wait && start.elapsed() < 2 * wait);

    for n in 0..10 {
        dispatch.push([delivery(&n.to_string(), None)]);
    }
    let start = Instant::now();
    assert_eq!(dispatch.take(0, 10, wait).await.unwrap().len(), 10);
    assert_eq!(start.elapsed(), Duration::ZERO, "a full batch does not wait");
}

#[tokio::test]
async fn close_wakes_waiting_lanes_and_returns_queued_deliveries() {
    let dispatch = Arc::new(dispatch(1));
    let taker = {
        let dispatch = Arc::clone(&dispatch);
        tokio::spawn(async move { dispatch.take(0, 1, Duration::ZERO).await.is_none() })
    };
    tokio::task::yield_now().await;
    assert!(dispatch.close().is_empty());
    assert!(taker.await.unwrap());
    dispatch.push([delivery("late", Some("k"))]);
    assert_eq!(ids(&dispatch.close()), ["late"]);
}

#[tokio::test(start_paused = true)]
async fn backlog_counts_keyed_and_unkeyed_deliveries() {
    let dispatch = dispatch(2);
    dispatch.push((1..20).map(|n| delivery(&n.to_string(), Some("key"))));
    assert!(!dispatch.lock().has_backlog(10));
    dispatch.push([delivery("unkeyed", None)]);
    assert!(dispatch.lock().has_backlog(10));
}

fn take(dispatch: &Dispatch, lane: usize) -> Option<String> {
    ids(&dispatch.take(lane, 1, Duration::ZERO).now_or_never()??).pop()
}

#[tokio::test]
async fn busy_lane_delays_only_its_own_key() {
    let dispatch = dispatch(2);
    dispatch.push([delivery("a1", Some("a")), delivery("a2", Some("a")), delivery("plain", None)]);
    dispatch.push((0..20).map(|n| delivery(&n.to_string(), Some(&n.to_string()))));
    assert_eq!(take(&dispatch, 0).unwrap(), "a1");
    let others: Vec<_> = std::iter::from_fn(|| take(&dispatch, 1)).collect();
    assert_eq!(
        others,
        Vec::from_iter(["plain".to_owned()].into_iter().chain((0..20).map(|n| n.to_string())))
    );
    assert_eq!(take(&dispatch, 0).unwrap(), "a2");

    dispatch.push([delivery("a3", Some("a"))]);
    assert_eq!(take(&dispatch, 1), None, "a2 is still running");
    assert_eq!(take(&dispatch, 0).unwrap(), "a3");
    assert_eq!(take(&dispatch, 0), None);
    dispatch.push([delivery("a4", Some("a"))]);
    assert_eq!(take(&dispatch, 1).unwrap(), "a4", "the key is free again");
}

#[tokio::test(start_paused = true)]
async fn blocked_key_keeps_its_order_while_its_lane_handles_others() {
    let dispatch = dispatch(2);
    let second = Duration::from_secs(1);
    dispatch.push([delivery("a1", Some("k")), delivery("b1", Some("b")), delivery("a2", Some("k"))]);
    let first = dispatch.take(0, 1, Duration::ZERO).await.unwrap();
    block(&dispatch, Until::Due(Instant::now() + second), first);
    assert_eq!((take(&dispatch, 0).unwrap(), take(&dispatch, 1)), ("b1".to_owned(), None));
    tokio::time::advance(second).await;
    assert_eq!(Vec::from_iter(std::iter::from_fn(|| take(&dispatch, 0))), ["a1", "a2"]);
}

#[tokio::test]
async fn batch_leaves_keys_for_the_other_lanes() {
    let dispatch = dispatch(4);
    dispatch.push((0..400).map(|n| delivery(&n.to_string(), Some(&(n % 8).to_string()))));
    for lane in 0..4 {
        assert_eq!(dispatch.take(lane, 50, Duration::ZERO).now_or_never().flatten().unwrap().len(), 50);
    }
}

#[tokio::test]
async fn reconnects_do_not_grow_the_queue_of_a_busy_key() {
    let lost = Arc::new(AtomicU64::new(0));
    let dispatch = dispatch_counting_lost(1, Arc::clone(&lost).into());
    dispatch.push([delivery("running", Some("k"))]);
    take(&dispatch, 0).unwrap();
    for dropped in [0, 2, 2] {
        let connection = Connection::default();
        dispatch.push([connection.delivery("1", "k"), connection.delivery("2", "other")]);
        assert_eq!(lost.swap(0, Ordering::Relaxed), dropped);
        connection.end();
    }
    assert_eq!(ids(&dispatch.close()), ["1", "2"]);
}

#[tokio::test]
async fn reassigned_key_waits_for_its_running_handler_and_loses_nothing() {
    let dispatch = dispatch(2);
    let revoked = Connection::default();
    dispatch.push(["1", "2"].map(|id| revoked.delivery(id, "k").with_partition(0)));
    assert_eq!(take(&dispatch, 0).unwrap(), "1");
    revoked.end();
    dispatch.push(
        [("1", 0), ("2", 0), ("3", 1)]
            .map(|(id, partition)| delivery(id, Some("k")).with_partition(partition)),
    );
    assert_eq!(take(&dispatch, 1), None);
    assert_eq!(Vec::from_iter(std::iter::from_fn(|| take(&dispatch, 0))), ["1", "2", "3"]);
}

/// The model is the list of queued deliveries and the keys of each lane's batch.
#[tokio::test]
async fn lane_gets_the_oldest_free_delivery_and_no_key_is_in_two_lanes() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let lanes = random.random_range(1..5);
        let keys = random.random_range(1..12);
        let dispatch = dispatch(lanes);
        let mut queued = Vec::new();
        let mut running = vec![Vec::new(); lanes];
        for id in (0..200).map(|number| number.to_string()) {
            if random.random_bool(0.7) {
                let key = random.random_bool(0.8).then(|| random.random_range(0..keys).to_string());
                dispatch.push([delivery(&id, key.as_deref())]);
                queued.push((id, key));
                continue;
            }
            let lane = random.random_range(0..lanes);
            running[lane].clear();
            let busy: Vec<String> = running.concat();
            let is_free = |key: Option<&String>| key.is_none_or(|key| !busy.contains(key));
            let batch = dispatch.take(lane, random.random_range(1..6), Duration::ZERO).now_or_never();
            let batch = ids(&batch.flatten().unwrap_or_default());
            assert_eq!(
                batch.first(),
                queued.iter().find(|(_, key)| is_free(key.as_ref())).map(|(id, _)| id),
                "seed {seed}"
            );
            for taken in batch {
                let at = queued.iter().position(|(id, _)| *id == taken).unwrap();
                let (_, key) = queued.remove(at);
                assert!(
                    is_free(key.as_ref()) && queued[..at].iter().all(|(_, earlier)| *earlier != key),
                    "seed {seed}"
                );
                assert!(lanes > 1 || at == 0, "seed {seed}: one lane keeps the order of the source");
                running[lane].extend(key);
            }
        }
        assert_eq!(dispatch.lock().has_backlog(10), queued.len() >= 10 * lanes);
        assert_eq!(
            ids(&dispatch.close()),
            Vec::from_iter(queued.into_iter().map(|(id, _)| id)),
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn partitions_take_turns_and_each_keeps_its_order() {
    let dispatch = dispatch(1);
    let push = |partition: &str, count| {
        dispatch.push((0..count).map(|n| {
            let id = format!("{partition}{n}");
            delivery(&id, (n % 2 == 0).then_some(&id)).with_partition(partition)
        }))
    };
    let next = |count| Vec::from_iter(std::iter::from_fn(|| take(&dispatch, 0)).take(count));
    push("a", 100);
    assert_eq!(next(3), ["a0", "a1", "a2"]);
    push("b", 3);
    assert_eq!(next(8), ["a3", "b0", "a4", "b1", "a5", "b2", "a6", "a7"]);
}

#[tokio::test]
async fn deliveries_that_are_stored_together_use_one_turn_of_their_partition() {
    let dispatch = dispatch(1);
    dispatch.push((0..20).map(|_| delivery("blocked", Some("k")).with_partition("a")));
    dispatch.push([delivery("a1", None), delivery("a2", Some("free"))].map(|new| new.with_partition("a")));
    dispatch.push((0..20).map(|_| delivery("b", None).with_partition("b")));
    assert_eq!(take(&dispatch, 0).unwrap(), "blocked");
    assert_eq!(dispatch.lock().take_queued(b"k", |_| true).len(), 19);
    dispatch.push([delivery("a3", None).with_partition("a")]);
    let next = Vec::from_iter(std::iter::from_fn(|| take(&dispatch, 0)).take(7));
    assert_eq!(next, ["b", "a1", "b", "a2", "b", "b", "a3"]);
}

#[tokio::test]
async fn partition_skips_many_duplicates_in_one_turn() {
    let dispatch = dispatch(1);
    dispatch.push((0..100).map(|n| delivery(&n.to_string(), None).with_partition(0)));
    dispatch.push((0..100).map(|_| delivery("new", None).with_partition(1)));
    let mut duplicates = Vec::new();
    let mut new = 0;
    while duplicates.len() < 100 {
        let batch = dispatch.take(0, 1, Duration::ZERO).await.unwrap();
        if ids(&batch) == ["new"] {
            new += 1;
        } else {
            duplicates.extend(ids(&batch));
            dispatch.lock().refund_turns(&[batch[0].partition_hash()]);
        }
    }
    assert_eq!(duplicates, Vec::from_iter((0..100).map(|n| n.to_string())));
    assert_eq!(new, 4);
}

#[tokio::test]
async fn single_lane_takes_ahead_only_in_the_order_of_the_source() {
    let dispatch = dispatch(1);
    dispatch.push([("1", "k"), ("2", "k"), ("3", "other")].map(|(id, key)| delivery(id, Some(key))));
    let ahead = || ids(dispatch.update(|it, now| it.take_ahead(0, |_| true, now)).as_slice());
    assert_eq!((take(&dispatch, 0).unwrap(), ahead()), ("1".to_owned(), vec![]));
    assert_eq!((take(&dispatch, 0).unwrap(), ahead()), ("2".to_owned(), vec!["3".to_owned()]));
}

use aftercommit_core::{Acker, Delivery};
use tokio::task::JoinHandle;

use super::*;

const LONGEST_HOLD: Duration = Duration::from_secs(60);

fn buffer(prefetch: usize, run_ahead: usize) -> Arc<DeliveryBuffer> {
    Arc::new(DeliveryBuffer::new(prefetch, LONGEST_HOLD, run_ahead, None, Unparkers::default()))
}

const ZERO: Partition = Partition::source(0);
const ONE: Partition = Partition::source(1);

/// Assigns a partition without a committed offset.
fn assign(buffer: &DeliveryBuffer, partition: Partition) {
    buffer.assign(partition);
    for assignment in buffer.unloaded() {
        buffer.load(&assignment, None, None);
    }
}

/// Buffers records and confirms their reservation.
fn put(buffer: &DeliveryBuffer, partition: Partition, offsets: impl IntoIterator<Item = i64>) {
    push(buffer, partition, offsets);
    reserve(buffer);
}

fn push(buffer: &DeliveryBuffer, partition: Partition, offsets: impl IntoIterator<Item = i64>) {
    for offset in offsets {
        buffer.put(partition, offset, Message::new(offset.to_string()));
    }
}

async fn take(buffer: &Arc<DeliveryBuffer>, max: usize) -> Vec<Box<dyn Acker>> {
    buffer.take(max).await.unwrap().into_iter().map(Delivery::into_acker).collect()
}

#[expect(clippy::disallowed_methods, reason = "ack itself is tested")]
async fn ack(acker: Box<dyn Acker>) -> Result<Settled, SettleError> {
    acker.ack().await
}

/// Confirms every due commit, as the broker would. Returns those that advance an offset.
fn commit(buffer: &DeliveryBuffer) -> Vec<(i32, i64)> {
    let due = buffer.due(|all| all);
    let uncommitted = due.iter().filter(|due| due.advances_offset());
    let mut committed: Vec<_> =
        uncommitted.map(|due| (due.assignment.partition().number, due.position)).collect();
    due.iter().for_each(|due| buffer.committed(due));
    committed.sort_unstable();
    committed
}

async fn until_settled(buffer: &DeliveryBuffer) {
    while buffer.uncommitted().is_empty() {
        tokio::task::yield_now().await;
    }
}

fn reserve(buffer: &DeliveryBuffer) {
    let uncommitted = commit(buffer);
    assert!(uncommitted.is_empty(), "{uncommitted:?} was settled");
}

#[tokio::test(start_paused = true)]
async fn settled_messages_are_freed_on_arrivals_or_on_request() {
    let buffer = buffer(10, 10);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, 0..3);
    let mut deliveries = buffer.take(3).await.unwrap();
    let mut settled = Vec::new();
    for delivery in deliveries.split_off(1) {
        settled.push(Arc::downgrade(&delivery.message));
        ack(delivery.into_acker()).await.unwrap();
    }
    let in_memory = || settled.iter().filter(|message| message.strong_count() > 0).count();
    push(&buffer, ZERO, [3]);
    assert_eq!(in_memory(), 1);
    buffer.free_settled();
    assert_eq!(in_memory(), 0);
}

#[tokio::test(start_paused = true)]
async fn ack_of_the_lowest_offset_awaits_its_commit_and_others_are_staged() {
    let buffer = buffer(10, 10);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [7, 8, 9]);
    let mut in_flight = take(&buffer, 10).await;
    assert!(commit(&buffer).is_empty(), "nothing is settled");
    let last = in_flight.pop().unwrap();
    assert_eq!(ack(last).await.unwrap(), Settled::Staged);
    assert!(commit(&buffer).is_empty(), "the lowest offset is unsettled");
    let first = tokio::spawn(ack(in_flight.remove(0)));
    until_settled(&buffer).await;
    assert!(!first.is_finished());
    assert_eq!(commit(&buffer), [(0, 8)]);
    assert_eq!(first.await.unwrap().unwrap(), Settled::Confirmed);
    let second = tokio::spawn(ack(in_flight.remove(0)));
    until_settled(&buffer).await;
    assert_eq!(commit(&buffer), [(0, 10)]);
    assert_eq!(second.await.unwrap().unwrap(), Settled::Confirmed);
}

#[tokio::test(start_paused = true)]
async fn buffered_in_flight_and_held_messages_use_slots_until_settled() {
    let buffer = buffer(3, 10);
    assign(&buffer, ZERO);
    assign(&buffer, ONE);
    put(&buffer, ZERO, [0, 1]);
    put(&buffer, ONE, [0]);
    assert_eq!(buffer.shares().free_slots(), 0);
    let mut in_flight = take(&buffer, 2).await;
    assert_eq!(buffer.shares().free_slots(), 0);
    let held = in_flight.pop().unwrap();
    held.give_back(Redelivery::After(LONGEST_HOLD)).await.unwrap();
    assert_eq!(buffer.shares().free_slots(), 0, "a held message keeps its slot");
    drop(tokio::spawn(ack(in_flight.remove(0))));
    while buffer.shares().free_slots() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(buffer.shares().free_slots(), 1);
}

#[tokio::test(start_paused = true)]
async fn run_ahead_limits_reading_past_an_unsettled_message() {
    let buffer = buffer(2, 3);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [0]);
    let open = take(&buffer, 1).await;
    for offset in 1..4 {
        assert!(buffer.may_read(ZERO), "{offset} may be read");
        put(&buffer, ZERO, [offset]);
        assert_eq!(ack(take(&buffer, 1).await.remove(0)).await.unwrap(), Settled::Staged);
    }
    assert!(!buffer.may_read(ZERO), "three offsets are settled above an unsettled one");
    drop(tokio::spawn(ack(open.into_iter().next().unwrap())));
    while !buffer.may_read(ZERO) {
        tokio::task::yield_now().await;
    }
    assert_eq!(commit(&buffer), [(0, 4)]);
}

#[tokio::test(start_paused = true)]
async fn revoked_partition_delivers_nothing_but_commits_in_flight_acks() {
    let buffer = buffer(10, 10);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [0, 1, 2]);
    let mut in_flight = take(&buffer, 2).await;
    let revoked = buffer.revoke(&[ZERO]);
    assert!(in_flight.iter().all(|acker| acker.is_lost()), "unstarted deliveries must not start");
    assert!(
        tokio::time::timeout(LONGEST_HOLD, buffer.take(1)).await.is_err(),
        "buffered messages are dropped"
    );
    put(&buffer, ZERO, [3]);
    assert!(!DeliveryBuffer::is_idle(&revoked));
    let finished = tokio::spawn(ack(in_flight.remove(0)));
    while buffer.is_flushed(&revoked) {
        tokio::task::yield_now().await;
    }
    assert_eq!(commit(&buffer), [(0, 1)]);
    assert_eq!(finished.await.unwrap().unwrap(), Settled::Confirmed);
    drop(in_flight);
    assert!(DeliveryBuffer::is_idle(&revoked) && buffer.is_flushed(&revoked));
    buffer.end(&revoked);
    assert!(buffer.partitions().is_empty());
}

#[tokio::test(start_paused = true)]
async fn settlement_after_the_assignment_ended_is_lost_and_commits_nothing() {
    let buffer = buffer(10, 10);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [0, 1, 2]);
    let mut in_flight = take(&buffer, 3).await;
    let waiting = tokio::spawn(ack(in_flight.remove(0)));
    until_settled(&buffer).await;
    buffer.end(&buffer.revoke(&[ZERO]));
    assert!(
        matches!(waiting.await.unwrap(), Err(SettleError::Lost { .. })),
        "its commit was never confirmed"
    );
    // The same partition is assigned again, and is read from its committed offset.
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [0, 1]);
    assert!(matches!(ack(in_flight.remove(0)).await, Err(SettleError::Lost { .. })));
    assert!(matches!(in_flight.remove(0).give_back(Redelivery::Now).await, Err(SettleError::Lost { .. })));
    assert!(commit(&buffer).is_empty(), "a stale acker moved the position");
    assert_eq!(buffer.shares().free_slots(), 8);
}

#[tokio::test(start_paused = true)]
async fn rewinding_a_partition_invalidates_its_earlier_deliveries() {
    let buffer = buffer(10, 10);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [100, 101]);
    let stale = take(&buffer, 2).await;
    put(&buffer, ZERO, [0]);
    let mut fresh = take(&buffer, 1).await;
    for acker in stale {
        assert!(matches!(ack(acker).await, Err(SettleError::Lost { .. })));
    }
    let acked = tokio::spawn(ack(fresh.remove(0)));
    until_settled(&buffer).await;
    assert_eq!(commit(&buffer), [(0, 1)]);
    assert_eq!(acked.await.unwrap().unwrap(), Settled::Confirmed);
}

#[tokio::test(start_paused = true)]
async fn released_messages_are_redelivered_when_due_and_in_order() {
    let buffer = buffer(10, 10);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [0, 1]);
    let first = take(&buffer, 1).await.remove(0);
    first.give_back(Redelivery::Now).await.unwrap();
    let bodies = |deliveries: Vec<Delivery>| -> Vec<String> {
        let body =
            |delivery: Delivery| String::from_utf8(delivery.message.body.clone().unwrap().to_vec()).unwrap();
        deliveries.into_iter().map(body).collect()
    };
    let both = buffer.take(10).await.unwrap();
    for delivery in both {
        delivery.release(Redelivery::After(LONGEST_HOLD)).await.unwrap();
    }
    let start = Instant::now();
    assert_eq!(bodies(buffer.take(10).await.unwrap()), ["0", "1"]);
    assert!(start.elapsed() >= LONGEST_HOLD);
}

#[tokio::test(start_paused = true)]
async fn failed_source_drains_its_buffer_then_returns_the_first_failure() {
    let buffer = buffer(10, 10);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [0]);
    buffer.fail(End::Fenced("fenced".to_owned()));
    buffer.fail(End::Failed("unavailable".to_owned()));
    assert_eq!(buffer.take(10).await.unwrap().len(), 1);
    assert!(matches!(buffer.take(10).await, Err(End::Fenced(reason)) if reason == "fenced"));
    buffer.close();
    assert!(matches!(buffer.take(10).await, Err(End::Closed)));
}

/// Two deliveries: one is settled and waits for its commit, the other is in flight.
async fn with_pending_ack() -> (Arc<DeliveryBuffer>, Box<dyn Acker>, JoinHandle<Result<Settled, SettleError>>)
{
    let buffer = buffer(10, 10);
    assign(&buffer, ZERO);
    put(&buffer, ZERO, [0, 1, 2]);
    let mut in_flight = take(&buffer, 2).await;
    let waiting = tokio::spawn(ack(in_flight.remove(0)));
    until_settled(&buffer).await;
    (buffer, in_flight.remove(0), waiting)
}

/// Also when `recv` is no longer called, as during a shutdown.
#[tokio::test(start_paused = true)]
async fn losing_the_broker_list_fails_pending_and_later_acks() {
    let (buffer, open, waiting) = with_pending_ack().await;
    buffer.fail(End::BrokersLost("no brokers".to_owned()));
    let result = tokio::time::timeout(LONGEST_HOLD, waiting).await.expect("the ack should not hang").unwrap();
    assert!(matches!(result, Err(SettleError::Lost { .. })), "{result:?}");
    assert!(matches!(ack(open).await, Err(SettleError::Lost { .. })));
    assert!(
        matches!(buffer.take(1).await, Err(End::BrokersLost(_))),
        "buffered messages could not be committed"
    );
}

#[tokio::test(start_paused = true)]
async fn losing_the_broker_list_during_close_keeps_pending_commits() {
    let (buffer, _open, waiting) = with_pending_ack().await;
    buffer.close();
    buffer.fail(End::BrokersLost("no brokers".to_owned()));
    assert_eq!(commit(&buffer), [(0, 1)]);
    assert_eq!(waiting.await.unwrap().unwrap(), Settled::Confirmed);
}

/// The group is not subscribed to retry tiers, so the broker would expire their offsets.
#[tokio::test(start_paused = true)]
async fn idle_retry_tier_offset_is_recommitted_before_it_expires() {
    let (buffer, retry) = (buffer(10, 10), Partition { topic: 1, number: 0 });
    for partition in [ZERO, retry, Partition { topic: 1, number: 1 }] {
        buffer.assign(partition);
    }
    for assignment in buffer.unloaded() {
        let start_offset = (assignment.partition().number == 0).then_some(5);
        buffer.load(&assignment, start_offset, start_offset.map(|start_offset| start_offset + 3));
    }
    assert!(buffer.due(|all| all).is_empty());
    tokio::time::advance(Duration::from_secs(2 * 3600)).await;
    let due = buffer.due(|all| all);
    let refreshed: Vec<_> =
        due.iter().map(|due| (due.assignment.partition(), due.position, due.reserved)).collect();
    assert_eq!(refreshed, [(retry, 5, 8)], "the other partitions need no refresh");
    buffer.committed(&due[0]);
    assert!(buffer.due(|all| all).is_empty());
    // Reading resumes at that offset.
    push(&buffer, retry, [5, 8]);
    assert!(buffer.uncommitted().is_empty());
    assert_eq!(take(&buffer, 10).await.len(), 1, "an earlier owner may have delivered the first");
}

#[tokio::test(start_paused = true)]
async fn commit_is_postponed_only_while_nothing_waits_for_it() {
    let buffer = buffer(20, 20);
    assign(&buffer, ZERO);
    assert!(!buffer.can_postpone_commit(), "no settlement is expected");
    push(&buffer, ZERO, 0..3);
    assert!(!buffer.can_postpone_commit(), "deliveries wait for their reservation");
    reserve(&buffer);
    assert!(buffer.can_postpone_commit());
    for acker in take(&buffer, 3).await.split_off(1) {
        assert_eq!(ack(acker).await.unwrap(), Settled::Staged);
    }
    assert_eq!([buffer.take_settlements(), buffer.take_settlements()], [2, 0]);

    buffer.assign(ONE);
    assert!(!buffer.can_postpone_commit(), "a new partition waits for its committed offset");
    assign(&buffer, ONE);
    assert!(buffer.can_postpone_commit());
    buffer.revoke(&[ONE]);
    assert!(!buffer.can_postpone_commit(), "a rebalance waits");
}

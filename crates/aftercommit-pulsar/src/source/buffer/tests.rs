#![expect(clippy::disallowed_methods, reason = "tests settle by hand")]

use aftercommit_core::{Delivery, Message};
use futures_util::FutureExt as _;

use super::*;
use crate::entry_id::EntryId;
use crate::source::entries::Member;

fn member(entry: u64, index: u32) -> Member {
    Member { entry: EntryId { ledger: 1, entry }, index }
}

fn message(body: &str) -> Message {
    let mut message = Message::default();
    message.body = Some(body.to_owned().into());
    message
}

fn arrival(member: Member, size: u32, body: &str, due: Option<Instant>) -> Arrival {
    Arrival { member, size, message: message(body), due, redelivered: Redelivered::No }
}

fn buffer(prefetch: usize) -> (Arc<DeliveryBuffer>, Arc<Generation>) {
    let buffer = Arc::new(DeliveryBuffer::new(prefetch, Duration::from_secs(60), None));
    let generation = buffer.begin("orders-partition-0");
    (buffer, generation)
}

/// Adds unbatched messages with these bodies.
fn fill(buffer: &DeliveryBuffer, generation: &Arc<Generation>, bodies: std::ops::Range<u64>) {
    for number in bodies {
        buffer.put(generation, arrival(member(number, 0), 1, &number.to_string(), None));
    }
}

fn take_ready(buffer: &Arc<DeliveryBuffer>, max: usize) -> Option<Vec<Delivery>> {
    buffer.take(max).now_or_never().map(Result::unwrap)
}

fn bodies(deliveries: &[Delivery]) -> Vec<&str> {
    let bodies = deliveries.iter().map(|delivery| delivery.message.body.as_ref().unwrap());
    bodies.map(|body| std::str::from_utf8(body).unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn outstanding_deliveries_never_exceed_the_prefetch() {
    let (buffer, generation) = buffer(3);
    fill(&buffer, &generation, 0..9);
    assert!(!buffer.load(&generation).has_room);
    let mut in_flight = take_ready(&buffer, 9).unwrap();
    assert_eq!(bodies(&in_flight), ["0", "1", "2"]);
    assert!(take_ready(&buffer, 9).is_none());
    let held = in_flight.remove(0).release(Redelivery::Now).await.unwrap();
    assert_eq!(held, Settled::Staged);
    assert_eq!(bodies(&take_ready(&buffer, 9).unwrap()), ["0"], "a held delivery keeps its slot");
    let ack = tokio::spawn(in_flight.remove(0).into_acker().ack());
    tokio::task::yield_now().await;
    assert_eq!(
        bodies(&take_ready(&buffer, 9).unwrap()),
        ["3"],
        "a settled delivery frees its slot before the flush"
    );
    assert!(!ack.is_finished());
    buffer.settled(&generation).remove(0).respond(Settled::Confirmed);
    assert_eq!(ack.await.unwrap().unwrap(), Settled::Confirmed);
}

#[tokio::test(start_paused = true)]
async fn entry_is_flushed_once_all_its_members_are_settled() {
    let (buffer, generation) = buffer(10);
    for index in 0..2 {
        buffer.put(&generation, arrival(member(7, index), 2, "m", None));
    }
    let mut in_flight = take_ready(&buffer, 9).unwrap();
    assert_eq!(in_flight.remove(0).into_acker().ack().await.unwrap(), Settled::Staged);
    assert_eq!(buffer.load(&generation).settled, 0);
    let ack = tokio::spawn(in_flight.remove(0).into_acker().ack());
    tokio::task::yield_now().await;
    assert_eq!(buffer.load(&generation).settled, 2);
    buffer.stage(&generation);
    assert_eq!(ack.await.unwrap().unwrap(), Settled::Staged);
    assert_eq!(buffer.settled(&generation).len(), 1, "a staged settlement is still flushed");
}

#[tokio::test(start_paused = true)]
async fn duplicate_of_an_in_flight_message_is_ignored() {
    let (buffer, generation) = buffer(10);
    fill(&buffer, &generation, 0..1);
    let in_flight = take_ready(&buffer, 9).unwrap();
    fill(&buffer, &generation, 0..2);
    assert_eq!(bodies(&take_ready(&buffer, 9).unwrap()), ["1"]);
    drop(in_flight);
}

#[tokio::test(start_paused = true)]
async fn ending_a_generation_loses_only_its_own_deliveries() {
    let (buffer, generation) = buffer(4);
    let other = buffer.begin("orders-partition-1");
    fill(&buffer, &generation, 0..3);
    let mut in_flight = take_ready(&buffer, 2).unwrap();
    fill(&buffer, &other, 10..12);
    let ack = tokio::spawn(in_flight.remove(0).into_acker().ack());
    tokio::task::yield_now().await;
    let flushed = buffer.settled(&generation);
    buffer.end(&generation);
    drop(flushed);
    assert!(ack.await.unwrap().is_err(), "the broker did not respond");
    assert!(in_flight[0].is_lost());
    assert!(in_flight.remove(0).release(Redelivery::Now).await.is_err());
    assert_eq!(bodies(&take_ready(&buffer, 9).unwrap()), ["10", "11"]);
    assert!(buffer.load(&other).has_room);
}

#[tokio::test(start_paused = true)]
async fn starved_session_is_woken_when_a_slot_is_freed() {
    let (buffer, generation) = buffer(1);
    fill(&buffer, &generation, 0..1);
    let mut in_flight = take_ready(&buffer, 1).unwrap();
    assert!(!buffer.load(&generation).has_room);
    assert!(generation.woken().now_or_never().is_none());
    let ack = tokio::spawn(in_flight.remove(0).into_acker().ack());
    generation.woken().await;
    assert!(buffer.load(&generation).has_room);
    ack.abort();
}

#[tokio::test(start_paused = true)]
async fn released_message_is_redelivered_after_its_delay() {
    let (buffer, generation) = buffer(2);
    fill(&buffer, &generation, 0..1);
    let first = take_ready(&buffer, 1).unwrap().remove(0);
    assert_eq!(first.redelivered, Redelivered::No);
    first.release(Redelivery::After(Duration::from_secs(5))).await.unwrap();
    let started = Instant::now();
    assert_eq!(buffer.take(1).await.unwrap()[0].redelivered, Redelivered::Yes);
    assert!(started.elapsed() >= Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn session_is_woken_by_the_first_and_the_last_settlement() {
    let (buffer, generation) = buffer(3);
    fill(&buffer, &generation, 0..3);
    let mut acks = Vec::new();
    let mut wakes = Vec::new();
    for delivery in take_ready(&buffer, 3).unwrap() {
        acks.push(tokio::spawn(delivery.into_acker().ack()));
        tokio::task::yield_now().await;
        wakes.push((generation.woken().now_or_never().is_some(), buffer.load(&generation).has_others));
    }
    assert_eq!(wakes, [(true, true), (false, true), (true, false)]);
    acks.iter().for_each(|ack| ack.abort());
}

#[tokio::test(start_paused = true)]
async fn message_that_is_not_due_occupies_a_prefetch_slot() {
    let (buffer, generation) = buffer(2);
    let started = Instant::now();
    let due = |seconds| Some(started + Duration::from_secs(seconds));
    buffer.put(&generation, arrival(member(0, 0), 1, "later", due(5)));
    buffer.put(&generation, arrival(member(1, 0), 1, "soon", due(2)));
    fill(&buffer, &generation, 2..4);
    assert!(take_ready(&buffer, 9).is_none(), "both slots are taken");
    assert!(!buffer.load(&generation).has_room);
    let soon = buffer.take(9).await.unwrap();
    assert_eq!((bodies(&soon), started.elapsed().as_secs()), (vec!["soon"], 2));
    let ack = tokio::spawn(soon.into_iter().next().unwrap().into_acker().ack());
    assert_eq!(bodies(&buffer.take(9).await.unwrap()), ["2"]);
    assert_eq!((bodies(&buffer.take(9).await.unwrap()), started.elapsed().as_secs()), (vec!["later"], 5));
    ack.abort();
}

#[tokio::test(start_paused = true)]
async fn delayed_messages_of_an_ordered_subscription_do_not_block_the_others() {
    let (buffer, generation) = buffer(2);
    let started = Instant::now();
    for (entry, body, seconds) in [(0, "last", 9), (1, "first", 5), (2, "second", 5)] {
        let due = Some(started + Duration::from_secs(seconds));
        buffer.put_when_due(&generation, arrival(member(entry, 0), 1, body, due));
    }
    assert!(buffer.load(&generation).has_room);
    buffer.put_when_due(&generation, arrival(member(3, 0), 1, "now", None));
    let now = take_ready(&buffer, 9).unwrap();
    assert_eq!(bodies(&now), ["now"]);
    let first = buffer.take(9).await.unwrap();
    assert_eq!((bodies(&first), started.elapsed().as_secs()), (vec!["first"], 5));
    assert!(take_ready(&buffer, 9).is_none(), "both slots are taken");
    let ack = tokio::spawn(first.into_iter().next().unwrap().into_acker().ack());
    assert_eq!(bodies(&buffer.take(9).await.unwrap()), ["second"]);
    ack.abort();
}

#[tokio::test(start_paused = true)]
async fn stalled_partition_leaves_slots_for_the_others() {
    let (buffer, stalled) = buffer(200);
    buffer.set_partitions(4);
    fill(&buffer, &stalled, 0..1000);
    let mut held = take_ready(&buffer, 1000).unwrap();
    assert_eq!(held.len(), 170);
    let other = buffer.begin("orders-partition-1");
    assert!(!buffer.load(&stalled).has_room && buffer.load(&other).has_room);
    assert_eq!(buffer.load(&other).ready, 0, "its flushes are not postponed");
    fill(&buffer, &other, 2000..2040);
    let others = take_ready(&buffer, 1000).unwrap();
    assert_eq!(bodies(&others), (2000..2030).map(|number| number.to_string()).collect::<Vec<_>>());
    drop(held.remove(0).into_acker().ack().now_or_never());
    assert_eq!(
        bodies(&take_ready(&buffer, 9).unwrap()),
        ["2030"],
        "a freed slot goes to the partition with fewer"
    );
}

#[tokio::test(start_paused = true)]
async fn stalled_partition_leaves_memory_for_the_others() {
    let buffer = Arc::new(DeliveryBuffer::new(200, Duration::ZERO, Some(400_000)));
    buffer.set_partitions(4);
    let (stalled, other) = (buffer.begin("orders-partition-1"), buffer.begin("orders-partition-2"));
    for entry in 0..30 {
        buffer.put(&stalled, arrival(member(entry, 0), 1, &"x".repeat(10_000), None));
    }
    let _held = take_ready(&buffer, 99).unwrap();
    fill(&buffer, &other, 50..52);
    assert_eq!(bodies(&take_ready(&buffer, 99).unwrap()), ["50", "51"]);
}

#[tokio::test(start_paused = true)]
async fn single_slot_serves_the_partitions_in_order_of_arrival() {
    let (buffer, first) = buffer(1);
    buffer.set_partitions(3);
    for (number, generation) in (0..9)
        .zip([first, buffer.begin("orders-partition-1"), buffer.begin("orders-partition-2")].iter().cycle())
    {
        fill(&buffer, generation, number..number + 1);
    }
    for number in 0..9 {
        let mut taken = take_ready(&buffer, 9).unwrap();
        assert_eq!(bodies(&taken), [number.to_string()]);
        drop(taken.remove(0).into_acker().ack().now_or_never());
    }
}

#[tokio::test(start_paused = true)]
async fn one_partition_can_use_all_of_a_small_prefetch() {
    let (buffer, generation) = buffer(16);
    buffer.set_partitions(4);
    fill(&buffer, &generation, 0..30);
    assert_eq!(take_ready(&buffer, 99).unwrap().len(), 16);
}

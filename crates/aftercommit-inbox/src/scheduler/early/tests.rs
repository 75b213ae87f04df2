use aftercommit_core::{ConsumerName, FailureClass};
use tokio::time::advance;

use super::*;
use crate::testing::delivery;

const TIMEOUT: Duration = Duration::from_secs(20);

fn held(order: Order) -> EarlyEvents {
    let mut capabilities = Capabilities::new("any", 4);
    (capabilities.order, capabilities.delay) = (order, Delay::Held { longest: Duration::from_hours(1) });
    EarlyEvents::new(&capabilities, &RetryPolicy::default(), Instant::now())
}

fn gap(aggregate: &str, sequence: i64, last_applied: i64) -> Gap {
    Gap { aggregate: aggregate.to_owned(), sequence, last_applied }
}

fn insert(held: &mut EarlyEvents, aggregate: &str, sequences: &[i64]) {
    let diagnostics = Diagnostics::new(ConsumerName::new("c").unwrap(), FailureClass::Transient, "early");
    for &sequence in sequences {
        held.insert(Event {
            gap: gap(aggregate, sequence, 0),
            timeout: TIMEOUT,
            held_at: Instant::now(),
            retry_at: Instant::now(),
            delivery: delivery(&format!("{aggregate}{sequence}"), Some(aggregate)),
            diagnostics: Box::new(diagnostics.clone()),
        });
    }
}

fn id(delivery: &Delivery) -> String {
    delivery.message.resolved_id().unwrap().to_string()
}

fn surplus(held: &mut EarlyEvents) -> Vec<String> {
    let describe = |(delivery, action)| match action {
        Action::MoveToTier { delay, .. } => format!("{} for {} s", id(&delivery), delay.as_secs()),
        other => panic!("{other:?}"),
    };
    held.take_surplus(Amount { count: 2, bytes: usize::MAX }, Instant::now())
        .into_iter()
        .map(describe)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn consecutive_events_are_ready_when_their_predecessor_is_applied() {
    let mut held = held(Order::PerSource);
    insert(&mut held, "a", &[5, 3, 2]);
    insert(&mut held, "b", &[2]);
    assert!(held.take_ready(Instant::now()).is_empty());
    held.observe("a", 1, Instant::now());
    assert_eq!(Vec::from_iter(held.take_ready(Instant::now()).iter().map(id)), ["a2", "a3"]);
}

#[tokio::test(start_paused = true)]
async fn only_stalled_events_without_room_move_to_a_tier() {
    let mut held = held(Order::PerSource);
    insert(&mut held, "a", &[4, 2, 3]);
    assert!(surplus(&mut held).is_empty());
    advance(MAX_STALL).await;
    insert(&mut held, "b", &[9]);
    assert_eq!(surplus(&mut held), ["a3 for 30 s", "a4 for 30 s"]);
}

#[tokio::test(start_paused = true)]
async fn original_does_not_block_an_ordered_source() {
    let mut held = held(Order::PerKey);
    insert(&mut held, "a", &[2]);
    advance(MAX_ORDERED_HOLD).await;
    assert_eq!(surplus(&mut held), ["a2 for 0 s"]);
}

#[tokio::test(start_paused = true)]
async fn room_limits_the_number_and_the_size() {
    let mut held = held(Order::PerSource);
    insert(&mut held, "a", &[2, 3]);
    advance(MAX_STALL).await;
    let rooms = [(2, usize::MAX), (1, usize::MAX), (1, 0)];
    assert_eq!(
        rooms.map(|(count, bytes)| held.take_surplus(Amount { count, bytes }, Instant::now()).len()),
        [0, 1, 1]
    );
}

#[tokio::test(start_paused = true)]
async fn event_is_overdue_only_after_the_timeout_and_a_redelivery() {
    let mut held = held(Order::PerSource);
    insert(&mut held, "a", &[3, 4]);
    held.events[1].delivery.redelivered = Redelivered::Yes;
    assert!(held.take_ready(Instant::now()).is_empty());
    advance(TIMEOUT).await;
    assert_eq!(Vec::from_iter(held.take_ready(Instant::now()).iter().map(id)), ["a4"]);
    assert_eq!(surplus(&mut held), ["a3 for 0 s"]);
}

#[tokio::test(start_paused = true)]
async fn progress_restarts_the_timeout() {
    let mut held = held(Order::PerSource);
    let mut event = delivery("a4", Some("a"));
    event.redelivered = Redelivered::Yes;
    held.observe("a", 0, Instant::now());
    advance(TIMEOUT).await;
    let is_overdue = [0, 1].map(|last_applied| {
        held.observe("a", last_applied, Instant::now());
        held.is_overdue(&event, &gap("a", 4, last_applied), TIMEOUT, Instant::now())
    });
    assert_eq!(is_overdue, [true, false]);
}

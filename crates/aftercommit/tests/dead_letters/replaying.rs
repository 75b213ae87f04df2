//! What a replay or a discard changes.

use std::assert_matches;

use aftercommit::core::{HeaderValue, Headers};
use aftercommit::inbox::dead_letters::{Bulk, DeadLetter, DeadLetterFilter, Outcome};
use aftercommit::inbox::driver::dead_letters::{End, Objection, Summary};
use aftercommit::memory::Time;
use aftercommit::{Broker, DeadLetters, FailureClass, Message, Subscription};

use crate::fixture::{
    DEAD, QUEUE, broker, content, dead_letter, dead_letter_all, dead_letters, ids, replay_each,
};

async fn run(dead_letters: DeadLetters, filter: DeadLetterFilter, bulk: Bulk) -> Summary {
    dead_letters.run(&filter, &bulk, |_, _, _| {}).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn replay_delivers_the_unchanged_message_only_to_its_consumer() {
    let broker = broker(Time::Virtual).await;
    let other = Subscription::new("audit", "audit").unwrap().failures_at_broker().with_binding("events", "#");
    broker.declare(&other).await.unwrap();
    let mut tombstone = Message::default();
    tombstone.key = Some("order-7".into());
    let mut full =
        Message::new(&b"\x00\xff{"[..]).with_id("evt-1").with_type("order.created").with_key("order-8");
    full.headers.append("foreign", HeaderValue::U16(7));
    full.headers.append("foreign", HeaderValue::Null);
    let empty = Message::new("").with_id("evt-2");
    for message in [&tombstone, &full, &empty] {
        dead_letter(&broker, message, FailureClass::Poison).await;
    }
    let unforced = run(dead_letters(&broker), DeadLetterFilter::new(), Bulk::replay().dry_run(true)).await;
    assert_eq!((unforced.replayed, unforced.left), (1, 2), "those with a key may be overtaken");
    let summary =
        run(dead_letters(&broker), DeadLetterFilter::new(), Bulk::replay().force_overtaken(true)).await;
    assert_eq!((summary.replayed, summary.left, summary.end), (3, 0, Some(End::Silence)));
    let replayed = content(&broker, QUEUE).await;
    assert_eq!(replayed.len(), 3);
    for (sent, received) in [tombstone, full, empty].iter().zip(&replayed) {
        assert_eq!((&received.id, &received.body, &received.key), (&sent.id, &sent.body, &sent.key));
        assert_eq!((&received.event_type, &received.headers), (&sent.event_type, &sent.headers));
        assert_eq!(received.commands, Headers::new());
    }
    assert_eq!((broker.depth("audit").unwrap().total(), broker.depth(DEAD).unwrap().total()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn discard_and_replay_affect_only_the_selected_dead_letters() {
    let broker = broker(Time::Virtual).await;
    dead_letter_all(&broker, &["a", "keep", "b", "c"]).await;
    let poison = DeadLetterFilter::new().class(FailureClass::Poison);
    let summary = run(dead_letters(&broker), poison.clone().limit(1), Bulk::discard()).await;
    assert_eq!((summary.discarded, summary.left, summary.end), (1, 0, Some(End::Limit)));
    assert_eq!(
        (ids(&broker, QUEUE).await.len(), ids(&broker, DEAD).await),
        (0, vec!["b".into(), "c".into(), "keep".into()])
    );
    run(dead_letters(&broker), poison.message_id("c"), Bulk::replay()).await;
    assert_eq!(ids(&broker, QUEUE).await, ["c"]);
    assert_eq!(ids(&broker, DEAD).await, ["b", "keep"]);
}

/// The consumer dead-letters each replayed message again, faster than the replay reads.
#[tokio::test(start_paused = true)]
async fn message_that_fails_again_is_replayed_only_once_per_run() {
    let broker = broker(Time::Virtual).await;
    let without_id = Message::new("no id");
    dead_letter_all(&broker, &["a"]).await;
    dead_letter(&broker, &without_id, FailureClass::Poison).await;
    let fail_again = async |replayed: DeadLetter| match replayed.message_id {
        Some(_) => dead_letter_all(&broker, &["a"]).await,
        None => dead_letter(&broker, &without_id, FailureClass::Poison).await,
    };
    assert_matches!(
        replay_each(&dead_letters(&broker), &DeadLetterFilter::new(), fail_again).await[..],
        [
            Outcome::Replayed,
            Outcome::Replayed,
            Outcome::Kept(Objection::Again),
            Outcome::Kept(Objection::Again)
        ]
    );
    assert_eq!(broker.depth(DEAD).unwrap().total(), 2);
}

/// If the queue is missing, the replay is not confirmed and the dead letter stays.
#[tokio::test(start_paused = true)]
async fn unconfirmed_replay_keeps_the_dead_letter() {
    let broker = broker(Time::Virtual).await;
    dead_letter_all(&broker, &["a"]).await;
    broker.delete_queue(QUEUE);
    let ran = dead_letters(&broker).run(&DeadLetterFilter::new(), &Bulk::replay(), |_, _, _| {}).await;
    let error = ran.unwrap_err().error;
    assert!(error.is_retryable() && !error.is_of_one_dead_letter(), "{error:?}");
    assert_eq!(ids(&broker, DEAD).await, ["a"]);
}

/// Each dead letter goes to only one operator.
#[tokio::test(start_paused = true)]
async fn concurrent_operators_replay_each_message_once() {
    let broker = broker(Time::Virtual).await;
    let names: Vec<_> = (0..40).map(|number| format!("{number:02}")).collect();
    dead_letter_all(&broker, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let operator = || run(dead_letters(&broker).max_skipped(3), DeadLetterFilter::new(), Bulk::replay());
    tokio::join!(operator(), operator());
    assert_eq!(ids(&broker, QUEUE).await, names);
    assert_eq!(broker.depth(DEAD).unwrap().total(), 0);
}

use aftercommit::core::{HeaderValue, Headers};
use aftercommit::inbox::letters::{End, Filter, Objection, Replayed};
use aftercommit::memory::Time;
use aftercommit::{Broker, FailureClass, Message, Subscription};

use crate::stage::{DEAD, QUEUE, broker, content, ids, letters, park, park_all, rest};

#[tokio::test(start_paused = true)]
async fn the_consumer_that_gave_up_has_the_message_again_as_it_was_and_nobody_else() {
    let broker = broker(Time::Virtual).await;
    let other = Subscription::new("audit", "audit").unwrap().with_binding("events", "#");
    broker.declare(&other).await.unwrap();
    let mut tombstone = Message::default();
    tombstone.key = Some("order-7".into());
    let mut full =
        Message::new(&b"\x00\xff{"[..]).with_id("evt-1").with_type("order.created").with_key("order-8");
    full.headers.append("foreign", HeaderValue::U16(7));
    full.headers.append("foreign", HeaderValue::Null);
    let empty = Message::new("").with_id("evt-2");
    for message in [&tombstone, &full, &empty] {
        park(&broker, message, FailureClass::Poison).await;
    }
    let mut taking = letters(&broker).take(&Filter::new()).await.unwrap();
    while let Some(letter) = taking.next().await.unwrap() {
        assert!(matches!(letter.replay().await.unwrap(), Replayed::Sent(_)));
    }
    assert_eq!(taking.end(), Some(End::Silence));
    taking.close().await.unwrap();
    let again = content(&broker, QUEUE).await;
    assert_eq!(again.len(), 3);
    for (sent, received) in [tombstone, full, empty].iter().zip(&again) {
        assert_eq!((&received.id, &received.body, &received.key), (&sent.id, &sent.body, &sent.key));
        assert_eq!((&received.event_type, &received.headers), (&sent.event_type, &sent.headers));
        assert_eq!(received.commands, Headers::new());
    }
    assert_eq!((broker.depth("audit").unwrap().total(), broker.depth(DEAD).unwrap().total()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn only_what_is_meant_is_done() {
    let broker = broker(Time::Virtual).await;
    park_all(&broker, &["a", "keep", "b", "c"]).await;
    let poison = Filter::new().class(FailureClass::Poison);
    let mut taking = letters(&broker).take(&poison.clone().limit(1)).await.unwrap();
    taking.next().await.unwrap().unwrap().discard().await.unwrap();
    assert_eq!((rest(&mut taking).await.len(), taking.end()), (0, Some(End::Limit)));
    taking.close().await.unwrap();
    assert_eq!(
        (ids(&broker, QUEUE).await.len(), ids(&broker, DEAD).await),
        (0, vec!["b".into(), "c".into(), "keep".into()])
    );
    let mut taking = letters(&broker).take(&poison).await.unwrap();
    // A dead letter that is dropped stays queued.
    drop(taking.next().await.unwrap().unwrap());
    taking.next().await.unwrap().unwrap().replay().await.unwrap();
    taking.close().await.unwrap();
    assert_eq!(ids(&broker, QUEUE).await, ["c"]);
    assert_eq!(ids(&broker, DEAD).await, ["b", "keep"]);
}

/// The consumer dead-letters each replayed message again, faster than the replay reads.
#[tokio::test(start_paused = true)]
async fn a_letter_that_comes_back_is_not_sent_round_and_round() {
    let broker = broker(Time::Virtual).await;
    let without_id = Message::new("no id");
    park_all(&broker, &["a"]).await;
    park(&broker, &without_id, FailureClass::Poison).await;
    let mut taking = letters(&broker).take(&Filter::new()).await.unwrap();
    for sent in [true, true, false, false] {
        let mut letter = taking.next().await.unwrap().unwrap();
        assert_eq!(letter.objection().await.unwrap(), (!sent).then_some(Objection::Again));
        let message = (*letter.message).clone();
        let replayed = letter.replay_anyway().await.unwrap();
        assert_eq!(matches!(replayed, Replayed::Sent(_)), sent, "{replayed:?}");
        if sent {
            park(&broker, &message, FailureClass::Poison).await;
        }
    }
    assert_eq!(rest(&mut taking).await.len(), 0);
    taking.close().await.unwrap();
    assert_eq!(broker.depth(DEAD).unwrap().total(), 2);
}

/// H21: if the queue is missing, the replay is not confirmed and the dead letter stays.
#[tokio::test(start_paused = true)]
async fn a_replay_that_nobody_takes_leaves_the_letter() {
    let broker = broker(Time::Virtual).await;
    park_all(&broker, &["a"]).await;
    broker.delete_queue(QUEUE);
    let mut taking = letters(&broker).take(&Filter::new()).await.unwrap();
    let error = taking.next().await.unwrap().unwrap().replay().await.unwrap_err();
    assert!(error.is_retryable() && !error.is_of_one_letter(), "{error:?}");
    taking.close().await.unwrap();
    assert_eq!(ids(&broker, DEAD).await, ["a"]);
}

/// H27: each dead letter goes to only one operator.
#[tokio::test(start_paused = true)]
async fn two_operators_at_once_send_each_message_once() {
    let broker = broker(Time::Virtual).await;
    let names: Vec<_> = (0..40).map(|number| format!("{number:02}")).collect();
    park_all(&broker, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let operator = async || {
        let mut taking = letters(&broker).max_skipped(3).take(&Filter::new()).await.unwrap();
        while let Some(letter) = taking.next().await.unwrap() {
            letter.replay().await.unwrap();
            tokio::task::yield_now().await;
        }
        taking.close().await.unwrap();
    };
    tokio::join!(operator(), operator());
    assert_eq!(ids(&broker, QUEUE).await, names);
    assert_eq!(broker.depth(DEAD).unwrap().total(), 0);
}

use aftercommit::inbox::letters::{Browsing, End, Filter};
use aftercommit::memory::{MemoryBroker, Time};
use aftercommit::{Broker, FailureClass};

use crate::stage::{DEAD, broker, content, ids, letters, park_all, rest};

async fn seen(browsing: &mut Browsing) -> Vec<String> {
    let mut ids = Vec::new();
    while let Some(seen) = browsing.next().await.unwrap() {
        ids.push(seen.letter.message_id.unwrap().to_string());
    }
    ids
}

async fn three() -> MemoryBroker {
    let broker = broker(Time::Virtual).await;
    park_all(&broker, &["a", "keep", "b"]).await;
    broker
}

#[tokio::test(start_paused = true)]
async fn looking_changes_nothing() {
    let broker = three().await;
    let before = content(&broker, DEAD).await;
    for (filter, expected, end) in [
        (Filter::new(), &["a", "keep", "b"][..], End::Silence),
        (Filter::new().class(FailureClass::Poison), &["a", "b"], End::Silence),
        (Filter::new().limit(2), &["a", "keep"], End::Limit),
        (Filter::new().message_id("b"), &["b"], End::Silence),
        (Filter::new().message_id("c"), &[], End::Silence),
    ] {
        let mut browsing = letters(&broker).browse(&filter).await.unwrap();
        assert_eq!(
            (seen(&mut browsing).await, browsing.end()),
            (expected.iter().map(ToString::to_string).collect(), Some(end))
        );
        browsing.close().await.unwrap();
        let mut taking = letters(&broker).take(&filter).await.unwrap();
        assert_eq!(
            (rest(&mut taking).await, taking.end()),
            (expected.iter().map(ToString::to_string).collect(), Some(end))
        );
        taking.close().await.unwrap();
    }
    let after = content(&broker, DEAD).await;
    assert!(before.iter().zip(&after).all(|(one, other)| one.headers == other.headers), "{after:?}");
    assert_eq!(ids(&broker, DEAD).await, ["a", "b", "keep"]);
}

#[tokio::test(start_paused = true)]
async fn it_says_that_there_may_be_more_than_may_be_looked_at() {
    let broker = three().await;
    let letters = letters(&broker).max_skipped(2);
    let mut browsing = letters.browse(&Filter::new().message_id("b")).await.unwrap();
    assert_eq!((seen(&mut browsing).await, browsing.end()), (vec![], Some(End::Full)));
}

#[tokio::test(start_paused = true)]
async fn what_is_not_there_is_an_error() {
    let broker = MemoryBroker::new();
    let error = letters(&broker).browse(&Filter::new()).await.unwrap_err();
    assert!(!error.is_retryable(), "{error:?}");
    broker.take_down();
    assert!(letters(&broker).browse(&Filter::new()).await.unwrap_err().is_retryable());
}

/// An outage must not be mistaken for the end of the dead letters.
#[tokio::test(start_paused = true)]
async fn a_source_that_is_away_is_waited_for_and_given_up() {
    let broker = three().await;
    let mut browsing = letters(&broker).browse(&Filter::new()).await.unwrap();
    broker.take_down();
    let error = browsing.next().await.unwrap_err();
    assert!(error.is_retryable(), "{error:?}");
    broker.restart();
    assert_eq!(seen(&mut browsing).await.len(), 3);
    assert_eq!(broker.product(), "memory");
}

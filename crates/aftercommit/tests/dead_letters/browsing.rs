//! Reading dead letters without changing them.

use aftercommit::inbox::dead_letters::DeadLetterFilter;
use aftercommit::inbox::driver::dead_letters::{Browsing, End};
use aftercommit::memory::{MemoryBroker, Time};
use aftercommit::{Broker, FailureClass};

use crate::fixture::{DEAD, broker, content, dead_letter_all, dead_letters, dry_run, ids};

async fn seen(browsing: &mut Browsing) -> Vec<String> {
    let mut ids = Vec::new();
    while let Some(seen) = browsing.next().await.unwrap() {
        ids.push(seen.letter.message_id.unwrap().to_string());
    }
    ids
}

async fn with_three_dead_letters() -> MemoryBroker {
    let broker = broker(Time::Virtual).await;
    dead_letter_all(&broker, &["a", "keep", "b"]).await;
    broker
}

#[tokio::test(start_paused = true)]
async fn reading_changes_nothing() {
    let broker = with_three_dead_letters().await;
    let before = content(&broker, DEAD).await;
    for (filter, expected, end) in [
        (DeadLetterFilter::new(), &["a", "keep", "b"][..], End::Silence),
        (DeadLetterFilter::new().class(FailureClass::Poison), &["a", "b"], End::Silence),
        (DeadLetterFilter::new().limit(2), &["a", "keep"], End::Limit),
        (DeadLetterFilter::new().message_id("b"), &["b"], End::Silence),
        (DeadLetterFilter::new().message_id("c"), &[], End::Silence),
    ] {
        let expected: (Vec<String>, _) = (expected.iter().map(ToString::to_string).collect(), Some(end));
        let mut browsing = dead_letters(&broker).browse(&filter).await.unwrap();
        assert_eq!((seen(&mut browsing).await, browsing.end()), expected);
        browsing.close().await.unwrap();
        assert_eq!(dry_run(&dead_letters(&broker), &filter).await, expected);
    }
    let after = content(&broker, DEAD).await;
    assert!(before.iter().zip(&after).all(|(one, other)| one.headers == other.headers), "{after:?}");
    assert_eq!(ids(&broker, DEAD).await, ["a", "b", "keep"]);
}

#[tokio::test(start_paused = true)]
async fn reaching_max_skipped_reports_an_incomplete_scan() {
    let broker = with_three_dead_letters().await;
    let dead_letters = dead_letters(&broker).max_skipped(2);
    let mut browsing = dead_letters.browse(&DeadLetterFilter::new().message_id("b")).await.unwrap();
    assert_eq!((seen(&mut browsing).await, browsing.end()), (vec![], Some(End::Full)));
}

#[tokio::test(start_paused = true)]
async fn missing_queue_is_a_permanent_error_and_an_outage_is_retryable() {
    let broker = MemoryBroker::new();
    let error = dead_letters(&broker).browse(&DeadLetterFilter::new()).await.unwrap_err();
    assert!(!error.is_retryable(), "{error:?}");
    broker.take_down();
    assert!(dead_letters(&broker).browse(&DeadLetterFilter::new()).await.unwrap_err().is_retryable());
}

/// An outage must not be mistaken for the end of the dead letters.
#[tokio::test(start_paused = true)]
async fn outage_returns_a_retryable_error_and_browsing_resumes() {
    let broker = with_three_dead_letters().await;
    let mut browsing = dead_letters(&broker).browse(&DeadLetterFilter::new()).await.unwrap();
    broker.take_down();
    let error = browsing.next().await.unwrap_err();
    assert!(error.is_retryable(), "{error:?}");
    broker.restart();
    assert_eq!(seen(&mut browsing).await.len(), 3);
    assert_eq!(broker.product(), "memory");
}

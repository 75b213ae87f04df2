//! Shuffled and repeated events.

use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, Broker, Message, RetryPolicy, Subscription};
use aftercommit_inbox::{Consumer, SequenceStore, sequenced};

use super::context::{Calls, Case, TestContext, TestResult, Writer, ensure, event, with_text_sequence};
use crate::case::cases;
use crate::store::context::CONSUMER;

cases! { <S: SequenceStore> "sequence":
    shuffled_and_repeated_events_are_applied_once_in_order,
}

const AGGREGATES: [&str; 3] = ["K", "L", "M"];
const EVENTS: i64 = 5;

/// Runs the real consumer, whose batches mix several aggregates.
async fn shuffled_and_repeated_events_are_applied_once_in_order<S: SequenceStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let broker = (ctx.new_broker)();
    let seed = RandomState::new().hash_one(0);
    // Enough retries for any order: each round applies at least one event.
    let policy = RetryPolicy::new(vec![Duration::from_millis(50); 1000])?;
    let subscription = Subscription::new(CONSUMER, "events")?.failures_at_broker().with_retry(policy);
    broker.declare(&subscription).await?;
    let ids = publish(&*broker, &subscription, seed).await?;

    let calls = Calls::default();
    let writer = Writer { sandbox: Arc::clone(&ctx.sandbox), calls: calls.clone() };
    let handler = sequenced(ctx.sandbox.store(3).await?, &subscription.consumer, writer).skip_behind();
    let running = crate::driver::bare(Consumer::new(ctx.sandbox.store(6).await?, handler))
        .max_batch(50)
        .start(broker, subscription)
        .await?;
    let all_claimed = async {
        while ctx.sandbox.claims().await?.len() < ids {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok::<_, BoxError>(())
    };
    let waited = tokio::time::timeout(Duration::from_secs(90), all_claimed).await;
    waited.map_err(|_| format!("timed out waiting for every event, with the seed {seed}"))??;
    running.shut_down();
    running.ended().await?;

    let expected: Vec<_> = AGGREGATES
        .iter()
        .flat_map(|name| (1..=EVENTS).map(move |number| format!("{name}{number}")))
        .collect();
    let effects = ctx.sandbox.effects().await?;
    ensure!(effects == expected, "effects are {effects:?}, with the seed {seed}");
    // The last call for an event is the one that was committed.
    let calls = calls.all();
    let last = |name: &String| calls.iter().rposition(|call| call == name);
    for events in expected.chunks(usize::try_from(EVENTS)?) {
        let is_in_order = events.is_sorted_by_key(last);
        ensure!(is_in_order, "the handler was called for {calls:?}, with the seed {seed}");
    }
    Ok(())
}

/// Publishes each event three times in random order, once under a different id so that the inbox cannot deduplicate it.
/// Returns the number of distinct ids.
async fn publish(broker: &dyn Broker, subscription: &Subscription, seed: u64) -> Result<usize, BoxError> {
    let mut events = Vec::new();
    for aggregate in AGGREGATES {
        for number in 1..=EVENTS {
            for (copy, id) in ["first", "first", "second"].into_iter().enumerate() {
                let event =
                    event(&format!("{aggregate}{number}-{id}"), aggregate, number).with_key(aggregate);
                events.push(((aggregate, number, copy), with_text_sequence(event)));
            }
        }
    }
    events.sort_by_cached_key(|(which, _)| {
        let mut hasher = DefaultHasher::new();
        (seed, which).hash(&mut hasher);
        hasher.finish()
    });
    let count = events.len();
    let publisher = broker.publisher().await?;
    let retry_copy = |event: Message| broker.again(subscription, event, Duration::ZERO);
    for (_, event) in events {
        publisher.publish(retry_copy(event).ok_or("Broker::again returned None for a zero delay")?).await?;
    }
    Ok(count / 3 * 2)
}

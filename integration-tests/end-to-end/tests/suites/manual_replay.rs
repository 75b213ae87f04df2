//! An operator reads dead letters with a Python client, finds the documented headers, and replays them manually.
//!
//! Needs PostgreSQL, RabbitMQ, Kafka, Pulsar and the Python clients (`cargo xtask setup`, `cargo xtask services up`).

mod operator;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_conformance::trial::Trial;
use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{BoxError, Delivery, Failure, FailureClass, HeaderValue, RetryPolicy, Subscription};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::products::{self, Product};
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, outcomes};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until_eq, until_true};
use tokio::time::timeout;

use crate::support::{DEADLINE, trial};
use operator::{Failed, Operator};

pub(crate) fn trials() -> Vec<Trial> {
    let products = [Product::RabbitMq, Product::Kafka, Product::Pulsar];
    let name = "dead_letter_is_read_and_replayed_with_a_python_client";
    products.map(|product| trial(name, DEADLINE, move || manual_replay(product)).under(product.name())).into()
}

/// Transient failures wait at the broker long enough to be inspected; invariant failures get two attempts.
fn policy() -> Result<RetryPolicy, BoxError> {
    let policy = RetryPolicy::new([Duration::from_secs(3600)])?;
    Ok(policy.with_class(FailureClass::Invariant, [Duration::from_millis(100)])?)
}

async fn manual_replay(product: Product) -> Result<(), BoxError> {
    let name = format!("replay-{}", unique_suffix());
    let operator = Operator::new(product, &name);
    let broker = products::connect(&product.url(&name))
        .await
        .map_err(|error| format!("{error}\nStart the broker with `cargo xtask services up`"))?;
    let mut subscription =
        Subscription::new(&operator.consumer, &name)?.failures_at_broker().with_retry(policy()?);
    if product == Product::RabbitMq {
        subscription = subscription.with_binding(format!("{name}.events"), "order.*");
    }
    broker.declare(&subscription).await?;
    let database = database().await?;
    let is_fixed = Arc::new(AtomicBool::new(false));
    let consumer = billing(Arc::clone(&is_fixed)).consumer(&database);
    let running = consumer.start(Arc::clone(&broker), subscription.clone()).await?;
    let outcome = |outcome| outcomes(&operator.consumer, outcome);

    let sent = operator.publish("waits").await;
    let waiting = operator.peek(&operator.tier()).await;
    waiting.assert_is(
        &sent,
        &Failed { id: "waits", class: "transient", error: "the bank is unavailable", attempts: 1 },
    );

    let sent = operator.publish("fails").await;
    let failed = Failed { id: "fails", class: "invariant", error: "no order 7", attempts: 2 };
    wait_for_dead_letter(&database, || outcome("parked") == 1).await;
    let first = operator.replay(&name, "remove").await;
    first.assert_is(&sent, &failed);
    // Like a replay, the manual move resets its attempts.
    wait_for_dead_letter(&database, || outcome("parked") == 2).await;
    is_fixed.store(true, Ordering::SeqCst);
    let second = operator.replay(&name, "keep").await;
    second.assert_is(&sent, &failed);
    assert!(second.first_failed_at() > first.last_failed_at(), "{second:?} after {first:?}");

    let applied = ["fails".to_owned()];
    database.expect_one_effect_each(&applied, TIMEOUT).await;
    operator.replay(&operator.direct_destination(), "keep").await;
    until_true("a duplicate is counted", TIMEOUT, || outcome("duplicate") == 1).await;
    database.expect_one_effect_each(&applied, TIMEOUT).await;
    running.until(async {}).await?;

    // The library's reader also sees only the second dead letter.
    let mut dead_letters = broker.dead_letters(&subscription.with_prefetch(10)?).await?;
    let left = timeout(TIMEOUT, dead_letters.recv(1)).await??;
    let failed_at = |dead_letter: Delivery| {
        let value = dead_letter.message.headers.get(header::FIRST_FAILED_AT);
        value.and_then(HeaderValue::as_str).map(str::to_owned)
    };
    let left: Vec<_> = left.into_iter().map(failed_at).collect();
    assert_eq!(left, [Some(second.header("first-failed-at").to_owned())]);
    dead_letters.close().await?;
    Ok(())
}

/// Waits until the message is dead-lettered and its attempts are reset.
async fn wait_for_dead_letter(database: &Database, is_dead_lettered: impl Fn() -> bool) {
    until_true("the message is dead-lettered", TIMEOUT, is_dead_lettered).await;
    let attempts = "SELECT count(*) FROM inbox_attempts WHERE message_id = 'fails' AND failures + starts > 0";
    until_eq("its attempts are reset", TIMEOUT, || database.number(attempts), 0).await;
}

fn billing(is_fixed: Arc<AtomicBool>) -> TestHandler {
    TestHandler::new(move |id| match id {
        "waits" => Step::Return(Failure::transient("the bank is unavailable")),
        _ if is_fixed.load(Ordering::SeqCst) => Step::Apply,
        _ => Step::Return(Failure::invariant("no order 7")),
    })
}

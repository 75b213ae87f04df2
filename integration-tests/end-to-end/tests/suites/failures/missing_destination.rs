//! The destination of a failed message is missing. The message stays unsettled, others proceed, health reports the
//! problem, and the consumer recovers after the repair without a restart.

use std::time::Duration;

use aftercommit_core::{Message, RetryPolicy, Subscription};
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until_eq, until_true};
use aftercommit_inbox::{HealthIssue, Running};

use crate::setup::{Setup, message_with_id, messages_with_ids};
use crate::support::TestResult;

const TIER: Duration = Duration::from_secs(1);

/// Healthy messages published before the repair.
const OTHERS: usize = 200;

fn subscription(name: &str) -> Subscription {
    let tier = RetryPolicy::new([TIER]).expect("non-zero").with_max_local_delay(Duration::ZERO);
    Subscription::new(name, name).expect("valid names").failures_at_broker().with_retry(tier)
}

/// The dead-letter destination is deleted.
pub(crate) async fn dead_letters(product: Product) -> TestResult {
    let setup = Setup::new(product, "dead-letters", subscription).await?;
    let gone = setup.broker.dead_letter(&setup.subscription);
    let running = start(&setup, || Step::Poison).await?;
    setup.remove(&gone).await?;
    is_held_until_repaired(&setup, &running, "dead letters").await;
    shut_down(running).await?;
    assert!(setup.dead_letters(1).await?.contains_key("bad"));
    Ok(())
}

/// The retry tier is deleted.
pub(crate) async fn tier(product: Product) -> TestResult {
    let setup = Setup::new(product, "tier", subscription).await?;
    let copy = setup
        .broker
        .again(&setup.subscription, Message::default(), TIER)
        .ok_or("the broker has no retry tiers")?;
    let running = start(&setup, || Step::Fail).await?;
    setup.remove(&copy.destination).await?;
    is_held_until_repaired(&setup, &running, "tiers").await;
    let attempts = "SELECT count(*) FROM inbox_attempts WHERE failures + starts > 0";
    until_eq("the message is retried and dead-lettered", TIMEOUT, || setup.database.number(attempts), 0)
        .await;
    shut_down(running).await?;
    assert!(setup.dead_letters(1).await?.contains_key("bad"));
    Ok(())
}

async fn is_held_until_repaired(setup: &Setup, running: &Running, part: &'static str) {
    let health = running.health();
    let is_reported = || health.not_ready().iter().any(|issue: &HealthIssue| issue.part == part);
    setup.publish(vec![message_with_id("bad")]).await;
    until_true("health reports the missing destination", TIMEOUT, is_reported).await;
    let others: Vec<_> = (0..OTHERS).map(|number| format!("m{number:03}")).collect();
    setup.publish(messages_with_ids(&others)).await;
    setup.database.expect_one_effect_each(&others, TIMEOUT).await;
    assert!(is_reported(), "health recovered before the repair");
    setup.broker.declare(&setup.subscription).await.expect("the topology is recreated");
    until_true("health recovers", TIMEOUT, || !is_reported()).await;
}

async fn start(setup: &Setup, fails: fn() -> Step) -> Result<Running, aftercommit_core::BoxError> {
    let handler = TestHandler::new(move |id| if id == "bad" { fails() } else { Step::Apply });
    Ok(handler.consumer(&setup.database).start(setup.broker.clone(), setup.subscription.clone()).await?)
}

//! The destination of a failed message is missing. The message stays unsettled, others proceed, health reports the
//! problem, and the consumer recovers after the repair without a restart.

use std::time::Duration;

use aftercommit_core::{Failure, Message, RetryPolicy, Subscription};
use aftercommit_end_to_end::database::{Database, effect};
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::test_consumer::id;
use aftercommit_end_to_end::until::{TIMEOUT, until, until_true};
use aftercommit_inbox::{Consumer, Handled, Handler, HealthIssue, Running};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;

use super::fixture::{Setup, message_with_id, messages_with_ids};
use crate::support::TestResult;

const TIER: Duration = Duration::from_secs(1);

/// Healthy messages published before the repair.
const OTHERS: usize = 200;

fn subscription(name: &str) -> Subscription {
    let tier = RetryPolicy::new([TIER]).expect("non-zero").with_max_local_delay(Duration::ZERO);
    Subscription::new(name, name).expect("valid names").with_retry(tier)
}

/// The dead-letter destination is deleted.
pub(crate) async fn dead_letters(product: Product) -> TestResult {
    let setup = Setup::new(product, "dead-letters", subscription).await?;
    let gone = setup.broker.dead_letter(&setup.subscription);
    let running = start(&setup, Failure::poison).await?;
    setup.remove(&gone).await?;
    is_held_until_repaired(&setup, &running, "dead letters").await;
    running.shut_down();
    running.ended().await?;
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
    let running = start(&setup, Failure::transient).await?;
    setup.remove(&copy.destination).await?;
    is_held_until_repaired(&setup, &running, "tiers").await;
    let is_dead_lettered = || async {
        let waits =
            setup.database.number("SELECT count(*) FROM inbox_attempts WHERE failures + starts > 0").await;
        if waits == 0 { Ok(()) } else { Err("not dead-lettered yet".to_owned()) }
    };
    until("the message is retried and dead-lettered", TIMEOUT, is_dead_lettered).await;
    running.shut_down();
    running.ended().await?;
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

async fn start(setup: &Setup, fails: fn(String) -> Failure) -> Result<Running, aftercommit_core::BoxError> {
    let database: &Database = &setup.database;
    let consumer = Consumer::new(database.inbox(), TestHandler(fails));
    Ok(consumer.start(setup.broker.clone(), setup.subscription.clone()).await?)
}

struct TestHandler(fn(String) -> Failure);

#[async_trait]
impl Handler<PgInbox> for TestHandler {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        let id = id(message);
        if id == "bad" {
            return Err((self.0)("it fails".to_owned()));
        }
        effect(db, &id, "").await?;
        Ok(Handled::Applied)
    }
}

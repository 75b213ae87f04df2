//! The destination of a failed message is missing. The message stays unsettled, others proceed, health reports the
//! problem, and the consumer recovers after the repair without a restart.

use std::time::Duration;

use aftercommit_core::{Failure, Message, RetryPolicy, Subscription};
use aftercommit_inbox::{Complaint, Consumer, Handled, Handler, Running};
use aftercommit_integration_tests::database::{Database, effect};
use aftercommit_integration_tests::products::Product;
use aftercommit_integration_tests::until::{PATIENCE, until, until_true};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;

use super::Done;
use super::place::{Place, all_named, id, named};

const TIER: Duration = Duration::from_secs(1);

/// Healthy messages published before the repair.
const OTHERS: usize = 200;

fn subscription(name: &str) -> Subscription {
    let tier = RetryPolicy::new([TIER]).expect("not zero").with_held(Duration::ZERO);
    Subscription::new(name, name).expect("plain names").with_retry(tier)
}

/// H21: the dead-letter destination is deleted.
pub(crate) async fn letters(product: Product) -> Done {
    let place = Place::new(product, "letters", subscription).await?;
    let gone = place.broker.dead_letter(&place.subscription);
    let running = start(&place, Failure::poison).await?;
    place.remove(&gone).await?;
    stays_and_leaves_after_the_repair(&place, &running, "dead letters").await;
    running.shut_down();
    running.ended().await?;
    assert!(place.letters(1).await?.contains_key("bad"));
    Ok(())
}

/// The retry tier is deleted.
pub(crate) async fn tier(product: Product) -> Done {
    let place = Place::new(product, "tier", subscription).await?;
    let Some(copy) = place.broker.again(&place.subscription, Message::default(), TIER) else {
        // This broker has no retry tiers: failed messages wait in the source.
        return Ok(());
    };
    let running = start(&place, Failure::transient).await?;
    place.remove(&copy.destination).await?;
    stays_and_leaves_after_the_repair(&place, &running, "tiers").await;
    let parked = || async {
        let waits = place.database.number("SELECT count(*) FROM inbox_attempts").await;
        if waits == 0 { Ok(()) } else { Err("it is not given up yet".to_owned()) }
    };
    until("it has gone through its tier", PATIENCE, parked).await;
    running.shut_down();
    running.ended().await?;
    assert!(place.letters(1).await?.contains_key("bad"));
    Ok(())
}

async fn stays_and_leaves_after_the_repair(place: &Place, running: &Running, part: &'static str) {
    let health = running.health();
    let complains = || health.not_ready().iter().any(|complaint: &Complaint| complaint.part == part);
    place.publish(vec![named("bad")]).await;
    until_true("somebody is told", PATIENCE, complains).await;
    let others: Vec<_> = (0..OTHERS).map(|number| format!("m{number:03}")).collect();
    place.publish(all_named(&others)).await;
    place.database.has_one_effect_each(&others, PATIENCE).await;
    assert!(complains(), "it is as it was");
    place.broker.declare(&place.subscription).await.expect("what is missing is made again");
    until_true("all is well again", PATIENCE, || !complains()).await;
}

async fn start(place: &Place, fails: fn(String) -> Failure) -> Result<Running, aftercommit_core::BoxError> {
    let database: &Database = &place.database;
    let consumer = Consumer::new(database.inbox(), Business(fails));
    Ok(consumer.start(place.broker.clone(), place.subscription.clone()).await?)
}

struct Business(fn(String) -> Failure);

#[async_trait]
impl Handler<PgInbox> for Business {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        let id = id(message);
        if id == "bad" {
            return Err((self.0)("it fails".to_owned()));
        }
        effect(db, &id, "").await?;
        Ok(Handled::Applied)
    }
}

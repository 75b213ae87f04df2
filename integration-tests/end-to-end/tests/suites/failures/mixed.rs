//! Every class of failure, among thousands of healthy messages.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Failure, Message, RetryPolicy, Subscription};
use aftercommit_end_to_end::database::effect;
use aftercommit_end_to_end::metrics::Metrics;
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::test_consumer::{id, outcomes, settlements};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::{Consumer, Handled, Handler};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;

use crate::setup::{Setup, attempts, class, messages_with_ids};
use crate::support::TestResult;

/// 2,000 messages expose miscounts; 10,000 on one broker expose slowness.
const fn messages(product: Product) -> usize {
    if matches!(product, Product::RabbitMq) { 10_000 } else { 2_000 }
}

/// Each kind other than `Fine` is one message in twenty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Recovers,
    Transient,
    Rejected,
    Poison,
    Invariant,
    Fine,
}

const fn kind(number: usize) -> Kind {
    match number % 20 {
        0 => Kind::Recovers,
        1 => Kind::Transient,
        2 => Kind::Rejected,
        3 => Kind::Poison,
        4 => Kind::Invariant,
        _ => Kind::Fine,
    }
}

fn ids(messages: usize, of: impl Fn(Kind) -> bool) -> Vec<String> {
    (0..messages).filter(|number| of(kind(*number))).map(|number| format!("{number:05}")).collect()
}

fn subscription(name: &str) -> Subscription {
    let tiers = RetryPolicy::new([1, 2].map(Duration::from_secs))
        .expect("non-zero")
        .with_max_local_delay(Duration::ZERO);
    Subscription::new(name, name).expect("valid names").failures_at_broker().with_retry(tiers)
}

/// Applied, rejected and dead-lettered messages add up to exactly those published.
pub(crate) async fn accounted_for(product: Product) -> TestResult {
    Metrics::install();
    let messages = messages(product);
    let ids = |of: fn(Kind) -> bool| ids(messages, of);
    let setup = Setup::new(product, "mixed", subscription).await?;
    let consumer = bare(Consumer::new(setup.database.inbox(), TestHandler)).max_batch(20);
    let running = consumer.start(setup.broker.clone(), setup.subscription.clone()).await?;
    setup.publish(messages_with_ids(&ids(|_| true))).await;

    let outcome = |outcome| outcomes(setup.name(), outcome);
    let count = || ["applied", "rejected", "parked"].map(&outcome).iter().sum::<u64>();
    // The timeout applies to progress, not to the total time.
    let mut ended = count();
    while ended < messages as u64 {
        until_true(&format!("more than {ended} have an outcome"), TIMEOUT, || count() > ended).await;
        ended = count();
    }
    running.until(async {}).await?;
    let dead = ids(|kind| matches!(kind, Kind::Transient | Kind::Poison | Kind::Invariant));
    let lost = settlements(setup.name(), "lost");
    assert_eq!(outcome("parked"), dead.len() as u64, "dead letters, after {lost} lost settlements");

    let done = ids(|kind| matches!(kind, Kind::Recovers | Kind::Rejected | Kind::Fine));
    setup.database.expect_one_effect_each(&done, Duration::ZERO).await;
    let rejected = setup.database.number("SELECT count(*) FROM effects WHERE note = 'rejected'").await;
    assert_eq!(rejected, ids(|kind| kind == Kind::Rejected).len() as i64);
    let dead_letters = setup.dead_letters(dead.len()).await?;
    assert_eq!(dead_letters.keys().cloned().collect::<BTreeSet<_>>(), dead.into_iter().collect());
    for (id, dead_letter) in &dead_letters {
        let (wanted, tries) = match kind(id.parse()?) {
            Kind::Transient => ("transient", 3),
            Kind::Poison => ("poison", 1),
            _ => ("invariant", 1),
        };
        assert_eq!((class(dead_letter), attempts(dead_letter)), (wanted, tries), "{id}");
    }
    Ok(())
}

async fn has_failed(db: &mut PgConnection, id: &str) -> Result<bool, sqlx::Error> {
    let sql = "SELECT EXISTS (SELECT FROM inbox_attempts WHERE message_id = $1)";
    sqlx::query_scalar(sql).bind(id).fetch_one(db).await
}

struct TestHandler;

#[async_trait]
impl Handler<PgInbox> for TestHandler {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        if kind(id(message).parse()?) == Kind::Poison {
            Err(Failure::poison("it does not decode"))
        } else {
            Ok(())
        }
    }

    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        let id = id(message);
        match kind(id.parse()?) {
            Kind::Recovers if !has_failed(db, &id).await? => return Err(Failure::transient("it fails once")),
            Kind::Transient => return Err(Failure::transient("it always fails")),
            Kind::Invariant => return Err(Failure::invariant("invariant violated")),
            Kind::Rejected => {
                effect(db, &id, "rejected").await?;
                return Ok(Handled::Rejected);
            }
            Kind::Recovers | Kind::Poison | Kind::Fine => effect(db, &id, "").await?,
        }
        Ok(Handled::Applied)
    }
}

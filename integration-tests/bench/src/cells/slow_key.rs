//! The rate of three Kafka partitions while a slow key has a backlog in the fourth.
//!
//! The slow key has 500 messages of 500 ms each, and occupies one of the four lanes. Two seconds later, 6,000 keyless
//! messages are published to the other partitions, and only those are timed.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Destination, Message, Outgoing};
use aftercommit_inbox::{Consumer, Handled, handler_fn};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::app::{self, DEFAULT_POOL_LANES};
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::payload;
use crate::progress::Progress;
use crate::report::Row;
use crate::rounds::{STALLED, compare_rates};
use crate::target::{Product, Target};

const TITLE: &str = "other partitions beside one slow key ÷ without it";
const SLOW_MESSAGES: u32 = 500;
const SLOW_CALL: Duration = Duration::from_millis(500);
/// The time for the slow key to fill the prefetch before the other messages arrive.
const LEAD: Duration = Duration::from_secs(2);

pub(super) async fn other_partitions(target: &Target, options: &Options) -> Result<Row> {
    let target = target.with_query(Product::Kafka, "partitions=4");
    let side = async |slow_messages| run(&target, slow_messages, options.messages).await;
    // The baseline's single slow message shows that the consumer has its partitions, and ends during the lead.
    let rates = compare_rates(options.rounds, TITLE, [SLOW_MESSAGES, 1], side).await?;
    Ok(Row::of_rates(TITLE, &rates, Some(0.6), Some(0.9)))
}

async fn run(target: &Target, slow_messages: u32, messages: u32) -> Result<f64> {
    let mut fixture = Fixture::open(target).await?;
    app::declare(&fixture).await?;
    let (progress, receiving, measured) =
        (Progress::new(messages), CancellationToken::new(), CancellationToken::new());
    let shared = (Arc::clone(&progress), receiving.clone(), measured.clone());
    let handler = handler_fn(move |db, message: &Message| {
        let (progress, receiving, measured) = shared.clone();
        Box::pin(async move {
            // Only the slow messages have a key.
            if message.key.is_none() {
                return progress.handle(db, message, Duration::ZERO).await;
            }
            receiving.cancel();
            measured.run_until_cancelled(sleep(SLOW_CALL)).await;
            Ok(Handled::Applied)
        })
    });
    let store = app::store(target, &fixture.name, DEFAULT_POOL_LANES).await?;
    let running = app::start_unmetered(&fixture, Consumer::new(store, handler)).await?;
    fixture.settle_database().await?;

    let partition = |index: u32| Destination::new(&fixture.name).with_routing_key(index.to_string());
    let slow = |number| Outgoing::new(partition(0), payload::message(messages + number).with_key("slow"));
    app::publish_all(&fixture, (0..slow_messages).map(slow)).await?;
    timeout(STALLED, receiving.cancelled()).await.map_err(|_| Error::new("no message was delivered"))?;
    sleep(LEAD).await;
    let other = |number| Outgoing::new(partition(1 + number % 3), payload::message(number));
    app::publish_all(&fixture, (0..messages).map(other)).await?;

    let rate = progress.measure().await?;
    measured.cancel();
    running.until(async {}).await?;
    fixture.verify_effects(u32::try_from(progress.numbers().len())?).await?;
    fixture.close().await?;
    Ok(rate)
}

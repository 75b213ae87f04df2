//! Four unordered consumers that share a queue and a remote database, against one.
//!
//! The instances share a process, each with its own pool and broker connection, and handle 750 messages each. Kafka has 12
//! partitions, and the queue is filled once the members have equal shares. Handlers wait until it is full.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_inbox::{Consumer, handler_fn};
use futures_util::future::try_join_all;
use test_servers::services::kafka::{Member, Operator};
use tokio::task::block_in_place;

use crate::app::{self, DEFAULT_POOL_LANES};
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::plain::group;
use crate::process::wait_until_idle;
use crate::progress::Progress;
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::target::{Product, Target};

const TITLE: &str = "4 instances ÷ one, unordered, 10 ms away";
/// Divisible by the number of instances.
const PARTITIONS: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(60);

/// At this distance, four instances leave the CPUs of a small machine partly idle. At 2 ms, they saturate two.
const DELAY: Duration = Duration::from_millis(10);

pub(super) async fn scaling(target: &Target, options: &Options) -> Result<Row> {
    // Frequent heartbeats only shorten the wait for the group.
    let query = format!("partitions={PARTITIONS}&heartbeat.interval.ms=200");
    let target = target.with_query(Product::Kafka, &query).delayed(DELAY).await?;
    let operator = (target.product == Product::Kafka)
        .then(|| block_in_place(|| Operator::at(target.bootstrap(), TIMEOUT)))
        .transpose()?;
    let side =
        async |instances| run(&target, operator.as_ref(), instances, options.messages / 8 * instances).await;
    let rates = compare_rates(options.rounds, TITLE, [4, 1], side).await?;
    Ok(Row::of_rates(TITLE, &rates, Some(3.0), Some(3.8)).part(4).measured_on(&target))
}

async fn run(target: &Target, operator: Option<&Operator>, instances: u32, messages: u32) -> Result<f64> {
    let mut fixture = Fixture::open(target).await?;
    app::declare(&fixture).await?;
    let (progress, mut consumers) = (Progress::new(messages), Vec::new());
    for _ in 0..instances {
        let progress = Arc::clone(&progress);
        let handler = handler_fn(move |db, message| {
            Box::pin(Arc::clone(&progress).handle(db, message, Duration::ZERO))
        });
        consumers.push(Consumer::new(app::store(target, &fixture.name, DEFAULT_POOL_LANES).await?, handler));
    }
    let running =
        try_join_all(consumers.into_iter().map(|consumer| app::start_unmetered(&fixture, consumer))).await?;
    if let Some(operator) = operator {
        wait_for_equal_shares(operator, &fixture.name, running.len()).await?;
    }
    fixture.settle_database().await?;
    fixture.fill(messages).await?;
    wait_until_idle().await?;
    let rate = progress.measure().await?;
    try_join_all(running.into_iter().map(|running| running.until(async {}))).await?;
    fixture.verify_effects(u32::try_from(progress.numbers().len())?).await?;
    fixture.close().await?;
    Ok(rate)
}

/// Waits until the group's last rebalance has ended.
async fn wait_for_equal_shares(operator: &Operator, topic: &str, instances: usize) -> Result<()> {
    let has_share = |member: &Member| {
        member.partitions.iter().filter(|(name, _)| name == topic).count() == PARTITIONS / instances
    };
    let began = Instant::now();
    loop {
        let group = block_in_place(|| operator.group(&group(topic)))?;
        if group.is_some_and(|group| group.members.len() == instances && group.members.iter().all(has_share))
        {
            return Ok(());
        }
        if began.elapsed() > TIMEOUT {
            return Err(Error::new(format!("{instances} instances did not get equal shares in {TIMEOUT:?}")));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

//! One, two and four consumers with default settings that share a queue and a remote database.
//!
//! The instances share a process, each with its own pool and broker connection, and handle 750 messages each. Kafka has 12
//! partitions, and the queue is filled once the members have equal shares. Handlers wait until it is full. With the
//! database 2 ms away, four instances can saturate two cores; `instances-far` avoids that with 10 ms.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_inbox::{Consumer, handler_fn};
use futures_util::future::try_join_all;
use tokio::task::block_in_place;
use xtask::services::kafka::{Member, Operator};

use crate::app::{self, DEFAULT_POOL_LANES};
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::plain::group;
use crate::process::wait_until_idle;
use crate::progress::Progress;
use crate::report::Row;
use crate::target::{Product, Target};

const COUNTS: [u32; 3] = [1, 2, 4];
/// Divisible by every count.
const PARTITIONS: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(60);

/// At this distance, four instances leave the CPUs of a small machine partly idle.
pub(super) const LONG_DELAY: Duration = Duration::from_millis(10);

pub(super) async fn scaling(target: &Target, options: &Options, delay: Duration) -> Result<Vec<Row>> {
    // Frequent heartbeats only shorten the wait for the group.
    let query = format!("partitions={PARTITIONS}&heartbeat.interval.ms=200");
    let target = target.with_query(Product::Kafka, &query).delayed(delay).await?;
    let operator = (target.product == Product::Kafka)
        .then(|| block_in_place(|| Operator::at(target.bootstrap(), TIMEOUT)))
        .transpose()?;
    let mut rounds = Vec::with_capacity(options.rounds);
    for round in 1..=options.rounds {
        let mut rates = [0.0; 3];
        // The order rotates, so that a drift of the machine affects all three.
        for index in (0..3).map(|step| (round + step) % 3) {
            let instances = COUNTS[index];
            rates[index] =
                run(&target, operator.as_ref(), instances, options.messages / 8 * instances).await?;
        }
        eprintln!("{COUNTS:?} instances: round {round} of {}: {rates:.0?}/s", options.rounds);
        rounds.push(rates);
    }
    let row = |index: usize, required, goal| {
        let title =
            format!("{} instances ÷ one, default settings, {} ms away", COUNTS[index], delay.as_millis());
        let rates: Vec<_> = rounds.iter().map(|rates| [rates[index], rates[0]]).collect();
        Row::of_rates(&title, &rates, required, goal).part(COUNTS[index]).measured_on(&target)
    };
    Ok(vec![row(1, None, None), row(2, Some(3.0), Some(3.8))])
}

async fn run(target: &Target, operator: Option<&Operator>, instances: u32, messages: u32) -> Result<f64> {
    let mut fixture = Fixture::open(target).await?;
    let dead_letters = app::declare(&fixture).await?;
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
    try_join_all(running.into_iter().map(app::RunningConsumer::stop)).await?;
    fixture.verify_effects(u32::try_from(progress.numbers().len())?).await?;
    fixture.close(Some(dead_letters)).await?;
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

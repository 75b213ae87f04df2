//! The peak memory of a consumer with default settings that works on a backlog.
//!
//! The consumer runs in a new process, whose `VmHWM` is read once the queue is drained, or after 20 s. The handler waits 20
//! ms for each megabyte and writes nothing. Each round runs a backlog and one a tenth as long, and the higher peak counts.
//!
//! - `bodies`: 300 messages of 10 MB; 4 MB on Pulsar and RocketMQ, which accept no more by default.
//! - `partitions`: 600,000 messages of 1 kB in 100 partitions, on Kafka and Pulsar.
//!
//! The ratio of the two peaks has no threshold, because it depends on the allocator: glibc keeps more freed bodies in the
//! longer run. With `MALLOC_MMAP_THRESHOLD_=131072 MALLOC_ARENA_MAX=1`, the two runs on RabbitMQ peak at 113 and 112 MiB.

use std::time::{Duration, Instant};

use aftercommit_core::{Message, Outgoing};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use sqlx::AssertSqlSafe;
use test_servers::services::kafka::Operator;
use tokio::task::block_in_place;

use crate::child::{ChildConsumer, Work};
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::options::Options;
use crate::report::{Row, Unit};
use crate::target::{Product, Target};
use crate::{app, payload};

/// The threshold in MiB. The goal is half of it.
const LIMIT: f64 = 256.0;

/// A run ends after this long, unless it has drained its backlog before.
const RUN: Duration = Duration::from_secs(20);

#[derive(Clone, Copy)]
struct Backlog {
    messages: u32,
    bytes: usize,
    partitions: i32,
}

pub(super) async fn bodies(target: &Target, options: &Options) -> Result<Vec<Row>> {
    // Pulsar and RocketMQ accept no more by default.
    let megabytes = if matches!(target.product, Product::Pulsar | Product::RocketMq) { 4 } else { 10 };
    let backlog = Backlog { messages: 30, bytes: megabytes * 1_000_000, partitions: 1 };
    rows(target, options, &format!("messages of {megabytes} MB"), backlog).await
}

pub(super) async fn partitions(target: &Target, options: &Options) -> Result<Vec<Row>> {
    let backlog = Backlog { messages: 60_000, bytes: 1000, partitions: 100 };
    rows(target, options, "messages of 1 kB in 100 partitions", backlog).await
}

async fn rows(target: &Target, options: &Options, what: &str, short: Backlog) -> Result<Vec<Row>> {
    let (long, mut peaks) = (Backlog { messages: short.messages * 10, ..short }, Vec::new());
    for round in 1..=options.rounds {
        peaks.push([peak(target, long).await?, peak(target, short).await?]);
        eprintln!("{what}, round {round}: {:.0?} MiB", peaks[round - 1]);
    }
    // The limit applies to both backlogs. Their ratio has no threshold, because it depends on the allocator.
    let against_limit: Vec<_> = peaks.iter().map(|[long, short]| [long.max(*short), LIMIT]).collect();
    let limit = format!("up to {} {what} ÷ limit", long.messages);
    let growth = format!("{} {what} ÷ {}", long.messages, short.messages);
    Ok(vec![
        Row::new(&limit, Unit::Mebibytes, &against_limit, Some(1.0), Some(0.5)),
        Row::new(&growth, Unit::Mebibytes, &peaks, None, None).part("growth"),
    ])
}

/// The peak of a new process, in MiB.
async fn peak(target: &Target, backlog: Backlog) -> Result<f64> {
    let fixture = Fixture::open(target).await?;
    fill(&fixture, backlog).await?;
    drop(app::store(target, &fixture.name, 1).await?);
    let (mut database, mut consumer) = (target.connect().await?, ChildConsumer::spawn(&fixture, Work::Wait)?);
    let count = format!("SELECT count(*) FROM {}.inbox_messages", fixture.name);
    let (began, mut handled) = (Instant::now(), 0_i64);
    while handled < backlog.messages.into() && began.elapsed() < RUN {
        tokio::time::sleep(Duration::from_millis(250)).await;
        consumer.check_running()?;
        handled = sqlx::query_scalar(AssertSqlSafe(&*count)).fetch_one(&mut database).await?;
    }
    let peak = consumer.peak_memory()?;
    consumer.shut_down()?;
    fixture.close().await?;
    eprintln!("  {handled} of {} handled", backlog.messages);
    if handled == 0 { Err(Error::new("the consumer handled no message")) } else { Ok(peak) }
}

/// Declares the subscription and publishes the backlog.
async fn fill(fixture: &Fixture, backlog: Backlog) -> Result<()> {
    let (mut target, name) =
        (fixture.target.with_query(Product::Kafka, "max_message_size=11000000"), &*fixture.name);
    match target.product {
        Product::Kafka => block_in_place(|| {
            Operator::at(target.bootstrap(), RUN)?.create_topic(
                name,
                backlog.partitions,
                &[("max.message.bytes", "11000000")],
            )
        })?,
        Product::Pulsar if backlog.partitions > 1 => {
            target = target.with_query(Product::Pulsar, &format!("partitions={}", backlog.partitions));
        }
        _ => {}
    }
    let broker = app::broker(&target, name).await?;
    app::declare_on(fixture, &*broker).await?;
    let to = app::destination(fixture);
    let (publisher, message) = (broker.publisher().await?, Message::new(vec![b'x'; backlog.bytes]));
    let publish = |number| {
        let id = payload::id(number);
        // The key spreads the messages over the partitions.
        let key = (backlog.partitions > 1).then(|| id.clone().into());
        let mut message = message.clone().with_id(id);
        message.key = key;
        publisher.publish(Outgoing::new(to.clone(), message))
    };
    let in_flight = (1_000_000 / backlog.bytes).max(1);
    let publishes = stream::iter(0..backlog.messages).map(publish);
    Ok(publishes.buffer_unordered(in_flight).try_for_each(async |_| Ok(())).await?)
}

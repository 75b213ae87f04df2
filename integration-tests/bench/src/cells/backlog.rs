//! A relay with a long backlog of sequenced events, against one with a short backlog.
//!
//! The backlogs have 150,000 and 10,000 events. The clock runs from the relay's start to the 10,000th confirmation, or for
//! 4 s if that is shorter. The broker must then hold the events that are marked as published, without gaps and, except on
//! RocketMQ, in each aggregate's order.
//!
//! While one lane has the first event of every aggregate, the other reads the whole backlog for other events. Such scans
//! are limited to a tenth of the time, but the first falls entirely within the measurement, so medians of five rounds can
//! miss. On MySQL the scan costs more, because its rows are sent to the relay, and claims and completions are synced to
//! disk.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::metered::Mode;
use crate::options::Options;
use crate::process::wait_until_idle;
use crate::progress::check_order;
use crate::relay::{Aggregates, Load, MySqlBacklog, Outbox, Sequences};
use crate::report::Row;
use crate::rounds::compare_rates;
use crate::target::{Product, Target};

/// A single aggregate waits for each confirm, and would need minutes.
const TIME_LIMIT: Duration = Duration::from_secs(4);

/// Both sides are timed over as many events as the short backlog has.
pub(super) async fn long_against_short(
    target: &Target,
    options: &Options,
    aggregates: Aggregates,
) -> Result<Row> {
    let load = Load { events: options.events / 10, ..Load::of(options) };
    let (short, long) = (load.events, load.events * 15);
    let title = format!("sequenced events of {aggregates}: {long} waiting ÷ {short}");
    let side = async |waiting| run(target, load, aggregates, waiting).await;
    let rates = compare_rates(options.rounds, &title, [long, short], side).await?;
    Ok(Row::of_rates(&title, &rates, Some(0.8), Some(1.0)))
}

async fn run(target: &Target, load: Load, aggregates: Aggregates, waiting: u32) -> Result<f64> {
    let mut fixture = Fixture::open(target).await?;
    fixture.declare().await?;
    let published_sequences = fill(&mut fixture, waiting, aggregates).await?;

    let meter = Meter::new(load.events);
    let relay = load.start(&fixture, &fixture.name, Mode::Publish, &meter).await?;
    // Starts the clock before the first claim ends, because its cost may depend on the backlog.
    meter.received();
    let _ = timeout(TIME_LIMIT, meter.done().cancelled()).await;
    let (published, elapsed) = match meter.took() {
        Some((took, _)) => (load.events, took),
        None => (u32::try_from(meter.count())?, meter.elapsed()),
    };
    relay.until(async {}).await?;
    if published == 0 {
        return Err(Error::new(format!("no event was published in {TIME_LIMIT:?}")));
    }
    verify(&fixture, &published_sequences.await?).await?;
    fixture.close().await?;
    Ok(f64::from(published) / elapsed.as_secs_f64())
}

/// Fills the outbox, and returns a future that reads its published events when awaited.
async fn fill(
    fixture: &mut Fixture,
    events: u32,
    aggregates: Aggregates,
) -> Result<BoxFuture<'static, Result<Sequences>>> {
    if let Some(server) = &fixture.target.mysql {
        let backlog = MySqlBacklog::fill(server, fixture, events, aggregates).await?;
        // In place of a checkpoint: InnoDB flushes the new pages in the background.
        wait_until_idle().await?;
        return Ok(Box::pin(backlog.published_sequences()));
    }
    let mut outbox = Outbox::open(&fixture.target, &fixture.name).await?;
    fixture.settle_database().await?;
    outbox.append_sequenced(events, aggregates, fixture).await?;
    outbox.analyse().await?;
    Ok(Box::pin(outbox.published_sequences(0)))
}

/// Checks that the broker has the events that are marked as published, in the order of each aggregate.
pub(super) async fn verify(fixture: &Fixture, marked: &Sequences) -> Result<()> {
    let mut positions = Vec::with_capacity(marked.len());
    for id in fixture.published_ids(u32::try_from(marked.len())?).await? {
        let (aggregate, sequence) = marked
            .get(&id)
            .ok_or_else(|| Error::new(format!("event {id} is at the broker but not marked as published")))?;
        positions.push((aggregate, sequence - 1));
    }
    // A NORMAL topic delivers in any order, so only gaps can be detected.
    if fixture.target.product == Product::RocketMq {
        positions.sort_unstable();
    }
    check_order(positions)
}

//! The cell `one` with every default: each key's order, failures in the database, the circuit breaker and pruning.
//!
//! The consumer's messages have `--keys` keys on any broker. The baseline is that of `one`, which ignores keys.

use aftercommit_core::{Outgoing, Subscription};

use super::throughput::{PLAIN, row, shape};
use crate::app::{self, Workload};
use crate::error::Result;
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::metered::Mode;
use crate::options::Options;
use crate::payload;
use crate::plain::CONSUMER;
use crate::process::wait_until_idle;
use crate::report::Row;
use crate::rounds::{Run, Side, Started, Variant, repeat, run_pair};
use crate::target::Target;

pub(super) async fn against_plain(target: &Target, options: &Options) -> Result<Row> {
    let title = format!("default settings with {} keys, 16 connections ÷ plain", options.keys);
    let plain = Side { variant: PLAIN, shape: shape(options, 16, 1)?, messages: options.messages };
    let sides = [Side { variant: Variant::Aftercommit(Workload::Insert), ..plain }, plain];
    let round =
        async |round| run_pair(round, sides, async |side| run(target, side, options.keys).await).await;
    Ok(row(&title, &repeat(options.rounds, &title, round).await?, Some(0.9), Some(1.2)))
}

async fn run(target: &Target, side: Side, keys: u32) -> Result<Run> {
    if side.variant == PLAIN {
        return side.run(target).await;
    }
    let Side { shape, messages, .. } = side;
    let mut fixture = Fixture::open(target).await?;
    let subscription = Subscription::new(CONSUMER, &fixture.name)?.with_prefetch(shape.prefetch)?;
    app::broker(target, &fixture.name).await?.declare(&subscription).await?;
    fill(&fixture, messages, keys).await?;
    fixture.settle().await?;
    wait_until_idle().await?;

    let meter = Meter::new(messages);
    let store = app::store(target, &fixture.name, shape.connections).await?;
    let broker = app::metered(&fixture, Mode::Consume, &meter).await?;
    let running = app::inserting(store).lanes(shape.connections).start(broker, subscription).await?;
    Started::Consumer(running).finish(&fixture, &meter).await?;
    let run = Run::of(&meter, messages, fixture.verify(messages, shape.prefetch).await?)?;
    fixture.close().await?;
    Ok(run)
}

async fn fill(fixture: &Fixture, messages: u32, keys: u32) -> Result<()> {
    let outgoing = |number| {
        let mut message = payload::message(number);
        message.key = payload::key(number, keys).map(Into::into);
        Outgoing::new(app::destination(fixture), message)
    };
    app::publish_all(fixture, (0..messages).map(outgoing)).await
}

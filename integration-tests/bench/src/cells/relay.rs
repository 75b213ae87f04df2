//! The cells in which a relay with its defaults publishes 100,000 pending events.
//!
//! Events are appended after a checkpoint, and except in `stale` the table is then vacuumed and analysed. The clock runs
//! from the first publish to the last confirmation, which omits about 0.1% of the work. Afterwards every row must be
//! `published`, and the broker must hold as many distinct ids. A round runs both sides in both orders.
//!
//! - `bare`: against the client alone, with the same body size and publishes in flight. It does not run on Kafka.
//! - `alone`: against a relay whose publishes are confirmed immediately, without a broker.
//! - `halves`: against those two baselines in sequence. It has the common threshold, because relay, broker and database
//!   share the CPUs. With separate machines, the slower of broker and database sets the rate.
//! - `two`: two relays, each with its own pool and connection. It has no threshold, because one relay can fill two CPUs.
//! - `published`, `scheduled`: the table also has 10 million published events, or a million are scheduled for tomorrow.
//! - `stuck`: 20,000 aggregates each have four events behind one that awaits a retry.
//! - `stale`: the table was last analysed with 20,000 published events and no backlog.
//!
//! Each event costs one update to claim it and one to mark it as published. Saving one would mean holding a transaction
//! open during the publish, or marking events before they are published. A claim changes no indexed column and pages are
//! kept half empty, so its update stays within the page, at the price of a larger table. The default `event_id` starts with
//! the time, which keeps index inserts local; random ids lose that benefit.

use super::throughput::row;
use crate::error::Result;
use crate::fixture::Fixture;
use crate::options::Options;
use crate::relay::{Load, Outbox, Side, Variant};
use crate::report::Row;
use crate::rounds::repeat;
use crate::target::{Product, Target};

/// One relay, against a loop without a database. On Kafka, `router.py` compares it with Debezium instead.
pub(super) async fn bare(target: &Target, options: &Options) -> Result<Option<Row>> {
    let title = format!("one relay ÷ bare publish, {} in flight", options.in_flight);
    let thresholds = match target.product {
        Product::RabbitMq => [Some(0.6), Some(0.8)],
        Product::Kafka | Product::Postgres => return Ok(None),
        Product::Pulsar | Product::RocketMq => [None, Some(0.8)],
    };
    compare(target, options, &title, [Variant::Relays(1), Variant::Bare], thresholds).await.map(Some)
}

/// One relay, against the database's limit.
pub(super) async fn alone(target: &Target, options: &Options) -> Result<Row> {
    let title = "one relay ÷ one without a broker";
    compare(target, options, title, [Variant::Relays(1), Variant::Alone], [None, None]).await
}

/// One relay, against the limit of a broker and a database that share their CPUs.
pub(super) async fn halves(target: &Target, options: &Options) -> Result<Row> {
    let title = "one relay ÷ its two halves in sequence";
    compare(target, options, title, [Variant::Relays(1), Variant::Halves], [Some(0.7), Some(0.8)]).await
}

/// No threshold, because the result depends on whether the machine has idle cores.
pub(super) async fn two(target: &Target, options: &Options) -> Result<Row> {
    compare(target, options, "two relays ÷ one", [Variant::Relays(2), Variant::Relays(1)], [None, None]).await
}

/// With many published events still in the table.
pub(super) async fn published(target: &Target, options: &Options) -> Result<Row> {
    let full = schema(target).await?;
    Outbox::open(target, &full.name).await?.add_published(options.rows).await?;
    let title = format!("with {} published events ÷ without", options.rows);
    let sides = [Variant::Beside(&full.name), Variant::Relays(1)];
    let row = compare(target, options, &title, sides, [Some(0.9), None]).await?;
    full.close().await?;
    Ok(row)
}

/// With ten scheduled events for each that is published.
pub(super) async fn scheduled(target: &Target, options: &Options) -> Result<Row> {
    let ([full, empty], events) =
        ([schema(target).await?, schema(target).await?], options.events.saturating_mul(10));
    Outbox::open(target, &full.name).await?.add_scheduled(events).await?;
    let title = format!("with {events} scheduled events ÷ without");
    // Both outboxes keep the events of earlier rounds.
    let sides = [Variant::Beside(&full.name), Variant::Beside(&empty.name)];
    let row = compare(target, options, &title, sides, [Some(0.9), Some(1.0)]).await?;
    full.close().await?;
    empty.close().await?;
    Ok(row)
}

/// With many events blocked behind earlier ones of their aggregates.
pub(super) async fn stuck(target: &Target, options: &Options) -> Result<Row> {
    let title = "with 20000 blocked aggregates ÷ without";
    compare(target, options, title, [Variant::Stuck, Variant::Relays(1)], [None, None]).await
}

/// With a backlog that arrived after the table was last analysed.
pub(super) async fn stale(target: &Target, options: &Options) -> Result<Row> {
    let sides = [false, true].map(|is_analysed| Variant::Backlog { is_analysed });
    compare(target, options, "with stale statistics ÷ fresh", sides, [Some(0.9), Some(1.0)]).await
}

/// A fixture whose schema outlasts the runs. Its queue is declared only because closing deletes it.
async fn schema(target: &Target) -> Result<Fixture> {
    let fixture = Fixture::open(target).await?;
    fixture.declare().await?;
    Ok(fixture)
}

async fn compare(
    target: &Target,
    options: &Options,
    title: &str,
    sides: [Variant<'_>; 2],
    [required, goal]: [Option<f64>; 2],
) -> Result<Row> {
    let load = Load::of(options);
    let [aftercommit, baseline] = sides.map(|variant| Side { variant, load });
    // Both orders in each round, so that a drift of the machine affects both sides.
    let round = async |_| {
        let [a, b] = [aftercommit.run(target).await?, baseline.run(target).await?];
        let b = b.and(baseline.run(target).await?);
        Ok([a.and(aftercommit.run(target).await?), b])
    };
    let runs = repeat(options.rounds, title, round).await?;
    Ok(row(title, &runs, required, goal))
}

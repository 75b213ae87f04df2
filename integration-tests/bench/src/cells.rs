//! The cells: one comparison each.

mod append;
mod backlog;
mod chain;
mod config;
mod console;
mod contended;
mod defaults;
mod fifo;
mod held;
mod held_retries;
mod instances;
mod large;
mod latency;
mod lease;
mod memory;
mod mirror;
mod pgqueue;
mod post;
mod publish;
mod recovery;
mod relay;
mod search;
mod slow_key;
mod stored;
mod throughput;

use std::time::Instant;

use crate::error::Result;
use crate::options::{Cell, Options};
use crate::relay::Aggregates;
use crate::report::{Report, Row};
use crate::target::{Product, Target};

/// Measures the selected cells on one broker, printing progress to standard error. With `--write`, each cell is saved as
/// it ends, so that a later failure does not lose it.
///
/// # Errors
/// If a server is unreachable, the database's commits are not durable, or a run loses or duplicates a message.
///
/// # Cancel safety
/// Dropping the future leaves behind databases, schemas, queues and topics named `bench_…`.
pub(crate) async fn run(target: &Target, options: &Options) -> Result<Report> {
    let mut report = Report::begin(options.subject, target, options.rounds).await?;
    eprintln!("measuring on {}", target.product.name());
    for cell in &options.cells {
        let began = Instant::now();
        report.rows.extend(measure(*cell, target, options).await?.into_iter().map(|row| row.in_cell(*cell)));
        eprintln!("{} took {:.0?}", cell.name(), began.elapsed());
        if let Some(file) = &options.write {
            report.write(file)?;
        }
    }
    Ok(report)
}

/// Runs a cell with MySQL in place of PostgreSQL.
async fn on_mysql(target: &Target, cell: impl AsyncFnOnce(&Target) -> Result<Row>) -> Result<Row> {
    let (target, setup) = target.on_mysql().await?;
    let row = cell(&target).await?;
    Ok(Row { title: format!("{}, on MySQL", row.title), setup: Some(setup), ..row })
}

/// Whether the cell is measured on this broker.
fn applies(cell: Cell, broker: Product, options: &Options) -> bool {
    match cell {
        // No broker takes part, so one measurement is enough.
        Cell::Append | Cell::Publish | Cell::Search | Cell::Console => {
            options.products.first() == Some(&broker)
        }
        Cell::SlowKey => broker == Product::Kafka,
        Cell::Fifo => broker == Product::RocketMq,
        Cell::OneDefaults | Cell::MirrorMysql => matches!(broker, Product::RabbitMq | Product::Kafka),
        Cell::Partitions => matches!(broker, Product::Kafka | Product::Pulsar),
        _ => true,
    }
}

async fn measure(cell: Cell, target: &Target, options: &Options) -> Result<Vec<Row>> {
    if !applies(cell, target.product, options) {
        return Ok(Vec::new());
    }
    let backlog = |aggregates| backlog::long_against_short(target, options, aggregates);
    Ok(match cell {
        Cell::One => vec![throughput::one(target, options).await?],
        Cell::OneDefaults => vec![defaults::against_plain(target, options).await?],
        Cell::Batch => vec![throughput::batch(target, options).await?],
        Cell::OneMysql => vec![on_mysql(target, async |mysql| throughput::one(mysql, options).await).await?],
        Cell::Remote => vec![throughput::remote(target, options).await?],
        Cell::Service => vec![throughput::service(target, options).await?],
        Cell::BatchLoop => vec![throughput::batch_loop(target, options).await?],
        Cell::InstancesFar => vec![instances::scaling(target, options).await?],
        Cell::SlowKey => vec![slow_key::other_partitions(target, options).await?],
        Cell::Fifo => vec![fifo::against_normal(target, options).await?],
        Cell::Set => vec![throughput::set(target, options).await?],
        Cell::Contended => vec![contended::shared_rows(target, options).await?],
        Cell::Recovery => vec![recovery::after_kill(target, options).await?],
        Cell::Latency => vec![latency::slow_stream(target, options).await?],
        Cell::Bare => Vec::from_iter(relay::bare(target, options).await?),
        Cell::Chain => vec![chain::three_handlers(target, options).await?],
        Cell::Append => vec![append::with_wake_ups(target, options).await?],
        Cell::Alone => vec![relay::alone(target, options).await?],
        Cell::Halves => vec![relay::halves(target, options).await?],
        Cell::Two => vec![relay::two(target, options).await?],
        Cell::Published => vec![relay::published(target, options).await?],
        Cell::Scheduled => vec![relay::scheduled(target, options).await?],
        Cell::Held => held::beside_snapshot(target, options).await?,
        Cell::HeldRetries => vec![held_retries::beside_snapshot(target, options, 0).await?],
        Cell::HeldKeys => vec![held_retries::beside_snapshot(target, options, 1_000).await?],
        Cell::Stuck => vec![relay::stuck(target, options).await?],
        Cell::Stale => vec![relay::stale(target, options).await?],
        Cell::Backlog => vec![backlog(Aggregates::Interleaved(100)).await?],
        Cell::BacklogMysql => {
            let aggregates = Aggregates::Interleaved(100);
            let cell = async |mysql: &Target| backlog::long_against_short(mysql, options, aggregates).await;
            vec![on_mysql(target, cell).await?]
        }
        Cell::BacklogOne => vec![backlog(Aggregates::Interleaved(1)).await?],
        Cell::BacklogMany => vec![backlog(Aggregates::Interleaved(5_000)).await?],
        Cell::BacklogSerial => vec![backlog(Aggregates::Serial(100)).await?],
        Cell::Ordered => vec![config::ordered(target, options).await?],
        Cell::OrderedMysql => {
            vec![on_mysql(target, async |mysql| config::ordered(mysql, options).await).await?]
        }
        Cell::MirrorMysql => {
            vec![on_mysql(target, async |mysql| mirror::against_plain(mysql, options).await).await?]
        }
        Cell::Config => vec![config::against_rust(target, options).await?],
        Cell::Publish => publish::long_file(options).await?,
        Cell::Handlers => vec![lease::slow_handlers(target, options).await?],
        Cell::HandlersNoWrite => vec![lease::without_write(target, options).await?],
        Cell::Post => post::singles(target, options).await?,
        Cell::PostBatch => vec![post::batches(target, options).await?],
        Cell::Large => large::large_inbox(target, options).await?.into(),
        Cell::Healthy => vec![stored::healthy(target, options).await?],
        Cell::Waiting => vec![stored::waiting(target, options).await?],
        Cell::Replay => vec![stored::replay(target, options).await?],
        Cell::Search => search::many_dead_letters(target, options).await?,
        Cell::Console => console::large_database(target, options).await?,
        Cell::Bodies => memory::bodies(target, options).await?,
        Cell::Partitions => memory::partitions(target, options).await?,
        Cell::PgqueueOne => vec![pgqueue::throughput::one(target, options).await?],
        Cell::PgqueueOrdered => vec![pgqueue::throughput::ordered(target, options).await?],
        Cell::PgqueueSet => vec![pgqueue::throughput::set(target, options).await?],
        Cell::PgqueueLatency => vec![pgqueue::latency::slow_stream(target, options).await?],
        Cell::PgqueueBacklog => vec![pgqueue::backlog::long_against_short(target, options).await?],
        Cell::PgqueueHeld => vec![pgqueue::held::beside_snapshot(target, options).await?],
    })
}

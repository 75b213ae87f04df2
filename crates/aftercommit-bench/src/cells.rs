//! The cells: one comparison each.

mod config;
mod contended;
mod large;
mod latency;
mod lease;
mod memory;
mod publish;
mod recovery;
mod relay;
mod search;
mod stored;
mod throughput;

use crate::error::Result;
use crate::options::{Cell, Options};
use crate::report::Report;
use crate::target::Target;

/// Measures the selected cells on one broker, printing progress to standard error.
///
/// # Errors
/// If a server is unreachable, PostgreSQL's commits are not durable, or a run loses or duplicates a message.
///
/// # Cancel safety
/// Dropping the future leaves behind schemas, queues and topics named `bench_…`.
pub async fn run(target: &Target, options: &Options) -> Result<Report> {
    let settings = target.settings().await?;
    eprintln!("measuring on {}", target.product.name());
    let mut rows = Vec::new();
    for cell in &options.cells {
        match cell {
            Cell::One => rows.push(throughput::one(target, options).await?),
            Cell::Batch => rows.push(throughput::batch(target, options).await?),
            Cell::Set => rows.push(throughput::set(target, options).await?),
            Cell::Contended => rows.push(contended::shared_rows(target, options).await?),
            Cell::Recovery => rows.push(recovery::after_kill(target, options).await?),
            Cell::Ceiling => rows.push(throughput::ceiling(target, options).await?),
            Cell::Duplicates => rows.push(throughput::duplicates(target, options).await?),
            Cell::Growth => rows.extend(throughput::growth(target, options).await?),
            Cell::Latency => rows.push(latency::slow_stream(target, options).await?),
            Cell::Bare => rows.push(relay::bare(target, options).await?),
            Cell::Alone => rows.push(relay::alone(target, options).await?),
            Cell::Halves => rows.push(relay::halves(target, options).await?),
            Cell::Two => rows.push(relay::two(target, options).await?),
            Cell::Published => rows.push(relay::published(target, options).await?),
            Cell::Held => rows.push(relay::held(target, options).await?),
            Cell::Stuck => rows.push(relay::stuck(target, options).await?),
            Cell::Stale => rows.push(relay::stale(target, options).await?),
            Cell::Config => rows.push(config::against_rust(target, options).await?),
            Cell::Publish => rows.extend(publish::long_file(target, options).await?),
            Cell::Handlers => rows.push(lease::slow_handlers(target, options).await?),
            Cell::Large => rows.extend(large::large_inbox(target, options).await?),
            Cell::Healthy => rows.push(stored::healthy(target, options).await?),
            Cell::Waiting => rows.push(stored::waiting(target, options).await?),
            Cell::Replay => rows.push(stored::replay(target, options).await?),
            Cell::Search => rows.extend(search::many_dead_letters(target, options).await?),
            Cell::Bodies => rows.extend(memory::bodies(target, options).await?),
            Cell::Partitions => rows.extend(memory::partitions(target, options).await?),
        }
    }
    let date = time::OffsetDateTime::now_utc().date().to_string();
    Ok(Report {
        subject: options.subject,
        product: target.product,
        date,
        rounds: options.rounds,
        settings,
        rows,
    })
}

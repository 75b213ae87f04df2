//! The cells of the table.

mod contended;
mod large;
mod latency;
mod lease;
mod memory;
mod recovery;
mod relay;
mod throughput;

use crate::error::Result;
use crate::options::{Cell, Options};
use crate::place::Place;
use crate::report::Report;

/// Measures every cell asked for on one product, telling progress on standard error.
///
/// # Errors
/// When a server cannot be reached, is set up so that figures mean nothing, or a run loses or
/// doubles a message.
///
/// # Cancel safety
/// A dropped future leaves schemas and queues or topics named `bench_…` behind.
pub async fn run(place: &Place, options: &Options) -> Result<Report> {
    let settings = place.settings().await?;
    eprintln!("measuring on {}", place.product.name());
    let mut rows = Vec::new();
    for cell in &options.cells {
        match cell {
            Cell::One => rows.push(throughput::one(place, options).await?),
            Cell::Batch => rows.push(throughput::batch(place, options).await?),
            Cell::Set => rows.push(throughput::set(place, options).await?),
            Cell::Contended => rows.push(contended::shared_rows(place, options).await?),
            Cell::Recovery => rows.push(recovery::after_kill(place, options).await?),
            Cell::Ceiling => rows.push(throughput::ceiling(place, options).await?),
            Cell::Duplicates => rows.push(throughput::duplicates(place, options).await?),
            Cell::Growth => rows.extend(throughput::growth(place, options).await?),
            Cell::Latency => rows.push(latency::slow_stream(place, options).await?),
            Cell::Memory => rows.push(memory::waiting(place, options).await?),
            Cell::Bare => rows.push(relay::bare(place, options).await?),
            Cell::Alone => rows.push(relay::alone(place, options).await?),
            Cell::Halves => rows.push(relay::halves(place, options).await?),
            Cell::Two => rows.push(relay::two(place, options).await?),
            Cell::Published => rows.push(relay::published(place, options).await?),
            Cell::Held => rows.push(relay::held(place, options).await?),
            Cell::Stuck => rows.push(relay::stuck(place, options).await?),
            Cell::Handlers => rows.push(lease::slow_handlers(place, options).await?),
            Cell::Large => rows.extend(large::large_inbox(place, options).await?),
        }
    }
    let date = time::OffsetDateTime::now_utc().date().to_string();
    Ok(Report {
        subject: options.subject,
        product: place.product,
        date,
        rounds: options.rounds,
        settings,
        rows,
    })
}

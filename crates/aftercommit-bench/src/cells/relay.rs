use super::throughput::row;
use crate::arena::Arena;
use crate::error::Result;
use crate::options::Options;
use crate::place::Place;
use crate::relay::{Load, Outbox, Side, Who};
use crate::report::Row;
use crate::rounds::repeat;

/// One relay, against a loop without a database.
pub(super) async fn bare(place: &Place, options: &Options) -> Result<Row> {
    let title = format!("one relay ÷ bare publish, {} in flight", options.in_flight);
    compare(place, options, &title, [Who::Relays(1), Who::Bare], [None, Some(0.7)]).await
}

/// Against what the database allows.
pub(super) async fn alone(place: &Place, options: &Options) -> Result<Row> {
    let title = "one relay ÷ one without a broker";
    compare(place, options, title, [Who::Relays(1), Who::Alone], [None, None]).await
}

/// Against what broker and database allow who share their processors.
pub(super) async fn halves(place: &Place, options: &Options) -> Result<Row> {
    let title = "one relay ÷ its two halves in sequence";
    compare(place, options, title, [Who::Relays(1), Who::Halves], [Some(0.7), Some(0.8)]).await
}

/// Twice the relays.
pub(super) async fn two(place: &Place, options: &Options) -> Result<Row> {
    compare(place, options, "two relays ÷ one", [Who::Relays(2), Who::Relays(1)], [Some(1.0), None]).await
}

/// In a table that has kept what left before.
pub(super) async fn published(place: &Place, options: &Options) -> Result<Row> {
    let full = Arena::open(place).await?;
    Outbox::open(place, &full.name).await?.add_published(options.rows).await?;
    let title = format!("with {} published events ÷ without", options.rows);
    let sides = [Who::Beside(&full.name), Who::Relays(1)];
    let row = compare(place, options, &title, sides, [Some(0.9), None]).await?;
    full.close(None).await?;
    Ok(row)
}

/// While nothing can be vacuumed.
pub(super) async fn held(place: &Place, options: &Options) -> Result<Row> {
    let title = "with a long-running transaction ÷ without";
    compare(place, options, title, [Who::Held, Who::Relays(1)], [None, None]).await
}

/// Beside events that cannot leave.
pub(super) async fn stuck(place: &Place, options: &Options) -> Result<Row> {
    let title = "with 20000 blocked aggregates ÷ without";
    compare(place, options, title, [Who::Stuck, Who::Relays(1)], [None, None]).await
}

async fn compare(
    place: &Place,
    options: &Options,
    title: &str,
    sides: [Who<'_>; 2],
    [required, goal]: [Option<f64>; 2],
) -> Result<Row> {
    let Options { events, lanes, batch, in_flight, .. } = *options;
    let load = Load { events, lanes, batch, in_flight };
    let [ours, baseline] = sides.map(|who| Side { who, load });
    // Both orders in each round, so that a drift of the machine affects both sides.
    let round = async |_| {
        let [a, b] = [ours.run(place).await?, baseline.run(place).await?];
        let b = b.and(baseline.run(place).await?);
        Ok([a.and(ours.run(place).await?), b])
    };
    let runs = repeat(options.rounds, title, round).await?;
    Ok(row(title, &runs, required, goal))
}

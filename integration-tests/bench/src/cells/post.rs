//! HTTP delivery, against the bare broker client that posts each message to the same application.
//!
//! Both sides make 64 calls at once, for 18,000 messages, and the handler sleeps for 50 ms. In `post-at-least-once` it
//! then records the call in memory. In `post-verified` it claims the message and inserts one row, in one transaction.
//! aftercommit has a pool of 10, failures in the database and the circuit breaker.

use std::sync::Arc;

use aftercommit::http::Endpoint;
use aftercommit_inbox::Consumer;
use aftercommit_sql::PgInbox;

use crate::app;
use crate::error::Result;
use crate::fixture::Fixture;
use crate::http_app::HttpApp;
use crate::meter::Meter;
use crate::metered::Mode;
use crate::options::Options;
use crate::plain::{self, Poster, Shape, Work};
use crate::report::{Figure, Row};
use crate::rounds::{Run, Started, fill_and_drain, repeat, run_pair};
use crate::target::Target;

const CALLS: u16 = 64;
/// The consumer's default, which the baseline also gets.
const PREFETCH: u16 = 5 * CALLS;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Guarantee {
    AtLeastOnce,
    Verified,
}

#[derive(Clone, Copy)]
enum Side {
    Aftercommit,
    Plain,
}

pub(super) async fn at_least_once(target: &Target, options: &Options) -> Result<Row> {
    let title = "HTTP delivery at least once, 64 calls of 50 ms ÷ plain-post";
    let runs = compare(target, options, title, Guarantee::AtLeastOnce).await?;
    Ok(row(title, &runs, 0.8, 1.0).part("at-least-once"))
}

pub(super) async fn verified(target: &Target, options: &Options) -> Result<Row> {
    let title = "verified HTTP delivery, 64 calls of 50 ms ÷ plain-post";
    let runs = compare(target, options, title, Guarantee::Verified).await?;
    Ok(row(title, &runs, 0.7, 0.9).part("verified"))
}

async fn compare(
    target: &Target,
    options: &Options,
    title: &str,
    guarantee: Guarantee,
) -> Result<Vec<[Run; 2]>> {
    let sides = [Side::Aftercommit, Side::Plain];
    let messages = options.messages * 3;
    let round =
        async |round| run_pair(round, sides, async |side| run(target, messages, guarantee, side).await).await;
    repeat(options.rounds, title, round).await
}

async fn run(target: &Target, messages: u32, guarantee: Guarantee, side: Side) -> Result<Run> {
    let mut fixture = Fixture::open(target).await?;
    match side {
        Side::Aftercommit => app::declare(&fixture).await?,
        Side::Plain => fixture.declare().await?,
    }
    // Also migrated for the baseline, so that the application claims in the same table on both sides.
    let store = app::store(target, &fixture.name, app::DEFAULT_POOL_LANES).await?;
    let is_verified = guarantee == Guarantee::Verified;
    fixture.verified_table = is_verified.then_some("effects");
    let application = HttpApp::start(is_verified.then(|| fixture.postgres())).await?;
    let url = application.url();
    let start = async |fixture: &Fixture, meter: &Arc<Meter>| match side {
        Side::Aftercommit => start_consumer(fixture, store, guarantee, &url, meter).await,
        Side::Plain => start_plain(fixture, &url, meter).await,
    };
    let run = fill_and_drain(&mut fixture, messages, PREFETCH, start).await?;
    application.verify(messages)?;
    fixture.close().await?;
    Ok(run)
}

async fn start_consumer(
    fixture: &Fixture,
    store: PgInbox,
    guarantee: Guarantee,
    url: &str,
    meter: &Arc<Meter>,
) -> Result<Started> {
    let endpoint = Endpoint::new(url)?;
    let consumer = match guarantee {
        Guarantee::AtLeastOnce => Consumer::leased(store, endpoint),
        Guarantee::Verified => Consumer::verified(store, endpoint),
    };
    let consumer = app::bare(consumer).lanes(CALLS.into()).circuit_breaker();
    let subscription = app::subscription(&fixture.name)?.with_prefetch(PREFETCH)?.failures_in_database();
    let broker = app::metered(fixture, Mode::Consume, meter).await?;
    Ok(Started::Consumer(consumer.start(broker, subscription).await?))
}

async fn start_plain(fixture: &Fixture, url: &str, meter: &Arc<Meter>) -> Result<Started> {
    let shape = Shape { connections: CALLS.into(), prefetch: PREFETCH, batch: 1 };
    let work = Work::Post(Box::new(Poster::new(url)?));
    plain::start(&fixture.target, &fixture.name, shape, &work, meter).await.map(Started::Plain)
}

/// The note has no number of commits, because the fixture counts only those of the application.
fn row(title: &str, runs: &[[Run; 2]], required: f64, goal: f64) -> Row {
    let rates: Vec<_> = runs.iter().map(|pair| pair.map(|run| run.rate)).collect();
    let cpu = |side: usize| Figure::of(runs.iter().map(|pair| pair[side].cpu)).median;
    let note = format!(
        "CPU per message, including the application: aftercommit {:.0} µs; baseline {:.0} µs",
        cpu(0),
        cpu(1)
    );
    Row { note, ..Row::of_rates(title, &rates, Some(required), Some(goal)) }
}

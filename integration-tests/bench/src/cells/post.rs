//! Verified HTTP delivery, against the bare broker client that posts to the same application.
//!
//! Both sides make 16 calls at once, with the same prefetch. The application does not sleep: it claims a call's messages
//! and inserts one row for each, in one transaction. aftercommit has a pool of 10, failures in the database and the
//! circuit breaker. A side's own CPU time is that of this process without the application's thread.
//!
//! - `post`: one message per call, with 18,000 messages.
//! - `post-batch`: up to 100 messages per call, with 60,000 messages (180,000 on Kafka).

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
use crate::report::{Figure, Row, Unit};
use crate::rounds::{Run, Started, fill_and_drain, repeat, run_pair};
use crate::target::{Product, Target};

const CALLS: u16 = 16;
const MAX_BATCH: u16 = 100;

// Each prefetch is the consumer's default, stated here so that the baseline gets the same.
const SINGLES: Shape = Shape { connections: CALLS as usize, prefetch: 5 * CALLS, batch: 1 };
const BATCHES: Shape = Shape { prefetch: 3 * CALLS * MAX_BATCH, batch: MAX_BATCH as usize, ..SINGLES };

#[derive(Clone, Copy)]
enum Side {
    Aftercommit,
    Plain,
}

/// The rate and the own CPU time, from the same runs.
pub(super) async fn singles(target: &Target, options: &Options) -> Result<Vec<Row>> {
    let title = "verified HTTP delivery, 16 calls at once ÷ plain-post";
    let runs = compare(target, options, title, SINGLES, options.messages * 3).await?;
    let cpu_title = format!("own CPU time per message of {title}");
    let cpu_times = pairs(&runs, |run| run.cpu);
    Ok(vec![
        Row::of_rates(title, &pairs(&runs, |run| run.rate), Some(0.9), Some(1.0)),
        Row::new(&cpu_title, Unit::Microseconds, &cpu_times, Some(1.5), Some(1.0)).part("cpu"),
    ])
}

pub(super) async fn batches(target: &Target, options: &Options) -> Result<Row> {
    let title = "verified HTTP delivery, 16 batches of 100 at once ÷ plain-post's batches";
    // Kafka is several times faster here, and a short run would mostly measure its start.
    let messages = options.messages * if target.product == Product::Kafka { 30 } else { 10 };
    let runs = compare(target, options, title, BATCHES, messages).await?;
    let note = format!("aftercommit: {}; baseline: {}", batch_costs(&runs, 0), batch_costs(&runs, 1));
    Ok(Row { note, ..Row::of_rates(title, &pairs(&runs, |run| run.rate), Some(0.85), Some(1.0)) })
}

async fn compare(
    target: &Target,
    options: &Options,
    title: &str,
    shape: Shape,
    messages: u32,
) -> Result<Vec<[Run; 2]>> {
    let sides = [Side::Aftercommit, Side::Plain];
    let round =
        async |round| run_pair(round, sides, async |side| run(target, shape, messages, side).await).await;
    repeat(options.rounds, title, round).await
}

async fn run(target: &Target, shape: Shape, messages: u32, side: Side) -> Result<Run> {
    let mut fixture = Fixture::open(target).await?;
    match side {
        Side::Aftercommit => app::declare(&fixture).await?,
        Side::Plain => fixture.declare().await?,
    }
    // Also migrated for the baseline, so that the application claims in the same table on both sides.
    let store = app::store(target, &fixture.name, app::DEFAULT_POOL_LANES).await?;
    let application = HttpApp::start(fixture.postgres()).await?;
    let url = application.url();
    let application_thread = application.thread();
    let start = async |fixture: &Fixture, meter: &Arc<Meter>| {
        meter.exclude(application_thread);
        match side {
            Side::Aftercommit => start_consumer(fixture, store, shape, &url, meter).await,
            Side::Plain => start_plain(fixture, shape, &url, meter).await,
        }
    };
    let run = fill_and_drain(&mut fixture, messages, shape.prefetch, start).await?;
    fixture.close().await?;
    Ok(run)
}

async fn start_consumer(
    fixture: &Fixture,
    store: PgInbox,
    shape: Shape,
    url: &str,
    meter: &Arc<Meter>,
) -> Result<Started> {
    let consumer = app::bare(Consumer::verified(store, Endpoint::new(url)?));
    let consumer = consumer.lanes(shape.connections).max_batch(shape.batch).circuit_breaker();
    let subscription =
        app::subscription(&fixture.name)?.with_prefetch(shape.prefetch)?.failures_in_database();
    let broker = app::metered(fixture, Mode::Consume, meter).await?;
    Ok(Started::Consumer(consumer.start(broker, subscription).await?))
}

async fn start_plain(fixture: &Fixture, shape: Shape, url: &str, meter: &Arc<Meter>) -> Result<Started> {
    let work = Work::Post(Box::new(Poster::new(url)?));
    plain::start(&fixture.target, &fixture.name, shape, &work, meter).await.map(Started::Plain)
}

fn pairs(runs: &[[Run; 2]], figure: fn(Run) -> f64) -> Vec<[f64; 2]> {
    runs.iter().map(|pair| pair.map(figure)).collect()
}

/// Neither side waits for a batch to fill, so the actual size helps to explain a difference in rate.
#[expect(clippy::cast_precision_loss, reason = "the commits of one run are far below 2^52")]
fn batch_costs(runs: &[[Run; 2]], side: usize) -> String {
    let median = |figure: fn(Run) -> f64| Figure::of(runs.iter().map(|pair| figure(pair[side]))).median;
    let cpu = median(|run| run.cpu);
    // The fixture counts the application's commits, and each call has one.
    let size = median(|run| f64::from(run.messages) / run.counted.commits as f64);
    format!("{cpu:.1} µs of own CPU time per message, {size:.0} messages per call")
}

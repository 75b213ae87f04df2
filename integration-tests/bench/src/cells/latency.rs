//! Latency of a stream that leaves the consumer idle most of the time.
//!
//! A consumer with default settings, against 4 plain connections, receives 1,200 messages at 100 a second after 50 to warm
//! up. Each is timed from before its publish to its acknowledgement.

use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, timeout};

use super::throughput::{PLAIN, shape};
use crate::app::Workload;
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::options::Options;
use crate::payload::clock;
use crate::report::{Figure, Row, Unit};
use crate::rounds::{STALLED, Side, Variant, run_pair};
use crate::target::Target;

const MESSAGES_PER_SECOND: u32 = 100;
/// These are not timed, because they wait for the group to form and for statements to be prepared.
const WARM_UP: u32 = 50;
const TITLE: &str = "latency at 100/s, p99 ÷ plain";

/// Median and 99th percentile of one run, in milliseconds.
type Percentiles = [f64; 2];

pub(super) async fn slow_stream(target: &Target, options: &Options) -> Result<Row> {
    let samples = options.messages / 5;
    let plain = Side { variant: PLAIN, shape: shape(options, 4, 1)?, messages: WARM_UP + samples };
    let aftercommit = Side { variant: Variant::Aftercommit(Workload::Defaults), ..plain };
    let mut runs = Vec::with_capacity(options.rounds);
    for round in 1..=options.rounds {
        let pair = run_pair(round, [aftercommit, plain], async |side| run(target, side).await).await?;
        let [[_, a], [_, b]] = pair;
        eprintln!("{TITLE}: round {round} of {}: {a:.2} ms ÷ {b:.2} ms = {:.2}", options.rounds, a / b);
        runs.push(pair);
    }
    let [aftercommit, plain] = [0, 1].map(|side| Figure::of(runs.iter().map(|pair| pair[side][0])).median);
    let note =
        format!("p50: aftercommit {aftercommit:.2} ms, baseline {plain:.2} ms; {samples} samples per run");
    let p99: Vec<_> = runs.iter().map(|pair| pair.map(|[_, p99]| p99)).collect();
    Ok(Row { note, ..Row::new(TITLE, Unit::Milliseconds, &p99, Some(1.2), Some(1.0)) })
}

async fn run(target: &Target, side: Side) -> Result<Percentiles> {
    let mut fixture = Fixture::open(target).await?;
    side.declare(&fixture).await?;
    fixture.settle().await?;
    let meter = Meter::with_moments(side.messages);
    let started = side.start(&fixture, &meter).await?;
    let mut ticks = interval(Duration::from_secs(1) / MESSAGES_PER_SECOND);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 0..side.messages {
        if number == WARM_UP {
            let caught_up = async {
                while meter.count() < WARM_UP as usize {
                    ticks.tick().await;
                }
            };
            timeout(STALLED, caught_up).await.map_err(|_| Error::new("stalled during the warm-up"))?;
        }
        ticks.tick().await;
        fixture.publish(number).await?;
    }
    started.finish(&fixture, &meter).await?;
    fixture.verify(side.messages, side.shape.prefetch).await?;
    fixture.close().await?;
    let mut waits: Vec<u64> = meter
        .moments()
        .into_iter()
        .skip(WARM_UP as usize)
        .map(|(sent, confirmed)| clock(confirmed).saturating_sub(sent))
        .collect();
    waits.sort_unstable();
    Ok([percentile(&waits, 50), percentile(&waits, 99)])
}

#[expect(clippy::cast_precision_loss, reason = "nanoseconds of some seconds are below 2^52")]
fn percentile(sorted: &[u64], percent: usize) -> f64 {
    sorted.get(sorted.len() * percent / 100).map_or(f64::NAN, |nanos| *nanos as f64 / 1e6)
}

//! Cells that compare the rates at which two sides drain a backlog.
//!
//! Unless noted, the queue is filled first, the handler is one `INSERT` into a table without a unique key, and the clock
//! runs from the first delivery to the last acknowledgement. Both sides prefetch 3 × lanes × batch size messages, at least
//! 400.
//!
//! - `one`, `one-mysql`: 16 lanes against 16 plain connections, with 6,000 messages. `remote` has 4,000, with the database
//!   2 ms away.
//! - `batch`: 4 lanes with batches of 50 and a per-message handler (18,000 messages), against 16 plain connections (6,000).
//!   Batching removes neither the handler's round trip nor the broker's work.
//! - `batch-loop`: the same against 4 connections with hand-written batches of 50 and one write per message. A run takes
//!   about two seconds, so it needs 15 rounds: medians of fewer fall on either side of the threshold.
//! - `set`: 4 lanes with batches of 100 and set-based statements on both sides, with 30,000 messages (120,000 on Kafka).
//! - `service`: 16 lanes on both sides, with 12,000 messages. The service is unordered, and has no relay and no endpoints.

use crate::app::Workload;
use crate::error::{Error, Result};
use crate::options::Options;
use crate::plain::{Shape, Writes};
use crate::report::{Figure, Row};
use crate::rounds::{Run, Side, Variant, repeat, run_pair};
use crate::target::{Product, Target};

const AFTERCOMMIT: Variant = Variant::Aftercommit(Workload::Insert);
pub(super) const PLAIN: Variant = Variant::Plain(Writes::SetBased);

/// The prefetch is the consumer's default for 16 lanes or for batches, computed here so that the baseline gets the same.
pub(super) fn shape(options: &Options, connections: usize, batch: usize) -> Result<Shape> {
    let prefetch = options.prefetch.map_or_else(|| u16::try_from((3 * connections * batch).max(400)), Ok);
    let prefetch = prefetch.map_err(|_| Error::new("prefetch is too large"))?;
    Ok(Shape { connections, prefetch, batch })
}

/// One message per transaction on both sides.
pub(super) async fn one(target: &Target, options: &Options) -> Result<Row> {
    let title = "one message per transaction, 16 connections ÷ plain";
    let plain = Side { variant: PLAIN, shape: shape(options, 16, 1)?, messages: options.messages };
    let runs = compare(target, options, title, [Side { variant: AFTERCOMMIT, ..plain }, plain]).await?;
    Ok(row(title, &runs, Some(0.9), Some(1.2)))
}

/// The `one` cell with a remote database.
pub(super) async fn remote(target: &Target, options: &Options) -> Result<Row> {
    let title = "one message per transaction, 16 connections ÷ plain, 2 ms away";
    let (target, plain) = (target.remote().await?, remote_plain(options)?);
    let runs = compare(&target, options, title, [Side { variant: AFTERCOMMIT, ..plain }, plain]).await?;
    Ok(row(title, &runs, Some(1.3), Some(2.0)).measured_on(&target))
}

/// The baseline of the cells with a remote database.
pub(super) fn remote_plain(options: &Options) -> Result<Side> {
    Ok(Side { variant: PLAIN, shape: shape(options, 16, 1)?, messages: options.messages * 2 / 3 })
}

/// Shared transactions on both sides, with one write per message.
pub(super) async fn batch_loop(target: &Target, options: &Options) -> Result<Row> {
    let title = "`max_batch(50)` ÷ hand-written batches of 50";
    let [aftercommit, _] = batched_and_plain(options)?;
    let plain = Side { variant: Variant::Plain(Writes::PerMessage), ..aftercommit };
    let runs = compare(target, options, title, [aftercommit, plain]).await?;
    Ok(row(title, &runs, Some(0.85), Some(1.1)))
}

/// Shared transactions, against one message per transaction on four times the connections. No threshold,
/// because the gain depends on the machine.
pub(super) async fn batch(target: &Target, options: &Options) -> Result<Row> {
    let title = "`max_batch(50)`, 4 connections ÷ plain at 16";
    let runs = compare(target, options, title, batched_and_plain(options)?).await?;
    Ok(row(title, &runs, None, None))
}

fn batched_and_plain(options: &Options) -> Result<[Side; 2]> {
    let batched =
        Side { variant: AFTERCOMMIT, shape: shape(options, 4, 50)?, messages: options.messages * 3 };
    let shape = Shape { connections: 16, batch: 1, ..batched.shape };
    Ok([batched, Side { variant: PLAIN, shape, messages: options.messages }])
}

/// Set-based statements on both sides.
pub(super) async fn set(target: &Target, options: &Options) -> Result<Row> {
    let title = "batch handler ÷ plain-batch";
    // Kafka is several times faster here, and a run of under a second would mostly measure its start.
    let messages = options.messages * if target.product == Product::Kafka { 20 } else { 5 };
    let plain = Side { variant: PLAIN, shape: shape(options, 4, 100)?, messages };
    let aftercommit = Side { variant: Variant::Aftercommit(Workload::InsertBatch), ..plain };
    let runs = compare(target, options, title, [aftercommit, plain]).await?;
    Ok(row(title, &runs, Some(0.85), Some(1.1)))
}

/// What the settings for production cost.
pub(super) async fn service(target: &Target, options: &Options) -> Result<Row> {
    let title = "`Service` with its defaults ÷ a bare `Consumer`, 16 lanes";
    let bare = Side { variant: AFTERCOMMIT, shape: shape(options, 16, 1)?, messages: options.messages * 2 };
    let service = Side { variant: Variant::Aftercommit(Workload::Service), ..bare };
    Ok(row(title, &compare(target, options, title, [service, bare]).await?, Some(0.95), Some(1.0)))
}

async fn compare(target: &Target, options: &Options, title: &str, sides: [Side; 2]) -> Result<Vec<[Run; 2]>> {
    let round = async |round| run_pair(round, sides, async |side| side.run(target).await).await;
    repeat(options.rounds, title, round).await
}

pub(super) fn row(title: &str, runs: &[[Run; 2]], required: Option<f64>, goal: Option<f64>) -> Row {
    let rates: Vec<_> = runs.iter().map(|pair| pair.map(|run| run.rate)).collect();
    let note = format!("per message: aftercommit {}; baseline {}", costs(runs, 0), costs(runs, 1));
    Row { note, ..Row::of_rates(title, &rates, required, goal) }
}

#[expect(clippy::cast_precision_loss, reason = "bytes and commits of one run are far below 2^52")]
fn costs(runs: &[[Run; 2]], side: usize) -> String {
    let per_message = |count: fn(&Run) -> i64| {
        let values = runs.iter().map(|pair| count(&pair[side]) as f64 / f64::from(pair[side].messages));
        Figure::of(values).median
    };
    let rows = runs.last().map_or(0, |pair| pair[side].messages);
    let (commits, wal) = (per_message(|run| run.counted.commits), per_message(|run| run.counted.wal_bytes));
    let cpu = Figure::of(runs.iter().map(|pair| pair[side].cpu)).median;
    let left: u32 = runs.iter().map(|pair| pair[side].counted.acks.lost).sum();
    let left = if left == 0 { String::new() } else { format!(", {left} acknowledgements lost at the end") };
    let offsets = runs.iter().filter_map(|pair| pair[side].offset_commit_rate()).collect::<Vec<_>>();
    let offsets = if offsets.is_empty() {
        String::new()
    } else {
        format!("; {:.0} offset commits a second", Figure::of(offsets).median)
    };
    format!(
        "{commits:.3} commits, {wal:.0} bytes of WAL, {cpu:.0} µs of client CPU ({rows} rows each round{left}){offsets}"
    )
}

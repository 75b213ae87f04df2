//! Single runs, and rounds in which two sides alternate.
//!
//! Keep the machine otherwise idle: under load, the unbatched cells compare only the clients' CPU time.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::ServiceError;
use aftercommit_inbox::{Consumer, Running};
use aftercommit_sql::PgInbox;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::DropGuard;

use crate::app::{self, Workload};
use crate::error::{Error, Result};
use crate::fixture::{Counted, Fixture};
use crate::meter::Meter;
use crate::plain::{self, Shape, Work, Writes};
use crate::process::wait_until_idle;
use crate::report::Unit;
use crate::target::Target;

/// What drains the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    Aftercommit(Workload),
    Plain(Writes),
}

/// One side of a comparison.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Side {
    pub(crate) variant: Variant,
    pub(crate) shape: Shape,
    pub(crate) messages: u32,
}

/// A running side.
pub(crate) enum Started {
    Consumer(Running),
    Service(DropGuard, JoinHandle<Result<(), ServiceError>>),
    Plain(plain::Loop),
}

/// The result of one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    /// Messages a second, from the first delivery to the last confirmation.
    pub(crate) rate: f64,
    pub(crate) messages: u32,
    /// This process's CPU time per message, in microseconds, without a thread that the meter excludes.
    pub(crate) cpu: f64,
    pub(crate) counted: Counted,
}

/// A run that takes longer than this has stalled.
pub(crate) const STALLED: Duration = Duration::from_secs(300);

impl Side {
    pub(crate) async fn declare(&self, fixture: &Fixture) -> Result<()> {
        match self.variant {
            Variant::Aftercommit(_) => app::declare(fixture).await,
            Variant::Plain(_) => fixture.declare().await,
        }
    }

    pub(crate) async fn start(&self, fixture: &Fixture, meter: &Arc<Meter>) -> Result<Started> {
        match self.variant {
            Variant::Aftercommit(workload) => app::start(fixture, self.shape, workload, meter).await,
            Variant::Plain(writes) => {
                let work = Work::Apply(writes);
                plain::start(&fixture.target, &fixture.name, self.shape, &work, meter)
                    .await
                    .map(Started::Plain)
            }
        }
    }

    /// Fills, drains and verifies a new queue and schema.
    pub(crate) async fn run(&self, target: &Target) -> Result<Run> {
        let mut fixture = Fixture::open(target).await?;
        self.declare(&fixture).await?;
        let start = async |fixture: &Fixture, meter: &Arc<Meter>| self.start(fixture, meter).await;
        let run = fill_and_drain(&mut fixture, self.messages, self.shape.prefetch, start).await?;
        fixture.close().await?;
        Ok(run)
    }
}

/// Fills the queue, and measures how fast the consumer that `start` starts drains it.
pub(crate) async fn fill_and_drain(
    fixture: &mut Fixture,
    messages: u32,
    prefetch: u16,
    start: impl AsyncFnOnce(&Fixture, &Arc<Meter>) -> Result<Started>,
) -> Result<Run> {
    fixture.fill(messages).await?;
    fixture.settle().await?;
    wait_until_idle().await?;
    let meter = Meter::new(messages);
    start(fixture, &meter).await?.finish(fixture, &meter).await?;
    let counted = fixture.verify(messages, prefetch).await?;
    Run::of(&meter, messages, counted)
}

impl Started {
    /// Waits for the last confirmation, then stops the consumer.
    pub(crate) async fn finish(mut self, fixture: &Fixture, meter: &Meter) -> Result<()> {
        match &mut self {
            Self::Consumer(_) | Self::Service(..) => meter.finished().await?,
            // Its workers end with the last message or with the error that stopped them.
            Self::Plain(plain) => timeout(STALLED, plain.ended()).await.map_err(|_| meter.stalled())??,
        }
        fixture.check_acknowledged().await?;
        match self {
            Self::Consumer(consumer) => Ok(consumer.until(async {}).await?),
            Self::Service(stop, task) => {
                drop(stop);
                Ok(task.await??)
            }
            Self::Plain(plain) => plain.close().await,
        }
    }
}

/// One run of a consumer that `build` creates, on a fresh queue.
pub(crate) async fn run_consumer(
    mut fixture: Fixture,
    messages: u32,
    prefetch: u16,
    build: impl AsyncFnOnce(&Fixture) -> Result<Consumer<PgInbox>>,
) -> Result<Run> {
    app::declare(&fixture).await?;
    let start = async |fixture: &Fixture, meter: &Arc<Meter>| {
        app::start_metered(fixture, build(fixture).await?, prefetch, meter).await.map(Started::Consumer)
    };
    let run = fill_and_drain(&mut fixture, messages, prefetch, start).await?;
    fixture.close().await?;
    Ok(run)
}

/// Runs both sides once. The order is reversed in even rounds, so that a drift of the machine affects both.
pub(crate) async fn run_pair<S, T>(
    round: usize,
    [aftercommit, baseline]: [S; 2],
    run: impl AsyncFn(S) -> Result<T>,
) -> Result<[T; 2]> {
    if round.is_multiple_of(2) {
        let baseline = run(baseline).await?;
        Ok([run(aftercommit).await?, baseline])
    } else {
        Ok([run(aftercommit).await?, run(baseline).await?])
    }
}

/// [`compare`] for rates.
pub(crate) async fn compare_rates<S: Copy>(
    rounds: usize,
    title: &str,
    sides: [S; 2],
    rate: impl AsyncFn(S) -> Result<f64>,
) -> Result<Vec<[f64; 2]>> {
    compare(rounds, title, Unit::PerSecond, sides, rate).await
}

/// Measures a figure of both sides in each round and prints the progress.
pub(crate) async fn compare<S: Copy>(
    rounds: usize,
    title: &str,
    unit: Unit,
    sides: [S; 2],
    figure: impl AsyncFn(S) -> Result<f64>,
) -> Result<Vec<[f64; 2]>> {
    let mut figures = Vec::with_capacity(rounds);
    for round in 1..=rounds {
        let [a, b] = run_pair(round, sides, &figure).await?;
        eprintln!(
            "{title}: round {round} of {rounds}: {} ÷ {} = {:.2}",
            unit.format(a),
            unit.format(b),
            a / b
        );
        figures.push([a, b]);
    }
    Ok(figures)
}

/// Measures a pair of runs per round and prints the progress.
pub(crate) async fn repeat(
    rounds: usize,
    title: &str,
    measure: impl AsyncFn(usize) -> Result<[Run; 2]>,
) -> Result<Vec<[Run; 2]>> {
    let mut runs = Vec::with_capacity(rounds);
    for round in 1..=rounds {
        let [a, b] = measure(round).await?;
        let rates = format!("{:.0}/s ÷ {:.0}/s = {:.2}", a.rate, b.rate, a.rate / b.rate);
        let cpu = format!("{:.0} µs ÷ {:.0} µs of CPU per message", a.cpu, b.cpu);
        eprintln!("{title}: round {round} of {rounds}: {rates}; {cpu}");
        runs.push([a, b]);
    }
    Ok(runs)
}

impl Run {
    /// Combines the meter's readings with the verified counts.
    pub(crate) fn of(meter: &Meter, messages: u32, counted: Counted) -> Result<Self> {
        let (took, cpu) =
            meter.took().ok_or_else(|| Error::new("the run ended before the last confirmation"))?;
        let rate = f64::from(messages) / took.as_secs_f64();
        let cpu = cpu.as_secs_f64() * 1e6 / f64::from(messages);
        Ok(Self { rate, messages, cpu, counted })
    }

    /// The rate of offset commits, on Kafka.
    pub(crate) fn offset_commit_rate(&self) -> Option<f64> {
        let commits = self.counted.acks.offset_commits?;
        Some(f64::from(commits) * self.rate / f64::from(self.messages))
    }

    /// Combines two sequential stages of work on the same messages.
    pub(crate) fn then(self, other: Self) -> Self {
        let both = self.and(other);
        Self { rate: both.rate / 2.0, messages: self.messages, cpu: both.cpu * 2.0, ..both }
    }

    /// Combines two runs of equal size.
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            rate: 2.0 / (1.0 / self.rate + 1.0 / other.rate),
            messages: self.messages + other.messages,
            cpu: f64::midpoint(self.cpu, other.cpu),
            counted: Counted {
                commits: self.counted.commits + other.counted.commits,
                wal_bytes: self.counted.wal_bytes + other.counted.wal_bytes,
                acks: self.counted.acks.and(other.counted.acks),
            },
        }
    }
}

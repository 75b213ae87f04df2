//! One side's run, and two sides taking turns.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_inbox::Consumer;
use aftercommit_sql::PgInbox;
use tokio::time::timeout;

use crate::arena::{Arena, Counted};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::ours::{self, Ours, Workload};
use crate::place::Place;
use crate::plain::{self, Shape, Writes};
use crate::process::wait_until_idle;

/// Who drains the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    Ours(Workload),
    Plain,
    /// plain-batch, with one business write per message.
    PlainShared,
}

/// One side of a comparison.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Side {
    pub(crate) who: Who,
    pub(crate) shape: Shape,
    pub(crate) messages: u32,
}

/// A side that runs.
pub(crate) enum Started {
    Ours(Box<Ours>),
    Plain(Box<plain::Loop>),
}

/// What one run showed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    /// Messages a second, from the first delivery to the last confirmation.
    pub(crate) rate: f64,
    pub(crate) messages: u32,
    /// Processor time of this process for one message, in microseconds.
    pub(crate) cpu: f64,
    pub(crate) counted: Counted,
}

/// Longer than any run lasts that still moves.
pub(crate) const STALLED: Duration = Duration::from_secs(300);

impl Side {
    pub(crate) async fn declare(&self, arena: &Arena) -> Result<()> {
        match self.who {
            Who::Ours(_) => ours::declare(arena).await.map(drop),
            Who::Plain | Who::PlainShared => arena.declare().await,
        }
    }

    pub(crate) async fn start(&self, arena: &Arena, meter: &Arc<Meter>) -> Result<Started> {
        Ok(match self.who {
            Who::Ours(workload) => {
                Started::Ours(Box::new(ours::start(arena, self.shape, workload, meter).await?))
            }
            Who::Plain | Who::PlainShared => {
                let (postgres, place) = (arena.postgres(), &arena.place);
                let writes = if self.who == Who::Plain { Writes::SetBased } else { Writes::PerMessage };
                let plain = plain::start(&postgres, place, &arena.name, self.shape, writes, meter).await?;
                Started::Plain(Box::new(plain))
            }
        })
    }

    pub(crate) async fn fill_and_drain(&self, arena: &mut Arena) -> Result<(Run, Option<String>)> {
        let start = async |arena: &Arena, meter: &Arc<Meter>| self.start(arena, meter).await;
        fill_and_drain(arena, self.messages, self.shape.prefetch, start).await
    }

    /// Fresh queue and schema, fill, drain, count.
    pub(crate) async fn run(&self, place: &Place) -> Result<Run> {
        let mut arena = Arena::open(place).await?;
        self.declare(&arena).await?;
        let (run, more) = self.fill_and_drain(&mut arena).await?;
        arena.close(more).await?;
        Ok(run)
    }
}

/// Fills the queue, and measures how fast the consumer that `start` starts drains it.
pub(crate) async fn fill_and_drain(
    arena: &mut Arena,
    messages: u32,
    prefetch: u16,
    start: impl AsyncFnOnce(&Arena, &Arc<Meter>) -> Result<Started>,
) -> Result<(Run, Option<String>)> {
    arena.fill(messages).await?;
    arena.settle().await?;
    wait_until_idle().await?;
    let meter = Arc::new(Meter::new(messages as usize));
    let more = start(arena, &meter).await?.finish(arena, &meter).await?;
    let counted = arena.verify(messages, prefetch).await?;
    Ok((Run::of(&meter, messages, counted)?, more))
}

impl Started {
    /// Waits for the last confirmation and ends it.
    pub(crate) async fn finish(self, arena: &Arena, meter: &Meter) -> Result<Option<String>> {
        let stalled = |_| Error::new(format!("stalled with {} messages confirmed", meter.count()));
        match self {
            Self::Ours(ours) => {
                timeout(STALLED, meter.done().cancelled()).await.map_err(stalled)?;
                arena.holds().await?;
                ours.stop().await
            }
            // Its workers end with the last message or with the error that stopped them.
            Self::Plain(mut plain) => {
                timeout(STALLED, plain.ended()).await.map_err(stalled)??;
                arena.holds().await?;
                plain.close().await?;
                Ok(None)
            }
        }
    }
}

/// One run of a consumer that `build` makes, on a fresh queue.
pub(crate) async fn run_consumer(
    mut arena: Arena,
    messages: u32,
    prefetch: u16,
    build: impl AsyncFnOnce(&Arena) -> Result<Consumer<PgInbox>>,
) -> Result<Run> {
    ours::declare(&arena).await?;
    let start = async |arena: &Arena, meter: &Arc<Meter>| {
        Ok(Started::Ours(Box::new(ours::start_metered(arena, build(arena).await?, prefetch, meter).await?)))
    };
    let (run, dead_letters) = fill_and_drain(&mut arena, messages, prefetch, start).await?;
    arena.close(dead_letters).await?;
    Ok(run)
}

/// Runs both sides once. The order is reversed in even rounds, so that a drift of the machine affects both.
pub(crate) async fn in_turn<S, T>(
    round: usize,
    [ours, baseline]: [S; 2],
    run: impl AsyncFn(S) -> Result<T>,
) -> Result<[T; 2]> {
    if round.is_multiple_of(2) {
        let baseline = run(baseline).await?;
        Ok([run(ours).await?, baseline])
    } else {
        Ok([run(ours).await?, run(baseline).await?])
    }
}

/// Measures a pair of runs per round and prints the progress.
pub(crate) async fn repeat(
    rounds: usize,
    title: &str,
    measure: impl AsyncFn(usize) -> Result<[Run; 2]>,
) -> Result<Vec<[Run; 2]>> {
    let mut runs = Vec::with_capacity(rounds);
    for round in 1..=rounds {
        let pair = measure(round).await?;
        print_progress(title, round, rounds, pair);
        runs.push(pair);
    }
    Ok(runs)
}

fn print_progress(title: &str, round: usize, rounds: usize, [a, b]: [Run; 2]) {
    eprintln!(
        "{title}: round {round} of {rounds}: {:.0}/s ÷ {:.0}/s = {:.2}; processor {:.0} µs ÷ {:.0} µs a message",
        a.rate,
        b.rate,
        a.rate / b.rate,
        a.cpu,
        b.cpu
    );
}

impl Run {
    /// What the meter saw, with what was counted afterwards.
    pub(crate) fn of(meter: &Meter, messages: u32, counted: Counted) -> Result<Self> {
        let (took, cpu) = meter.took().ok_or_else(|| Error::new("the clock did not run"))?;
        let rate = f64::from(messages) / took.as_secs_f64();
        let cpu = cpu.as_secs_f64() * 1e6 / f64::from(messages);
        Ok(Self { rate, messages, cpu, counted })
    }

    /// How often offsets were committed, on products that have some.
    pub(crate) fn offset_commits_a_second(&self) -> Option<f64> {
        let commits = self.counted.kept.offset_commits?;
        Some(f64::from(commits) * self.rate / f64::from(self.messages))
    }

    /// Two parts of the work on the same messages, one after the other.
    pub(crate) fn then(self, other: Self) -> Self {
        let both = self.and(other);
        Self { rate: both.rate / 2.0, messages: self.messages, cpu: both.cpu * 2.0, ..both }
    }

    /// Two runs of as many messages as one.
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            rate: 2.0 / (1.0 / self.rate + 1.0 / other.rate),
            messages: self.messages + other.messages,
            cpu: f64::midpoint(self.cpu, other.cpu),
            counted: Counted {
                commits: self.counted.commits + other.counted.commits,
                wal_bytes: self.counted.wal_bytes + other.counted.wal_bytes,
                kept: self.counted.kept.and(other.counted.kept),
            },
        }
    }
}

//! One side's run, and two sides taking turns.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::arena::{Arena, Counted};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::ours::{self, Ours};
use crate::place::Place;
use crate::plain::{self, Manner, Shape};

/// What can be compared.
pub(crate) trait Contender {
    /// A whole run on fresh ground.
    async fn run(&self, place: &Place) -> Result<Run>;
}

/// Who drains the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    Ours,
    OursSetBased,
    Plain(Manner),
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
            Who::Ours | Who::OursSetBased => ours::declare(arena).await,
            Who::Plain(_) => arena.declare().await,
        }
    }

    pub(crate) async fn start(&self, arena: &Arena, meter: &Arc<Meter>) -> Result<Started> {
        let set_based = self.who == Who::OursSetBased;
        Ok(match self.who {
            Who::Ours | Who::OursSetBased => {
                Started::Ours(Box::new(ours::start(arena, self.shape, set_based, meter).await?))
            }
            Who::Plain(manner) => {
                let (postgres, place) = (arena.postgres(), &arena.place);
                let raw = plain::start(&postgres, place, &arena.name, self.shape, manner, meter).await?;
                Started::Plain(Box::new(raw))
            }
        })
    }

    pub(crate) async fn fill_and_drain(&self, arena: &mut Arena) -> Result<(Run, Option<String>)> {
        arena.fill(self.messages).await?;
        arena.settle().await?;
        let meter = Arc::new(Meter::new(self.messages as usize));
        let started = self.start(arena, &meter).await?;
        let more = started.finish(arena, &meter).await?;
        let counted = arena.verify(self.messages, self.shape.prefetch).await?;
        Ok((Run::of(&meter, self.messages, counted)?, more))
    }
}

impl Contender for Side {
    /// Fresh queue and schema, fill, drain, count.
    async fn run(&self, place: &Place) -> Result<Run> {
        let mut arena = Arena::open(place).await?;
        self.declare(&arena).await?;
        let (run, more) = self.fill_and_drain(&mut arena).await?;
        arena.close(more).await?;
        Ok(run)
    }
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
            Self::Plain(mut raw) => {
                timeout(STALLED, raw.ended()).await.map_err(stalled)??;
                arena.holds().await?;
                raw.close().await?;
                Ok(None)
            }
        }
    }
}

/// Ours and the yardstick take turns, in each round both ways around, so that a drift of the machine
/// hits both.
pub(crate) async fn duel(
    place: &Place,
    rounds: usize,
    title: &str,
    [ours, yardstick]: [impl Contender; 2],
) -> Result<Vec<[Run; 2]>> {
    let mut runs = Vec::with_capacity(rounds);
    for round in 1..=rounds {
        let first = [ours.run(place).await?, yardstick.run(place).await?];
        let [b, a] = [yardstick.run(place).await?, ours.run(place).await?];
        let pair = [first[0].and(a), first[1].and(b)];
        tell(title, round, rounds, pair);
        runs.push(pair);
    }
    Ok(runs)
}

pub(crate) fn tell(title: &str, round: usize, rounds: usize, [a, b]: [Run; 2]) {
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
    fn and(self, other: Self) -> Self {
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

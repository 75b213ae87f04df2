//! Derives the time through which a source is consumed.
//!
//! Each sample notes where the source ended at some time. Once the subscription has passed that end, everything stored before that
//! time was delivered. Where the broker does not count unsettled deliveries, each instance then waits for those that it holds.
//! Only the database's clock is used, so the clocks of producers, brokers and instances do not matter.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::driver::progress::Position;
use time::OffsetDateTime;

use super::intake::Counts;

const MAX_SAMPLES: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Watermark {
    pub(crate) delivered_through: Option<OffsetDateTime>,
    pub(crate) consumed_through: Option<OffsetDateTime>,
    /// Whether the broker's progress counts unsettled deliveries as not consumed.
    pub(crate) is_acknowledged: bool,
    pub(crate) redelivery_delay: Duration,
    /// Those that the subscription has not passed, the oldest first.
    samples: VecDeque<Sample>,
    /// The last known position of each partition with a backlog. An unavailable one may be missing from a sample.
    behind: BTreeMap<String, Position>,
    settling: Option<Settling>,
    losses: u64,
    is_interrupted: bool,
}

/// Where the source ended at some time.
#[derive(Debug)]
struct Sample {
    at: OffsetDateTime,
    end: End,
}

#[derive(Debug)]
enum End {
    Positions(Vec<Position>),
    /// In a FIFO queue, the value of [`Counts::received_in_order`] at which the last message has left.
    Count(u64),
}

/// A delivered time that waits for this instance's deliveries.
#[derive(Debug)]
struct Settling {
    through: OffsetDateTime,
    deliveries: u64,
    /// It counts one sample later, because a connection that fails can lose its last acknowledgements.
    is_settled: bool,
}

impl Watermark {
    /// Notes that the instance is not ready, and so may be losing deliveries that it has not seen.
    pub(crate) const fn interrupt(&mut self) {
        self.is_interrupted = true;
        self.settling = None;
    }

    pub(crate) const fn has_unreported_loss(&self, counts: Counts) -> bool {
        !self.is_acknowledged && self.losses != counts.losses
    }

    /// Returns whether the instance must continue under a new id, as if it had restarted. Any instance may receive what it has lost,
    /// so its last report has to stand until all of them have passed the time of the loss.
    pub(crate) fn take_interruption(&mut self) -> bool {
        std::mem::take(&mut self.is_interrupted)
    }

    /// `at` is a time between the previous call and the broker's `progress`, which in turn precedes `counts`. `delivered` is the
    /// latest time that any instance has reported.
    pub(crate) fn observe(
        &mut self,
        at: OffsetDateTime,
        progress: Progress,
        counts: Counts,
        delivered: Option<OffsetDateTime>,
    ) {
        self.is_acknowledged = matches!(progress, Progress::Acknowledged(_));
        let end = match progress {
            Progress::Acknowledged(positions) => self.move_to(positions),
            Progress::Delivered { positions, redelivery_delay } => {
                self.redelivery_delay = redelivery_delay;
                self.move_to(positions)
            }
            Progress::Depth(0) => End::Count(0),
            Progress::Depth(depth) => {
                End::Count(depth.saturating_add(counts.received_in_order + counts.prefetch))
            }
            _ => return,
        };
        self.add_sample(at, end);
        if let Some(newest) = self.samples.iter().rposition(|sample| self.has_passed(&sample.end, counts)) {
            self.delivered_through = self.samples.drain(..=newest).next_back().map(|sample| sample.at);
        }
        // A standby instance receives nothing that it could count. A later time is from a clock that has since been set back.
        let delivered = self.delivered_through.max(delivered.filter(|delivered| *delivered <= at));
        if self.is_acknowledged {
            self.consumed_through = delivered;
            self.is_interrupted = false;
        } else {
            self.settle(counts, delivered);
        }
    }

    fn move_to(&mut self, positions: Vec<Position>) -> End {
        self.behind.extend(positions.into_iter().map(|position| (position.partition.clone(), position)));
        self.behind.retain(|_, position| position.lag() > 0);
        End::Positions(self.behind.values().cloned().collect())
    }

    fn add_sample(&mut self, at: OffsetDateTime, end: End) {
        self.samples.push_back(Sample { at, end });
        // Thins out the densest place, so that a long backlog is still passed in even steps.
        if self.samples.len() > MAX_SAMPLES
            && let Some(index) =
                (1..MAX_SAMPLES).min_by_key(|index| self.samples[index + 1].at - self.samples[index - 1].at)
        {
            self.samples.remove(index);
        }
    }

    fn has_passed(&self, end: &End, counts: Counts) -> bool {
        match end {
            End::Positions(sampled) => sampled
                .iter()
                .all(|then| self.behind.get(&then.partition).is_none_or(|now| now.next >= then.end)),
            End::Count(count) => counts.received_in_order >= *count,
        }
    }

    fn settle(&mut self, counts: Counts, delivered: Option<OffsetDateTime>) {
        let has_new_losses = counts.losses != self.losses;
        self.losses = counts.losses;
        if has_new_losses || self.is_interrupted {
            return self.interrupt();
        }
        if let Some(settled) = self.settling.take_if(|settling| settling.is_settled) {
            self.consumed_through = Some(settled.through);
        }
        if self.settling.is_none() && delivered != self.consumed_through {
            let deliveries = counts.received + counts.prefetch;
            self.settling = delivered.map(|through| Settling { through, deliveries, is_settled: false });
        }
        if let Some(settling) = &mut self.settling {
            settling.is_settled = counts.is_idle || counts.settled >= settling.deliveries;
        }
    }
}

#[cfg(test)]
mod model;

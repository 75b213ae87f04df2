//! A seeded model of one consumer with a source of each kind, in steps of a minute.
//!
//! Producers resend messages within the retention. Sources are down or slow for several retentions, instances stall, reconnect and
//! crash between commit and acknowledgement, and the database's clock jumps in both directions.

use std::collections::{BTreeSet, HashMap, HashSet};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::retention::{Recorded, SourceProgress};

const RETENTION: u64 = 120;
const MAX_SKEW: u64 = 10;
const EXPIRY: u64 = RETENTION / 4;
/// How long a broker takes to redeliver a crashed instance's deliveries.
const DETECTION: u64 = 5;
const PREFETCH: u64 = 4;
const FAULT_PERIOD: u64 = 15 * RETENTION;
const STEADY_PERIOD: u64 = 8 * RETENTION;

fn time(minute: u64) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH + Duration::from_mins(minute)
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Kind {
    #[default]
    Acknowledged,
    Delivered,
    Depth,
}

#[derive(Default)]
struct Instance {
    id: u64,
    watermark: Watermark,
    counts: Counts,
    /// Offsets that the client has buffered, and that the consumer has received.
    buffered: VecDeque<usize>,
    unsettled: VecDeque<usize>,
    stalled_until: u64,
    recorded: Option<(OffsetDateTime, Option<OffsetDateTime>)>,
}

struct Row {
    delivered: Option<OffsetDateTime>,
    consumed: Option<OffsetDateTime>,
    expires: OffsetDateTime,
}

#[derive(Default)]
struct Source {
    kind: Kind,
    /// The message id at each offset.
    log: Vec<u64>,
    ready: BTreeSet<usize>,
    unacknowledged: BTreeSet<usize>,
    redelivered: HashSet<usize>,
    /// Lost deliveries, each with the minute of its redelivery.
    lost: Vec<(u64, usize)>,
    instances: Vec<Instance>,
    down_until: u64,
    slow_until: u64,
    rows: HashMap<u64, Row>,
}

impl Source {
    fn publish(&mut self, id: u64) {
        self.ready.insert(self.log.len());
        self.unacknowledged.insert(self.log.len());
        self.log.push(id);
    }

    fn lose(&mut self, instance: &mut Instance, redeliver_at: u64) {
        self.lost.extend(
            instance
                .unsettled
                .drain(..)
                .chain(instance.buffered.drain(..))
                .map(|offset| (redeliver_at, offset)),
        );
        instance.counts.losses += 1;
    }

    fn redeliver_lost(&mut self, now: u64) {
        for (_, offset) in Vec::from_iter(self.lost.extract_if(.., |(at, _)| *at <= now)) {
            if self.kind == Kind::Delivered {
                self.publish(self.log[offset]);
            } else {
                self.ready.insert(offset);
                self.redelivered.insert(offset);
            }
        }
    }

    fn progress(&self) -> Progress {
        let end = self.log.len();
        let from = |offsets: &BTreeSet<usize>| {
            vec![Position::new("0", *offsets.first().unwrap_or(&end) as u64, end as u64)]
        };
        match self.kind {
            Kind::Acknowledged => Progress::Acknowledged(from(&self.unacknowledged)),
            Kind::Delivered => Progress::Delivered {
                positions: from(&self.ready),
                redelivery_delay: Duration::from_mins(DETECTION),
            },
            Kind::Depth => Progress::Depth(self.ready.len() as u64),
        }
    }

    fn summary(&self) -> SourceProgress {
        SourceProgress {
            retention: Some(Duration::from_mins(RETENTION)),
            delivered_through: self.rows.values().filter_map(|row| row.delivered).max(),
            consumed_through: self.rows.values().map(|row| row.consumed).min().flatten(),
            ..SourceProgress::default()
        }
    }

    /// Samples, and then follows the contract of `RetentionStore::record_progress`.
    fn report(&mut self, instance: &mut Instance, clock: u64) {
        let Instance { id, watermark, counts, unsettled, buffered, recorded, .. } = instance;
        if let Some((at, delivered)) = *recorded {
            let settled = counts.received - unsettled.len() as u64;
            let is_idle = unsettled.is_empty() && buffered.is_empty();
            watermark.observe(
                at,
                self.progress(),
                Counts { prefetch: PREFETCH, settled, is_idle, ..*counts },
                delivered,
            );
        }
        if watermark.take_interruption() {
            self.rows.get_mut(id).unwrap().expires = time(clock + EXPIRY / 3) + watermark.redelivery_delay;
            *id += 1;
        }
        let known = self.rows.get(id).map_or_else(|| self.summary().consumed_through, |row| row.consumed);
        let delivered = watermark.delivered_through;
        let consumed = watermark.consumed_through;
        self.rows.insert(*id, Row { delivered, consumed: consumed.or(known), expires: time(clock + EXPIRY) });
        let is_passed = |at: &OffsetDateTime| {
            self.rows.values().all(|row| row.expires <= *at || row.consumed > Some(*at))
        };
        let passed = self
            .rows
            .values()
            .map(|row| row.expires)
            .filter(|at| Some(*at) < consumed)
            .filter(is_passed)
            .max();
        self.rows.retain(|_, row| Some(row.expires) > passed);
        *recorded = Some((time(clock), self.summary().delivered_through));
    }
}

struct Model {
    random: StdRng,
    now: u64,
    skew: u64,
    inbox: HashSet<u64>,
    by_age: BTreeSet<(OffsetDateTime, u64)>,
    applied: HashSet<u64>,
    duplicate_effects: usize,
    /// The messages that a producer may still resend, with the minute of their effect.
    recent: VecDeque<(u64, u64)>,
}

impl Model {
    /// Whether a fault occurs now, given its mean interval in minutes.
    fn fault(&mut self, minutes: u32) -> bool {
        self.now < FAULT_PERIOD && self.random.random_ratio(1, minutes)
    }

    fn later(&mut self) -> u64 {
        FAULT_PERIOD.min(self.now + self.random.random_range(1..3 * RETENTION))
    }

    fn handle(&mut self, id: u64) {
        if self.inbox.insert(id) {
            self.by_age.insert((time(self.now + self.skew), id));
            self.duplicate_effects += usize::from(!self.applied.insert(id));
            self.recent.push_back((self.now, id));
        }
    }

    fn step(&mut self, source: &mut Source) {
        if self.fault(900) {
            source.down_until = self.later();
        }
        if self.fault(900) {
            source.slow_until = self.later();
        }
        while source.instances.len() < 3 && self.now >= source.down_until {
            let mut instance = Instance { id: self.random.random(), ..Instance::default() };
            source.report(&mut instance, self.now + self.skew);
            source.instances.push(instance);
        }
        let mut instances = std::mem::take(&mut source.instances);
        instances.retain_mut(|instance| self.consume(source, instance));
        source.redeliver_lost(self.now);
        // Under steady load, no sample finds the source empty.
        if !self.fault(2) {
            source.publish(self.random.random());
            while self.recent.pop_front_if(|(at, _)| *at + RETENTION - MAX_SKEW <= self.now).is_some() {}
            if let Some((_, id)) = self.recent.get(self.random.random_range(0..20)) {
                source.publish(*id);
            }
        }
        for instance in &mut instances {
            source.report(instance, self.now + self.skew);
        }
        source.instances = instances;
    }

    /// Returns `false` if the instance has crashed.
    fn consume(&mut self, source: &mut Source, instance: &mut Instance) -> bool {
        if self.fault(1500) {
            instance.stalled_until = self.later();
        }
        if self.now < source.down_until || self.fault(600) {
            instance.unsettled.iter().for_each(|offset| self.handle(source.log[*offset]));
            source.lose(instance, self.now + DETECTION);
            return false;
        }
        if self.fault(300) {
            source.lose(instance, self.now + if source.kind == Kind::Delivered { DETECTION } else { 0 });
        }
        if self.now >= instance.stalled_until {
            for offset in std::mem::take(&mut instance.unsettled) {
                self.handle(source.log[offset]);
                source.unacknowledged.remove(&offset);
            }
            for offset in instance.buffered.drain(..) {
                instance.counts.received += 1;
                instance.counts.received_in_order += u64::from(!source.redelivered.contains(&offset));
                instance.unsettled.push_back(offset);
            }
        }
        let room = PREFETCH as usize - instance.unsettled.len() - instance.buffered.len();
        let count = if self.now < source.slow_until { room.min(self.fault(8).into()) } else { room };
        instance.buffered.extend((0..count).filter_map(|_| source.ready.pop_first()));
        true
    }
}

/// Returns the number of duplicate effects, and the largest inbox in the second half of the steady period.
fn run(seed: u64, kinds: &[Kind], cutoff: fn(&Recorded) -> Option<OffsetDateTime>) -> (usize, usize) {
    let (random, (inbox, by_age, applied, recent)) = (StdRng::seed_from_u64(seed), Default::default());
    let mut model = Model { random, now: 0, skew: 0, inbox, by_age, applied, duplicate_effects: 0, recent };
    let mut sources = Vec::from_iter(kinds.iter().map(|&kind| Source { kind, ..Source::default() }));
    let mut largest = 0;
    for now in 0..FAULT_PERIOD + STEADY_PERIOD {
        model.now = now;
        if model.fault(100) {
            model.skew = model.random.random_range(0..MAX_SKEW);
        }
        sources.iter_mut().for_each(|source| model.step(source));
        let cutoff = cutoff(&Recorded::new(
            time(now + model.skew),
            sources.iter().map(Source::summary).collect(),
            true,
        ));
        while let Some(oldest) = model.by_age.first().copied().filter(|(at, _)| Some(*at) < cutoff) {
            model.by_age.remove(&oldest);
            model.inbox.remove(&oldest.1);
        }
        largest = if now > FAULT_PERIOD + STEADY_PERIOD / 2 { largest.max(model.inbox.len()) } else { 0 };
    }
    (model.duplicate_effects, largest)
}

const SEEDS: u64 = 24;
const ALL: &[Kind] = &[Kind::Acknowledged, Kind::Delivered, Kind::Depth];

#[test]
fn pruning_causes_no_second_effect_and_bounds_the_inbox() {
    // In the last two, an instance stalls with deliveries that another has lost, and the clock jumps just after a loss.
    for seed in (0..SEEDS).chain([111, 843]) {
        // Alone too, because a source that is behind hides the errors of the others.
        let kinds = ALL.chunks(1).nth(seed as usize % 4).unwrap_or(ALL);
        let (duplicate_effects, largest) = run(seed, kinds, Recorded::cutoff);
        assert_eq!(duplicate_effects, 0, "seed {seed}");
        assert!(largest <= kinds.len() * RETENTION as usize * 3 / 2, "seed {seed}: {largest} records");
    }
}

#[test]
fn model_detects_pruning_by_age_or_by_delivery() {
    let by_age = |recorded: &Recorded| Some(recorded.now - Duration::from_mins(RETENTION));
    let by_delivery =
        |recorded: &Recorded| Some(recorded.sources[0].delivered_through? - Duration::from_mins(RETENTION));
    assert!((0..SEEDS).step_by(4).any(|seed| run(seed, &[Kind::Acknowledged], by_age).0 > 0));
    assert!((2..SEEDS).step_by(4).any(|seed| run(seed, &[Kind::Depth], by_delivery).0 > 0));
}

#[test]
fn unavailable_partition_with_a_backlog_holds_the_watermark() {
    let mut watermark = Watermark::default();
    let consumed = [(0, Some(3_u64)), (1, None), (2, Some(9))].map(|(minute, next)| {
        let positions = Vec::from_iter(next.map(|next| Position::new("a", next, 9_u64)));
        watermark.observe(time(minute), Progress::Acknowledged(positions), Counts::default(), None);
        watermark.consumed_through
    });
    assert_eq!(consumed, [None, None, Some(time(2))]);
}

#[test]
fn consumer_that_stays_a_day_behind_advances_with_few_samples() {
    let mut watermark = Watermark::default();
    for minute in 0..5000_u64 {
        let position = Position::new("a", minute, minute + 1440);
        watermark.observe(time(minute), Progress::Acknowledged(vec![position]), Counts::default(), None);
    }
    assert!((time(3500)..time(3560)).contains(&watermark.consumed_through.unwrap()));
    assert!(watermark.samples.len() <= MAX_SAMPLES);
}

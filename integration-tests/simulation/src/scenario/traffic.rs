//! The messages of a run, and when they are published.

use std::time::Duration;

use aftercommit_core::Message;
use aftercommit_core::driver::envelope::header;
use aftercommit_memory::driver::Distribution;
use rand::RngExt as _;

use super::faults::Scheduled;
use super::settings::{Order, Settings};
use super::{Random, pick, seconds, some_of, weighted};

/// The delay that [`Behaviour::NamesDelay`] asks for. It needs several retry tiers and a wait in the client.
pub(crate) const NAMED_DELAY: Duration = Duration::from_secs(350);

pub(crate) const USUAL_TYPE: &str = "order.placed";

/// The event type that only some deployments have a route for.
pub(crate) const NEW_TYPE: &str = "order.refunded";

/// How the handler treats a message until the operator repairs it. A repaired message is good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behaviour {
    Good,
    Rejected,
    /// It needs no dependency, and the circuit breaker is told so.
    Ignored,
    Slow,
    /// Its first two calls fail.
    Flaky,
    /// Its first call fails with `retry_after`.
    NamesDelay,
    /// Its first call exceeds the deadline.
    Hangs,
    /// Its first call panics.
    Panics,
    /// Its first write fails, which in lease mode follows a successful call.
    WriteFails,
    AlwaysFails,
    Undecodable,
    BreaksConnection,
    CrashesProcess,
}

impl Behaviour {
    /// With their weights.
    pub(crate) const UNUSUAL: [(u32, Self); 11] = [
        (4, Self::Rejected),
        (8, Self::Slow),
        (12, Self::Flaky),
        (4, Self::NamesDelay),
        (2, Self::Hangs),
        (4, Self::Panics),
        (4, Self::WriteFails),
        (12, Self::AlwaysFails),
        (6, Self::Undecodable),
        (2, Self::BreaksConnection),
        (1, Self::CrashesProcess),
    ];
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Planned {
    pub(crate) key: Option<usize>,
    /// Its number within the key, from 1.
    sequence: u32,
    pub(crate) behaviour: Behaviour,
    /// How long a call takes.
    pub(crate) work: Duration,
}

pub(crate) struct Traffic {
    pub(crate) keys: usize,
    /// The key whose messages are published without it. Some orders treat those of one queue as one key.
    implicit_key: Option<usize>,
    /// In the order in which a key's messages are to be applied. The index is a message's number.
    pub(crate) messages: Vec<Planned>,
    /// Whether some messages are of the [`NEW_TYPE`].
    pub(super) has_new_type: bool,
    /// By time, including the producer's resends.
    pub(crate) publishes: Vec<(Duration, usize)>,
}

impl Traffic {
    pub(super) fn choose(
        random: &mut Random,
        end: Duration,
        settings: Settings,
        distribution: Distribution,
        faults: &[Scheduled],
        is_quiet: bool,
    ) -> Self {
        let keys = pick(random, &[1, 6, 40, 40, 300, 300]);
        let (keyless_share, unusual_share) =
            (pick(random, &[0.0, 0.0, 0.2]), pick(random, &[0.0, 0.004, 0.015, 0.05]));
        let keyless_share = if settings.order == Order::Keys { 0.2 } else { keyless_share };
        let unusual_share = if is_quiet { pick(random, &[0.0, 0.2, 0.5]) } else { unusual_share };
        let (behaviours, max_work) = (some_of(random, Behaviour::UNUSUAL), pick(random, &[5, 60, 400]));
        let (mut messages, mut publishes, mut sequences) = (Vec::new(), Vec::new(), vec![0; keys]);
        let times = if is_quiet { rare_arrivals(random, end, faults) } else { arrivals(random, end, faults) };
        for (number, mut at) in times.into_iter().enumerate() {
            let has_key = settings.order.includes_keyless() || !random.random_bool(keyless_share);
            let key = has_key.then(|| random.random_range(0..keys));
            let sequence = key.map_or(0, |key| {
                sequences[key] += 1;
                sequences[key]
            });
            let behaviour = if random.random_bool(unusual_share) {
                let always_fails = is_quiet && random.random();
                if always_fails { Behaviour::AlwaysFails } else { weighted(random, &behaviours) }
            } else if keys == 300 && number % 3 == 0 {
                Behaviour::Ignored
            } else {
                Behaviour::Good
            };
            let work = match behaviour {
                Behaviour::Slow => seconds(random, 2..45),
                _ => Duration::from_millis(random.random_range(1..=max_work)),
            };
            messages.push(Planned { key, sequence, behaviour, work });
            if settings.is_sequenced && random.random_bool(0.05) {
                at += seconds(random, 0..90);
            }
            publishes.push((at, number));
            if random.random_bool(0.03) {
                let max_delay = pick(random, &[1, 600]);
                publishes.push((at + seconds(random, 0..max_delay), number));
            }
        }
        publishes.sort_unstable();
        let is_one_queue = !matches!(distribution, Distribution::Partitioned(2..));
        let implicit_key = (settings.order.includes_keyless() && is_one_queue).then_some(0);
        Self { keys, implicit_key, messages, has_new_type: false, publishes }
    }

    pub(crate) const fn is_of_new_type(&self, number: usize) -> bool {
        self.has_new_type && number % 11 == 3
    }

    /// Whether it is published without a key.
    pub(crate) fn is_keyless(&self, number: usize) -> bool {
        let key = self.messages[number].key;
        key.is_none() || key == self.implicit_key
    }

    pub(crate) fn is_ignored(&self, number: usize) -> bool {
        self.messages[number].behaviour == Behaviour::Ignored
    }

    pub(crate) fn message(&self, number: usize) -> Message {
        let Planned { key, sequence, .. } = self.messages[number];
        let mut message = Message::new(format!("body of {number}")).with_id(number.to_string());
        message.headers.set("tenant", "north");
        let event_type = if self.is_of_new_type(number) { NEW_TYPE } else { USUAL_TYPE };
        message.event_type = Some(event_type.to_owned());
        if let Some(key) = key.filter(|_| !self.is_keyless(number)) {
            message = message.with_key(format!("key-{key}"));
            message.aggregate_id = Some(format!("order-{key}"));
            message.headers.set(header::SEQUENCE, sequence.to_string());
        }
        message
    }
}

/// Returns the number of a message that the producer created.
pub(crate) fn number_of(message: &Message) -> Option<usize> {
    str::from_utf8(message.id.as_deref()?).ok()?.parse().ok()
}

/// A steady rate, and a burst just before most faults so that those find messages in flight.
fn arrivals(random: &mut Random, end: Duration, faults: &[Scheduled]) -> Vec<Duration> {
    let (max_gap, mut times, mut at) = (pick(random, &[20, 40, 240]), Vec::new(), Duration::ZERO);
    while at < end {
        times.push(at);
        at += seconds(random, 0..max_gap);
    }
    for fault in faults {
        let max_lead = pick(random, &[30, 1000]);
        let at = fault.at - Duration::from_millis(random.random_range(0..max_lead));
        times.extend(std::iter::repeat_n(at, weighted(random, &[(8, 0), (14, 8), (7, 25), (1, 130)])));
    }
    times.sort_unstable();
    times
}

/// Single messages and small groups, with gaps that can outlast the retry delays. Some arrive just after a fault has begun.
fn rare_arrivals(random: &mut Random, end: Duration, faults: &[Scheduled]) -> Vec<Duration> {
    let max_gap = pick(random, &[600, 2400, 6000]);
    let mut times = Vec::new();
    let mut at = Duration::ZERO;
    while at < end {
        times.extend(std::iter::repeat_n(at, weighted(random, &[(8, 1), (2, 2), (1, 4), (1, 6)])));
        at += seconds(random, 0..max_gap);
    }
    for fault in faults {
        times.extend(random.random_bool(0.3).then_some(fault.at + Duration::from_secs(1)));
    }
    times.sort_unstable();
    times
}

/// Starts the value that a transaction before a call writes. The message's number follows.
pub(crate) const PREPARED: &str = "prepared ";

/// Whether an unverified lease handler has a transaction before its call for this message.
pub(crate) const fn is_prepared(number: usize) -> bool {
    number.is_multiple_of(3)
}

/// Whether a verified consumer's callee makes an external call for this message, which therefore needs a lease.
pub(crate) const fn is_external(number: usize) -> bool {
    number.is_multiple_of(4)
}

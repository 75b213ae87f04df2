//! What a seed chooses. All of it is chosen before the run, so a change to the consumer does not change a seed's scenario.

pub(crate) mod faults;
pub(crate) mod settings;
pub(crate) mod traffic;

use std::time::Duration;

use aftercommit_memory::driver::Distribution;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use self::faults::Scheduled;
use self::settings::{Order, Settings, Storage};
use self::traffic::Traffic;

/// Unlike `StdRng`, its output is the same in every version of rand.
pub(crate) type Random = Xoshiro256PlusPlus;

/// How long messages are published and faults occur, with weights. Only the longer time outlasts the retention.
const DURATIONS: [(u32, Duration); 2] = [(3, Duration::from_mins(60)), (1, Duration::from_mins(150))];

/// One in this many seeds runs a `Service`.
const SERVICE_EVERY: u64 = 4;

/// The services take these in turn.
const SERVICE_ORDERS: [Order; 4] =
    [Order::KeysAndKeylessRetries, Order::Keys, Order::KeysAndKeyless, Order::None];

/// One in this many has a quiet source.
const QUIET_EVERY: u64 = 7;

/// One in this many publishes an event type that its first deployment has no route for.
const NEW_TYPE_EVERY: u64 = 9;

/// One in this many ignores other types and may roll that route back, if it runs a `Service`.
const IGNORES_OTHERS_EVERY: u64 = 9;

/// One in this many has its source deleted, if it runs a `Service`.
const DELETION_EVERY: u64 = 5;

/// One in this many verifies the commits of its lease handler's callee.
const CALLEE_EVERY: u64 = 3;

pub(crate) struct Scenario {
    pub(crate) seed: u64,
    pub(crate) distribution: Distribution,
    /// The maximum time of a round trip to the database.
    pub(crate) latency: Duration,
    pub(crate) settings: Settings,
    pub(crate) faults: Vec<Scheduled>,
    pub(crate) traffic: Traffic,
}

impl Scenario {
    pub(crate) fn new(seed: u64) -> Self {
        let random = &mut Random::seed_from_u64(seed);
        let partitioned = Distribution::Partitioned(pick(random, &[1, 3, 8]));
        let distribution = weighted(
            random,
            &[(1, Distribution::Competing), (2, Distribution::SingleActive), (2, partitioned)],
        );
        let latency = Duration::from_millis(pick(random, &[0, 4, 4, 30]));
        let mut settings = Settings::choose(random);
        if seed % SERVICE_EVERY == SERVICE_EVERY - 1 {
            let turn = usize::try_from(seed / SERVICE_EVERY).unwrap_or_default();
            settings = Settings::of_service(settings.instances, SERVICE_ORDERS[turn % SERVICE_ORDERS.len()]);
        }
        let mut end = weighted(random, &DURATIONS);
        let is_quiet = seed % QUIET_EVERY == QUIET_EVERY - 1;
        if is_quiet {
            // Only these settings tell a quiet source from an outage. A deployment may still change them.
            settings = Settings { has_breaker: true, storage: Storage::Database, ..settings };
            end = DURATIONS[1].1;
        }
        let has_new_type = seed % NEW_TYPE_EVERY == NEW_TYPE_EVERY / 2;
        settings.has_route = !has_new_type;
        settings.ignores_others = settings.is_service && seed % IGNORES_OTHERS_EVERY == 1;
        settings.has_callee = seed.is_multiple_of(CALLEE_EVERY);
        let mut faults = faults::schedule(random, end, settings, is_quiet);
        let mut traffic = Traffic::choose(random, end, settings, distribution, &faults, is_quiet);
        traffic.has_new_type = has_new_type || settings.ignores_others;
        if settings.is_service && seed % DELETION_EVERY == DELETION_EVERY - 1 {
            faults.push(faults::deletion(end / 2, settings));
        }
        Self { seed, distribution, latency, settings, faults, traffic }
    }
}

impl std::fmt::Display for Scenario {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { distribution, latency, traffic: Traffic { messages, keys, .. }, .. } = self;
        write!(
            f,
            "{distribution:?} broker, {} messages of {keys} keys, database latency up to {latency:?}",
            messages.len()
        )
    }
}

fn pick<T: Copy, const N: usize>(random: &mut Random, choices: &[T; N]) -> T {
    choices[random.random_range(0..N)]
}

fn weighted<T: Copy, const N: usize>(random: &mut Random, choices: &[(u32, T); N]) -> T {
    let mut point = random.random_range(0..choices.iter().map(|(weight, _)| weight).sum::<u32>().max(1));
    for (weight, choice) in choices {
        match point.checked_sub(*weight) {
            Some(rest) => point = rest,
            None => return *choice,
        }
    }
    choices[0].1
}

/// Disables about half of the choices. A run with every kind of fault seldom reaches the states that need many of one kind.
fn some_of<T, const N: usize>(random: &mut Random, choices: [(u32, T); N]) -> [(u32, T); N] {
    choices.map(|(weight, choice)| (weight * u32::from(random.random_bool(0.55)), choice))
}

/// Returns a duration within this range of seconds.
fn seconds(random: &mut Random, range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range.start * 1000..range.end * 1000))
}

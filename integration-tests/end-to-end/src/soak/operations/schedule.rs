//! The seeded sequence of operations.

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Replaces every instance in turn. With `surge`, each successor is ready before its predecessor stops.
    Deploy { surge: bool },
    /// Changes the number of instances. `pick` selects those that stop.
    Scale { to: usize, pick: usize },
    /// Kills an instance that is handling messages, and replaces it.
    Kill,
    /// Kills the database server, and starts it again.
    KillDatabase,
    /// Kills the broker, and starts it again.
    CrashBroker,
    /// One key's handler becomes slow, or fast again.
    SlowKey(bool),
    /// Every handler call fails for some time.
    Outage,
    /// An operator pauses the consumer, deploys it and resumes it.
    Pause,
}

/// Every kind of step, in an order that the seed determines.
pub(super) fn steps(seed: u64, crashes_broker: bool) -> Vec<Step> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut steps = vec![
        Step::Deploy { surge: false },
        Step::Deploy { surge: true },
        Step::Kill,
        Step::Kill,
        Step::Outage,
        Step::Pause,
    ];
    for range in [1..=2, 3..=3, 4..=5] {
        steps.push(Step::Scale { to: random.random_range(range), pick: random.random_range(0..60) });
    }
    steps.shuffle(&mut random);
    let from = random.random_range(0..steps.len() - 1);
    steps.insert(random.random_range(from + 2..=steps.len()), Step::SlowKey(false));
    steps.insert(from, Step::SlowKey(true));
    steps.insert(random.random_range(0..=steps.len()), Step::KillDatabase);
    for _ in 0..if crashes_broker { 2 } else { 0 } {
        steps.insert(random.random_range(0..=steps.len()), Step::CrashBroker);
    }
    steps
}

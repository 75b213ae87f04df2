//! The schedule of faults and operators' actions.

use std::time::Duration;

use rand::RngExt as _;

use super::settings::{Order, Settings};
use super::{Random, seconds, some_of, weighted};

/// After this long, the broker disconnects a frozen instance. It is the default on Kafka.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// In seconds. It is longer than the retry delays, and sometimes than the retention.
const LONG_OUTAGE: std::ops::Range<u64> = 2200..4200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    Freeze,
    Deploy,
    BrokerOutage,
    /// One instance cannot reach the broker.
    Disconnect,
    /// Some acknowledgements, publishes and confirmations are lost.
    LossyBroker,
    DatabaseOutage,
    /// Some statements, above all commits, are lost or get no response.
    LossyDatabase,
    /// The handler's dependency is unavailable, and the handler returns transient failures.
    DependencyOutage,
    /// The same, and the handler returns infrastructure failures.
    ReportedOutage,
    Pause,
    /// The operator replays the dead letters, although they still fail.
    Replay,
    /// The operator fixes the handler for the messages so far, and replays the dead letters.
    Repair,
    /// The operator deletes the source once it is empty. It lasts until a service has declared it again, and only services have it.
    SourceDeleted,
}

impl Fault {
    /// With their weights.
    pub(crate) const ALL: [(u32, Self); 13] = [
        (3, Self::Kill),
        (3, Self::Freeze),
        (5, Self::Deploy),
        (2, Self::BrokerOutage),
        (2, Self::Disconnect),
        (2, Self::LossyBroker),
        (2, Self::DatabaseOutage),
        (3, Self::LossyDatabase),
        (3, Self::DependencyOutage),
        (2, Self::ReportedOutage),
        (2, Self::Pause),
        (1, Self::Replay),
        (3, Self::Repair),
    ];

    fn duration(self, random: &mut Random) -> Duration {
        match self {
            Self::Kill | Self::Deploy | Self::Replay | Self::Repair => Duration::ZERO,
            Self::DependencyOutage if random.random_bool(0.15) => seconds(random, LONG_OUTAGE),
            Self::Pause | Self::BrokerOutage if random.random_bool(0.04) => seconds(random, 3600..4500),
            _ if random.random_bool(0.3) => seconds(random, 0..10),
            _ => seconds(random, 10..240),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scheduled {
    pub(crate) fault: Fault,
    pub(crate) at: Duration,
    pub(crate) duration: Duration,
    /// Selects the instance, for a fault that affects one.
    pub(crate) target: usize,
    /// The settings from then on.
    pub(crate) settings: Settings,
}

/// It takes no random number, and leaves the other faults of its seed as they are.
pub(super) const fn deletion(at: Duration, settings: Settings) -> Scheduled {
    Scheduled { fault: Fault::SourceDeleted, at, duration: Duration::ZERO, target: 0, settings }
}

/// Faults of different kinds may overlap.
pub(super) fn schedule(
    random: &mut Random,
    end: Duration,
    mut settings: Settings,
    is_quiet: bool,
) -> Vec<Scheduled> {
    let has_new_type = !settings.has_route || settings.ignores_others;
    let (kinds, mut faults) = (some_of(random, Fault::ALL), Vec::<Scheduled>::new());
    let mut at = seconds(random, 60..300);
    while at < end {
        let is_long_outage = is_quiet && random.random_bool(0.15);
        let fault = if is_long_outage { Fault::DependencyOutage } else { weighted(random, &kinds) };
        let duration = if is_long_outage { seconds(random, LONG_OUTAGE) } else { fault.duration(random) };
        let duration = duration.min(end - at);
        if !faults.iter().any(|other| other.fault == fault && other.at + other.duration >= at) {
            if fault == Fault::Deploy {
                settings = settings.next(random);
            }
            let target: usize = random.random_range(0..6);
            if fault == Fault::Deploy && has_new_type {
                // Most deployments have the route, and some are rollbacks.
                settings.has_route = target > 1;
            }
            if fault == Fault::Deploy && settings.order != Order::None {
                // The first deployment has recorded the order, so omitting the call must change nothing.
                settings.states_order = target.is_multiple_of(3);
            }
            faults.push(Scheduled { fault, at, duration, target, settings });
        }
        let max_gap = if random.random_bool(0.25) { 15 } else { 500 };
        // On a quiet source, the retries of a message should often run out between two faults.
        at += seconds(random, 0..max_gap) * if is_quiet { 4 } else { 1 };
    }
    faults
}

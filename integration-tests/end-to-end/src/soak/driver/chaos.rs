//! Injects random faults into processes, connections and servers.
//!
//! The seed determines the sequence of faults, but not their timing relative to the processes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use test_servers::services::postgres::Shutdown;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::Driver;
use super::broker::Product;
use super::servers::Servers;

/// The parameters of a soak with random faults.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) product: Product,
    /// The minimum duration of the faults, excluding start and drain. They also continue until each kind has occurred.
    pub(crate) faults: Duration,
    /// The minimum number of messages or orders.
    pub(crate) messages: usize,
    /// Determines the faults and some broker settings.
    pub(crate) seed: u64,
}

impl Plan {
    /// Whether there is time for faults that take a minute.
    pub(crate) fn is_long(&self) -> bool {
        self.faults >= Duration::from_secs(120)
    }
}

/// Which faults there are, and when.
pub(crate) struct FaultSchedule {
    /// Frequent faults that last seconds.
    pub(crate) small: Vec<Fault>,
    pub(crate) large: Vec<Fault>,
    /// Milliseconds from one large fault to the next.
    pub(crate) large_interval: Range<u64>,
    /// Milliseconds that a process is frozen for.
    pub(crate) frozen: Range<u64>,
    /// Milliseconds from one small fault to the next.
    pub(crate) small_interval: Range<u64>,
}

/// A fault or a topology change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    Freeze,
    /// A process is frozen for longer than any lease.
    LongFreeze,
    /// The optional consumer shuts down gracefully, or starts.
    JoinOrLeave,
    CutBroker,
    CutPostgres,
    EndBackends,
    Stall,
    StopPostgres(Shutdown),
    KillPostgres,
    StopBroker,
    KillBroker,
    /// The broker unloads the topic, which disconnects its producers and consumers.
    Unload,
    /// The broker is down for longer than any deadline.
    Outage,
    /// A partition is added, which moves keys.
    Partition,
}

/// The faults of connections, which every schedule has.
pub(crate) const NETWORK: [Fault; 4] =
    [Fault::CutBroker, Fault::CutPostgres, Fault::EndBackends, Fault::Stall];

/// How long an [`Outage`](Fault::Outage) takes.
const OUTAGE: Duration = Duration::from_secs(60);
/// How long a [`LongFreeze`](Fault::LongFreeze) takes.
pub(crate) const LONG_FREEZE: Duration = Duration::from_secs(15);
/// The interval between progress reports.
const REPORT_EVERY: Duration = Duration::from_secs(3);

/// Terminates all sessions except the soak's own.
const END_BACKENDS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE backend_type = 'client backend' AND application_name <> 'observer' AND pid <> pg_backend_pid()";

impl Fault {
    /// All restarts of a server count as one kind.
    const fn kind(self) -> &'static str {
        match self {
            Self::Kill => "kills",
            Self::Freeze => "freezes",
            Self::JoinOrLeave => "joins and leaves",
            Self::CutBroker => "cut from the broker",
            Self::CutPostgres => "cut from PostgreSQL",
            Self::EndBackends => "ended backends",
            Self::Stall => "network stalls",
            Self::StopPostgres(_) | Self::KillPostgres => "PostgreSQL restarts",
            Self::StopBroker | Self::KillBroker => "broker restarts",
            Self::Unload => "unloaded topics",
            Self::Outage => "outages",
            Self::Partition => "added partitions",
            Self::LongFreeze => "long freezes",
        }
    }
}

/// Injects faults until the plan is met and each kind has occurred. `progress` is polled every 3 s, and returns the number of
/// messages, if it is known, and a text to print.
pub(crate) async fn inject<F: Future<Output = (Option<usize>, String)>>(
    driver: &Driver,
    servers: &Servers,
    plan: Plan,
    schedule: &FaultSchedule,
    progress: impl Fn() -> F,
) {
    let kinds = schedule.small.iter().chain(&schedule.large).map(|fault| (fault.kind(), AtomicUsize::new(0)));
    let chaos = Chaos { driver, servers, schedule, done: kinds.collect() };
    let report = async {
        let (end, mut every) = (Instant::now() + plan.faults, interval(REPORT_EVERY));
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            let (messages, progress) = progress().await;
            let counts =
                Vec::from_iter(chaos.done.keys().map(|kind| format!("{} {kind}", chaos.count(kind))));
            driver.log(format!("{progress}; {}", counts.join(", ")));
            let has_injected_all = chaos.done.keys().all(|kind| chaos.count(kind) > 0);
            if messages >= Some(plan.messages) && Instant::now() >= end && has_injected_all {
                return driver.faults_end.cancel();
            }
        }
    };
    let small = chaos.run_track(&schedule.small, &schedule.small_interval, plan.seed);
    let large = chaos.run_track(&schedule.large, &schedule.large_interval, plan.seed.wrapping_add(1));
    tokio::join!(report, small, large);
}

struct Chaos<'a> {
    driver: &'a Driver,
    servers: &'a Servers,
    schedule: &'a FaultSchedule,
    /// How often each kind has occurred.
    done: BTreeMap<&'static str, AtomicUsize>,
}

impl Chaos<'_> {
    /// Injects the faults repeatedly, shuffled each time.
    async fn run_track(&self, faults: &[Fault], interval_ms: &Range<u64>, seed: u64) {
        let (mut rng, mut remaining) = (StdRng::seed_from_u64(seed), Vec::new());
        while self.sleep_unless_stopped(rng.random_range(interval_ms.clone())).await {
            if remaining.is_empty() {
                // These are slow or irreversible, so they happen only once.
                let is_single = |fault: Fault| matches!(fault, Fault::Outage | Fault::Partition);
                let is_due = |fault: &&Fault| !is_single(**fault) || self.count(fault.kind()) == 0;
                remaining.extend(faults.iter().filter(is_due));
                remaining.shuffle(&mut rng);
            }
            let fault = remaining.pop().expect("a non-empty schedule");
            self.apply(fault, &mut rng).await;
            self.done[fault.kind()].fetch_add(1, Ordering::SeqCst);
            self.driver.fleet.check_running();
        }
    }

    fn count(&self, kind: &str) -> usize {
        self.done[kind].load(Ordering::SeqCst)
    }

    /// Returns `false` once the soak is stopping.
    async fn sleep_unless_stopped(&self, milliseconds: u64) -> bool {
        self.driver.faults_end.run_until_cancelled(sleep(Duration::from_millis(milliseconds))).await.is_some()
    }

    async fn apply(&self, fault: Fault, rng: &mut StdRng) {
        // Drawn for every fault, so that the same seed means the same times.
        let number = rng.random_range(0..self.driver.fleet.len());
        let frozen = Duration::from_millis(rng.random_range(self.schedule.frozen.clone()));
        let downtime = Duration::from_millis(rng.random_range(0..3000));
        let (broker, postgres) = (&self.servers.broker, &self.servers.postgres.node);
        match fault {
            Fault::Kill => self.driver.fleet.kill(number).await,
            Fault::Freeze => self.driver.fleet.freeze(number, frozen).await,
            Fault::LongFreeze => self.driver.fleet.freeze(number, LONG_FREEZE).await,
            Fault::JoinOrLeave => self.driver.fleet.toggle_optional().await,
            Fault::CutBroker => broker.proxies.iter().for_each(|proxy| proxy.cut()),
            Fault::CutPostgres => self.servers.postgres.proxy.cut(),
            // This fails harmlessly while the server is down.
            Fault::EndBackends => drop(postgres.call(|node| Ok(node.sql(END_BACKENDS))).await),
            Fault::Stall => self.stall(frozen / 2).await,
            Fault::StopPostgres(how) => postgres.call(move |node| node.stop(how)).await,
            Fault::KillPostgres => postgres.call(|node| node.kill()).await,
            Fault::StopBroker | Fault::Outage => broker.stop().await,
            Fault::KillBroker => broker.kill().await,
            Fault::Unload => self.servers.unload().await,
            Fault::Partition => self.servers.add_partition().await,
        }
        match fault {
            Fault::StopPostgres(_) | Fault::KillPostgres => {
                sleep(downtime).await;
                postgres.call(|node| node.start_again()).await;
            }
            Fault::StopBroker | Fault::KillBroker => {
                sleep(downtime).await;
                broker.start_again().await;
            }
            Fault::Outage => {
                let _ = self.driver.faults_end.run_until_cancelled(sleep(OUTAGE)).await;
                broker.start_again().await;
            }
            _ => return,
        }
        self.driver.log(format!("{fault:?}, and started again"));
    }

    async fn stall(&self, time: Duration) {
        let mut proxies = Vec::from_iter(&self.servers.broker.proxies);
        proxies.push(&self.servers.postgres.proxy);
        proxies.iter().for_each(|proxy| proxy.blackhole());
        sleep(time).await;
        for proxy in proxies {
            proxy.end_blackhole();
            proxy.cut();
        }
    }
}

//! Injects faults into processes, connections and servers.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use xtask::services::postgres::Shutdown;

use super::fleet::Fleet;
use super::servers::Servers;
use super::subject::FaultSchedule;

/// A fault or a topology change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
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

const KINDS: usize = 13;

/// How long an [`Outage`](Fault::Outage) takes.
const OUTAGE: Duration = Duration::from_secs(60);
/// How long a [`LongFreeze`](Fault::LongFreeze) takes.
pub(super) const LONG_FREEZE: Duration = Duration::from_secs(15);
/// The interval between progress reports.
const REPORT_EVERY: Duration = Duration::from_secs(3);

/// Terminates all sessions except the soak's own.
const END_BACKENDS: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
    WHERE backend_type = 'client backend' AND application_name <> 'observer' AND pid <> pg_backend_pid()";

impl Fault {
    /// All restarts of a server count as one kind.
    const fn kind(self) -> (usize, &'static str) {
        match self {
            Self::Kill => (0, "kills"),
            Self::Freeze => (1, "freezes"),
            Self::JoinOrLeave => (2, "joins and leaves"),
            Self::CutBroker => (3, "cut from the broker"),
            Self::CutPostgres => (4, "cut from PostgreSQL"),
            Self::EndBackends => (5, "ended backends"),
            Self::Stall => (6, "network stalls"),
            Self::StopPostgres(_) | Self::KillPostgres => (7, "PostgreSQL restarts"),
            Self::StopBroker | Self::KillBroker => (8, "broker restarts"),
            Self::Unload => (9, "unloaded topics"),
            Self::Outage => (10, "outages"),
            Self::Partition => (11, "added partitions"),
            Self::LongFreeze => (12, "long freezes"),
        }
    }
}

#[derive(Clone)]
pub(super) struct Chaos {
    seed: u64,
    schedule: FaultSchedule,
    servers: Arc<Servers>,
    fleet: Arc<Fleet>,
    stop: CancellationToken,
    done: Arc<[AtomicUsize; KINDS]>,
}

impl Chaos {
    pub(super) fn new(
        seed: u64,
        schedule: FaultSchedule,
        servers: Arc<Servers>,
        fleet: Arc<Fleet>,
        stop: CancellationToken,
    ) -> Self {
        Self { seed, schedule, servers, fleet, stop, done: Arc::default() }
    }

    /// Injects faults for at least `time`, until each kind has occurred and `is_enough`, which is polled every 3 s.
    pub(super) async fn inject<F: Future<Output = bool>>(
        &self,
        time: Duration,
        mut is_enough: impl FnMut() -> F,
    ) {
        let tracks = [tokio::spawn(self.clone().small()), tokio::spawn(self.clone().large())];
        let end = Instant::now() + time;
        let mut every = interval(REPORT_EVERY);
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            let is_over = is_enough().await && Instant::now() >= end && self.has_injected_all();
            // A track ends early only by panicking, which the await below reports.
            if is_over || tracks.iter().any(JoinHandle::is_finished) {
                break;
            }
        }
        self.stop.cancel();
        for track in tracks {
            track.await.expect("fault injection succeeds");
        }
    }

    async fn small(self) {
        let (faults, interval_ms) = (self.schedule.small, self.schedule.small_interval.clone());
        let rng = StdRng::seed_from_u64(self.seed);
        self.run_track(faults, interval_ms, rng).await;
    }

    async fn large(self) {
        let (faults, interval_ms) = (self.schedule.large, self.schedule.large_interval.clone());
        let rng = StdRng::seed_from_u64(self.seed.wrapping_add(1));
        self.run_track(faults, interval_ms, rng).await;
    }

    /// Injects the faults repeatedly, shuffled each time.
    async fn run_track(self, faults: &[Fault], interval_ms: Range<u64>, mut rng: StdRng) {
        let mut remaining = Vec::new();
        while self.sleep_unless_stopped(rng.random_range(interval_ms.clone())).await {
            if remaining.is_empty() {
                // These are slow or irreversible, so they happen only once.
                let is_single = |fault: Fault| matches!(fault, Fault::Outage | Fault::Partition);
                let is_due = |fault: &&Fault| !is_single(**fault) || !self.was_injected(**fault);
                remaining.extend(faults.iter().filter(is_due));
                remaining.shuffle(&mut rng);
            }
            let fault = remaining.pop().expect("a non-empty schedule");
            self.apply(fault, &mut rng).await;
            self.done[fault.kind().0].fetch_add(1, Ordering::SeqCst);
            self.fleet.check_running().await;
        }
    }

    fn was_injected(&self, fault: Fault) -> bool {
        self.done[fault.kind().0].load(Ordering::SeqCst) > 0
    }

    /// Returns `false` once the soak is stopping.
    async fn sleep_unless_stopped(&self, milliseconds: u64) -> bool {
        self.stop.run_until_cancelled(sleep(Duration::from_millis(milliseconds))).await.is_some()
    }

    async fn apply(&self, fault: Fault, rng: &mut StdRng) {
        // Drawn for every fault, so that the same seed means the same times.
        let number = rng.random_range(0..self.fleet.len());
        let frozen = Duration::from_millis(rng.random_range(self.schedule.frozen.clone()));
        let downtime = Duration::from_millis(rng.random_range(0..3000));
        let (broker, postgres) = (&self.servers.broker, &self.servers.postgres);
        match fault {
            Fault::Kill => self.fleet.kill(number).await,
            Fault::Freeze => self.fleet.freeze(number, frozen).await,
            Fault::LongFreeze => self.fleet.freeze(number, LONG_FREEZE).await,
            Fault::JoinOrLeave => self.fleet.toggle_optional().await,
            Fault::CutBroker => broker.proxies().iter().for_each(|proxy| proxy.cut()),
            Fault::CutPostgres => self.servers.postgres_proxy.cut(),
            Fault::EndBackends => self.end_backends().await,
            Fault::Stall => self.stall(frozen / 2).await,
            Fault::StopPostgres(how) => postgres.call(move |node| node.stop(how)).await,
            Fault::KillPostgres => postgres.call(|node| node.kill()).await,
            Fault::StopBroker | Fault::Outage => broker.stop().await,
            Fault::KillBroker => broker.kill().await,
            Fault::Unload => broker.unload().await,
            Fault::Partition => broker.add_partition().await,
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
                let _ = self.stop.run_until_cancelled(sleep(OUTAGE)).await;
                broker.start_again().await;
            }
            _ => return,
        }
        println!("soak: {fault:?}, and started again");
    }

    async fn end_backends(&self) {
        let node = self.servers.postgres.clone();
        // This fails harmlessly while the server is down.
        let _ = tokio::task::spawn_blocking(move || node.sql(END_BACKENDS)).await;
    }

    async fn stall(&self, time: Duration) {
        let mut proxies = self.servers.broker.proxies();
        proxies.push(&self.servers.postgres_proxy);
        proxies.iter().for_each(|proxy| proxy.blackhole());
        sleep(time).await;
        for proxy in proxies {
            proxy.end_blackhole();
            proxy.cut();
        }
    }

    /// The kinds of fault in this soak, and how often each has occurred.
    fn counts(&self) -> impl Iterator<Item = (&'static str, usize)> {
        let mut kinds: Vec<_> =
            self.schedule.small.iter().chain(self.schedule.large).map(|fault| fault.kind()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        kinds.into_iter().map(|(kind, name)| (name, self.done[kind].load(Ordering::SeqCst)))
    }

    /// Whether each kind of fault has occurred.
    fn has_injected_all(&self) -> bool {
        self.counts().all(|(_, count)| count > 0)
    }
}

impl fmt::Display for Chaos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (name, count)) in self.counts().enumerate() {
            let comma = if number == 0 { "" } else { ", " };
            write!(f, "{comma}{count} {name}")?;
        }
        Ok(())
    }
}

//! A subscription's background work. [`Maintenance`] continues during a pause; [`spawn_for_run`] starts what feeds one run's scheduler.
//!
//! Nothing here is generic over the store, so these tasks are compiled once with this crate and not again in each application.

mod blocked;
mod error_log;
mod heartbeat;
mod lag;
mod pause;
mod progress;
mod source_watch;
mod successes;
pub(crate) mod topology;
mod totals;
mod wiring;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, StoreError, Subscription};
use tokio::time::sleep_until;
use tokio_util::task::TaskTracker;

use crate::consumer::advice::Advisor;
use crate::consumer::receive_loop::LaneFailure;
use crate::control::ConsumerControl;
use crate::deployment::{Deployment, Wiring};
use crate::early::poll_sequences;
use crate::environment::{spawn, spawn_tracked};
use crate::failures::{Poller, Storage, review};
use crate::health::SubscriptionHealth;
use crate::lane::context::Context;
use crate::metrics::Metrics;
use crate::retention::{Intake, Retention, RetentionStore};
use crate::settings::Settings;

/// The interval between checks of the source or the topology while it has a problem.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Maintenance {
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) subscription: Subscription,
    pub(crate) instance: String,
    pub(crate) wiring: Wiring,
    /// The types that its handler ignores by name.
    pub(crate) ignored_types: BTreeSet<String>,
    pub(crate) settings: Settings,
    pub(crate) health: SubscriptionHealth,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) topology: topology::TopologyCheck,
    pub(crate) advisor: Option<Advisor>,
    /// `None` if the subscription reports no progress.
    pub(crate) intake: Option<Arc<Intake>>,
    pub(crate) store: Arc<dyn RetentionStore>,
    pub(crate) control: Arc<dyn ConsumerControl>,
    /// `None` with failures at the broker.
    pub(crate) failures: Option<Storage>,
    pub(crate) retention: Option<Retention>,
}

impl Maintenance {
    /// Returns the tasks that report to the database once more when the subscription has ended.
    pub(crate) fn spawn(mut self) -> TaskTracker {
        let advisor = self.advisor.take();
        let this = Arc::new(self);
        let reports = TaskTracker::new();
        spawn(Arc::clone(&this).count_stored_messages());
        spawn(this.health.stop.clone().run_until_cancelled_owned(Arc::clone(&this).measure_lag(advisor)));
        spawn(Arc::clone(&this).recheck_topology());
        spawn(this.health.stop.clone().run_until_cancelled_owned(Arc::clone(&this).watch_source()));
        spawn(this.health.stop.clone().run_until_cancelled_owned(Arc::clone(&this).maintain_wiring()));
        spawn_tracked(&reports, Arc::clone(&this).serve_operators());
        spawn_tracked(&reports, Arc::clone(&this).report_progress(this.pruner()));
        reports.close();
        reports
    }

    async fn serve_operators(self: Arc<Self>) {
        if self.settings.operator_control {
            // Separately, because a heartbeat may wait for SQLite's write lock.
            tokio::join!(self.follow_pause(), self.send_heartbeats());
        }
    }

    /// Reads the subscription's record.
    async fn record(&self) -> Result<Option<Deployment>, StoreError> {
        let records = self.control.deployments().await?;
        Ok(records.into_iter().find(|record| record.is_of(&self.subscription, self.broker.product())))
    }

    /// Waits for the next tick. Returns `false` when the subscription has ended.
    async fn tick(&self, period: Duration) -> bool {
        self.health.ended.run_until_cancelled(sleep_until(self.settings.ticks.next(period))).await.is_some()
    }
}

/// Returns the tasks, which end after the `lanes`.
pub(crate) fn spawn_for_run(
    context: &Arc<Context>,
    poller: Poller,
    control: Arc<dyn ConsumerControl>,
    lanes: &TaskTracker,
    failure: &LaneFailure,
) -> TaskTracker {
    let tasks = TaskTracker::new();
    spawn_tracked(&tasks, failure.watch(poll_sequences(Arc::clone(context))));
    spawn(failure.watch(successes::share(Arc::clone(context), control)));
    spawn(failure.watch(review(Arc::clone(context))));
    if let Some(rebuild) = context.rebuild.clone() {
        spawn_tracked(&tasks, failure.watch(rebuild.run(context.stop.clone())));
    }
    spawn_tracked(&tasks, failure.watch(poller.run(lanes.clone())));
    tasks.close();
    tasks
}

//! Spawns a subscription's background tasks.
//!
//! Nothing here is generic over the store, so these tasks are compiled once with this crate and not again in each application.

use std::sync::Arc;

use aftercommit_core::{Broker, Signal, Subscription};
use tokio_util::task::TaskTracker;

use crate::breaker::Breaker;
use crate::consumer::advice::Advisor;
use crate::consumer::lag::monitor_lag;
use crate::consumer::settings::Settings;
use crate::consumer::topology::monitor_topology;
use crate::control::Agent;
use crate::environment;
use crate::failures::{FailureStore, monitor_totals};
use crate::health::SubscriptionHealth;
use crate::retention::Reporter;

pub(super) struct Monitors<'a> {
    pub(super) broker: &'a Arc<dyn Broker>,
    pub(super) subscription: &'a Subscription,
    pub(super) settings: &'a Settings,
    pub(super) health: &'a SubscriptionHealth,
    pub(super) topology: &'a Signal,
    pub(super) breaker: &'a Arc<Breaker>,
    pub(super) failures: Option<Arc<dyn FailureStore>>,
    pub(super) advisor: Option<Advisor>,
    pub(super) agent: Option<Agent>,
    pub(super) reporter: Option<Reporter>,
}

impl Monitors<'_> {
    /// Returns the tasks that report to the database once more when the subscription has ended.
    pub(super) fn spawn(self) -> TaskTracker {
        let Self { broker, subscription, settings, health, topology, .. } = self;
        let stop = &health.stop;
        if let Some(store) = self.failures {
            environment::spawn(monitor_totals(
                store,
                subscription.consumer.clone(),
                broker.product(),
                stop.clone(),
            ));
        }
        environment::spawn(
            stop.clone().run_until_cancelled_owned(Arc::clone(self.breaker).monitor_idleness()),
        );
        environment::spawn(monitor_lag(
            Arc::clone(broker),
            subscription.clone(),
            settings.lag_every,
            self.advisor,
            health.clone(),
        ));
        environment::spawn(monitor_topology(
            Arc::clone(broker),
            subscription.clone(),
            topology.clone(),
            settings.check_every,
            stop.clone(),
        ));
        let reports = TaskTracker::new();
        if let Some(agent) = self.agent {
            environment::spawn_tracked(&reports, agent.run());
        }
        if let Some(reporter) = self.reporter {
            environment::spawn_tracked(&reports, reporter.run());
        }
        reports.close();
        reports
    }
}

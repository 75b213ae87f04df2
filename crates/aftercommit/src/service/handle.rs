//! The state that a service shares with the application.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[cfg(feature = "endpoints")]
use aftercommit_admin::status::Monitor;
use aftercommit_core::Signal;
use aftercommit_inbox::control::PauseHandle;
use aftercommit_inbox::{Counts, Health, HealthIssue};
use aftercommit_outbox::WakeHandle;
use tokio_util::sync::CancellationToken;

/// Observes and controls a [`Service`](super::Service), also before it runs. Clones refer to the same service.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServiceHandle {
    pub(super) stop: CancellationToken,
    pub(super) started: CancellationToken,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) is_migrated: bool,
    /// The service is on its previous broker. It counts as ready, because the move needs a rolling deploy to replace the other instances.
    pub(super) is_moving: bool,
    /// The error of the startup step that is being retried.
    pub(super) start_error: Option<String>,
    pub(super) consumers: Option<(Health, Counts, PauseHandle)>,
    pub(super) relay: Option<(Vec<Signal>, WakeHandle)>,
    #[cfg(feature = "endpoints")]
    pub(super) monitor: Option<Monitor>,
}

impl ServiceHandle {
    pub(super) fn new() -> Self {
        Self { stop: CancellationToken::new(), started: CancellationToken::new(), state: Arc::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(feature = "endpoints")]
    pub(crate) fn monitor(&self) -> Option<Monitor> {
        self.state().monitor.clone()
    }

    /// Wakes the relay after a commit, so that it publishes before its next poll. It does nothing while no relay runs.
    pub fn wake_relay(&self) {
        if let Some((_, relay)) = &self.state().relay {
            relay.wake();
        }
    }

    /// Begins a graceful shutdown.
    pub fn shut_down(&self) {
        self.stop.cancel();
    }

    /// Completes when the shutdown begins, whatever its cause. Pass it to axum's `with_graceful_shutdown`.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.stop.clone().cancelled_owned()
    }

    /// Waits until the consumers and the relay have started, or the shutdown begins. Returns whether they have started.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn started(&self) -> bool {
        self.stop.run_until_cancelled(self.started.cancelled()).await;
        self.started.is_cancelled()
    }

    /// Returns the reasons that messages are not being handled or published, each as `part: reason`; empty if they are.
    #[must_use]
    pub fn not_ready(&self) -> Vec<String> {
        let is_moving = self.state().is_moving;
        self.reasons(is_moving || self.started.is_cancelled(), |_| true)
    }

    /// Returns the reasons that the application should get no requests: the tables are not migrated yet, a consumer or the relay
    /// finds the database unavailable, or the service is shutting down. A broker outage is no such reason, because
    /// the outbox keeps the events.
    #[must_use]
    pub fn not_serving(&self) -> Vec<String> {
        let is_migrated = self.state().is_migrated;
        self.reasons(is_migrated, |part| part == "database")
    }

    /// Returns the reasons that the process needs a restart; empty if it is alive. A service that fails shuts down by itself.
    #[must_use]
    pub fn not_alive(&self) -> Vec<String> {
        let health = self.consumer_health().filter(|_| !self.stop.is_cancelled());
        health.iter().flat_map(Health::not_alive).map(|issue| issue.to_string()).collect()
    }

    /// Returns the health of the consumers that have started.
    #[must_use]
    pub fn consumer_health(&self) -> Option<Health> {
        Some(self.state().consumers.as_ref()?.0.clone())
    }

    /// Returns the counts of the consumers that have started.
    #[must_use]
    pub fn counts(&self) -> Option<Counts> {
        Some(self.state().consumers.as_ref()?.1.clone())
    }

    /// Returns a handle that pauses and resumes the consumers that have started.
    #[must_use]
    pub fn pause_handle(&self) -> Option<PauseHandle> {
        Some(self.state().consumers.as_ref()?.2.clone())
    }

    fn reasons(&self, has_started: bool, selects: fn(&str) -> bool) -> Vec<String> {
        let state = self.state();
        if self.stop.is_cancelled() {
            return vec!["service: shutting down".to_owned()];
        } else if !has_started {
            return vec![format!("service: {}", state.start_error.as_deref().unwrap_or("starting"))];
        }
        let consumers = state.consumers.iter().flat_map(|(health, ..)| health.not_ready());
        let relay = state.relay.iter().flat_map(|(signals, _)| signals);
        consumers
            .map(|HealthIssue { part, reason, .. }| (part, reason))
            .chain(relay.filter_map(|signal| Some((signal.part(), signal.reason()?))))
            .filter(|(part, _)| selects(part))
            .map(|(part, reason)| format!("{part}: {reason}"))
            .collect()
    }
}

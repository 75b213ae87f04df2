//! The state that a service shares with the application.

use std::sync::Arc;

#[cfg(feature = "endpoints")]
use aftercommit_admin::status::Monitor;
use aftercommit_core::Signal;
use aftercommit_inbox::control::PauseHandle;
use aftercommit_inbox::{Counts, Health, Running};
use aftercommit_outbox::driver::WakeHandle;
use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

/// Observes and controls a [`Service`](super::Service), also before it runs. Clones refer to the same service.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServiceHandle {
    pub(super) stop: CancellationToken,
    pub(super) started: CancellationToken,
    /// A worker serves no requests, so it has only the readiness of its messaging.
    is_worker: bool,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) is_migrated: bool,
    /// The service is on its previous broker. It counts as ready, because the move needs a rolling deploy to replace the other instances.
    pub(super) is_moving: bool,
    /// The error of the startup step that is being retried.
    pub(super) start_error: Option<String>,
    pub(super) consumers: Option<StartedConsumers>,
    pub(super) relay: Option<StartedRelay>,
    /// Further conditions of readiness.
    pub(super) signals: Vec<Signal>,
    #[cfg(feature = "endpoints")]
    pub(super) monitor: Option<Monitor>,
}

#[derive(Debug)]
pub(super) struct StartedConsumers {
    health: Health,
    counts: Counts,
    pause: PauseHandle,
}

impl StartedConsumers {
    pub(super) fn of(running: &Running) -> Self {
        Self { health: running.health(), counts: running.counts(), pause: running.pause_handle() }
    }
}

#[derive(Debug)]
pub(super) struct StartedRelay {
    pub(super) signals: Vec<Signal>,
    wake: WakeHandle,
}

impl StartedRelay {
    pub(super) fn of(running: &aftercommit_outbox::Running) -> Self {
        Self { signals: running.signals().to_vec(), wake: running.wake_handle() }
    }
}

impl ServiceHandle {
    pub(super) fn new() -> Self {
        Self {
            stop: CancellationToken::new(),
            started: CancellationToken::new(),
            is_worker: false,
            state: Arc::default(),
        }
    }

    pub(super) fn of_worker(stop: CancellationToken) -> Self {
        Self { stop, is_worker: true, ..Self::new() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    #[cfg(feature = "endpoints")]
    pub(crate) fn monitor(&self) -> Option<Monitor> {
        self.state().monitor.clone()
    }

    /// Wakes the relay after a commit, so that it publishes before its next poll. It does nothing while no relay runs.
    pub fn wake_relay(&self) {
        if let Some(relay) = &self.state().relay {
            relay.wake.wake();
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
        if self.is_worker {
            return self.not_ready();
        }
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
        Some(self.state().consumers.as_ref()?.health.clone())
    }

    /// Returns the counts of the consumers that have started.
    #[must_use]
    pub fn counts(&self) -> Option<Counts> {
        Some(self.state().consumers.as_ref()?.counts.clone())
    }

    /// Returns a handle that pauses and resumes the consumers that have started.
    #[must_use]
    pub fn pause_handle(&self) -> Option<PauseHandle> {
        Some(self.state().consumers.as_ref()?.pause.clone())
    }

    fn reasons(&self, has_started: bool, selects: fn(&str) -> bool) -> Vec<String> {
        let state = self.state();
        if self.stop.is_cancelled() {
            return vec!["service: shutting down".to_owned()];
        }
        if !has_started {
            return vec![match &state.start_error {
                Some(error) => format!("startup: {error}"),
                None => "service: starting".to_owned(),
            }];
        }
        let issues = state.consumers.iter().flat_map(|consumers| consumers.health.not_ready());
        let mut reasons: Vec<_> =
            issues.filter(|issue| selects(issue.part)).map(|issue| issue.to_string()).collect();
        let signals = state.relay.iter().flat_map(|relay| &relay.signals).chain(&state.signals);
        for signal in signals.filter(|signal| selects(signal.part())) {
            if let Some(reason) = signal.reason() {
                reasons.push(format!("{}: {reason}", signal.part()));
            }
        }
        reasons
    }
}

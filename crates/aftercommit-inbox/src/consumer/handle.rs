//! The handle of running consumers.

use aftercommit_core::Order;
use aftercommit_core::driver::{chain, inert};
use futures_util::future::{join_all, select_all};
use tokio::task::JoinHandle;

use crate::control::PauseHandle;
use crate::error::ConsumerError;
use crate::health::{Health, SubscriptionHealth};
use crate::metrics::outcome::Counts;

/// A running consumer, or several. Dropping it begins a graceful shutdown in the background.
#[derive(Debug)]
#[must_use = "dropping it shuts the consumer down; keep it, and await `until`"]
pub struct Running {
    health: Health,
    counts: Counts,
    /// One for each subscription, as in `health`.
    tasks: Vec<JoinHandle<Result<(), ConsumerError>>>,
}

impl Running {
    pub(crate) fn new(
        health: SubscriptionHealth,
        counts: Counts,
        task: JoinHandle<Result<(), ConsumerError>>,
    ) -> Self {
        Self { health: Health(vec![health]), counts, tasks: vec![task] }
    }

    /// Combines two consumers under one health and one shutdown. They may differ in handler, database and broker. If one
    /// stops, [`until`](Self::until) and [`ended`](Self::ended) shut the other down.
    ///
    /// ```no_run
    /// # use aftercommit_inbox::{ConsumerError, Running, shutdown_signal};
    /// # async fn example(billing: Running, shipping: Running) -> Result<(), ConsumerError> {
    /// let both = billing.join(shipping);
    /// let health = both.health();
    /// both.until(shutdown_signal()).await
    /// # }
    /// ```
    pub fn join(mut self, mut other: Self) -> Self {
        self.health.0.append(&mut other.health.0);
        self.counts.0.append(&mut other.counts.0);
        self.tasks.append(&mut other.tasks);
        self
    }

    /// Returns a handle for readiness and liveness checks.
    #[must_use]
    pub fn health(&self) -> Health {
        self.health.clone()
    }

    /// Returns a handle that counts deliveries by outcome, for example to show progress.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.counts.clone()
    }

    /// Returns the order in which the broker delivers messages; of several subscriptions, the weakest. `None` if the consumer
    /// started paused and has not resumed.
    #[must_use]
    pub fn delivery_order(&self) -> Option<Order> {
        let orders = self.health.0.iter().filter_map(|subscription| subscription.status().order);
        orders.min_by_key(|order| (*order != Order::None, *order == Order::PerSource))
    }

    /// [Pauses](crate::control) this instance until [`resume`](Self::resume) or a restart. Returns at once;
    /// [`Health::is_paused`] shows when the messages in flight have finished. Other instances take its messages over.
    pub fn pause(&self) {
        self.pause_handle().pause();
    }

    /// Ends the pause that [`pause`](Self::pause) began. An operator's pause continues.
    pub fn resume(&self) {
        self.pause_handle().resume();
    }

    /// Returns a handle that pauses and resumes while [`until`](Self::until) runs.
    #[must_use]
    pub fn pause_handle(&self) -> PauseHandle {
        PauseHandle(self.health.0.iter().map(|subscription| subscription.pause.clone()).collect())
    }

    /// Begins a graceful shutdown; [`ended`](Self::ended) waits for it to finish.
    pub fn shut_down(&self) {
        self.health.0.iter().for_each(|subscription| subscription.stop.cancel());
    }

    /// Waits until the consumer has stopped, after a shutdown or an error.
    ///
    /// # Errors
    /// [`ConsumerError`] if a source or a lane failed, or the shutdown timed out. Further errors are logged.
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn ended(self) -> Result<(), ConsumerError> {
        self.until(std::future::pending()).await
    }

    /// Runs until `until` is ready, then shuts down gracefully. Returns earlier if the consumer stops by itself.
    ///
    /// # Errors
    /// As [`ended`](Self::ended).
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn until(mut self, until: impl Future<Output = ()> + Send) -> Result<(), ConsumerError> {
        let stopping =
            select_all(self.health.0.iter().map(|subscription| Box::pin(subscription.stop.cancelled())));
        tokio::select! {
            biased;
            _ = stopping => {}
            () = until => {}
        }
        self.shut_down();
        let results = join_all(&mut self.tasks).await.into_iter();
        let mut errors = results.filter_map(|result| result.unwrap_or(Err(ConsumerError::LaneEnded)).err());
        let Some(first) = errors.next() else { return Ok(()) };
        for error in errors {
            tracing::error!(error = %inert(chain(&error)), "another subscription also failed");
        }
        Err(first)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.shut_down();
    }
}

//! The settings and startup checks of a [`Deduplicator`].

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConfigError, Subscription};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::in_flight::InFlight;
use super::pruning::{self, BROKER};
use super::{Deduplicator, Shared};
use crate::error::ConsumerError;
use crate::lane::sessions::Sessions;
use crate::metrics::Metrics;
use crate::retention::Retention;
use crate::settings::{DEFAULT_DEADLINE, Settings};
use crate::store::InboxStore;

/// In place of a queue, in `inbox_sources`.
const SOURCE: &str = "direct";

/// Configures a [`Deduplicator`].
#[non_exhaustive]
pub struct DeduplicatorBuilder<S> {
    store: Arc<S>,
    consumer: String,
    lanes: Option<usize>,
    deadline: Duration,
    retention: Option<Retention>,
}

impl<S: InboxStore> Deduplicator<S> {
    /// Begins the configuration. Ids are unique within `consumer`, so give each sender its own name.
    #[must_use]
    pub fn builder(store: S, consumer: impl Into<String>) -> DeduplicatorBuilder<S> {
        DeduplicatorBuilder {
            store: Arc::new(store),
            consumer: consumer.into(),
            lanes: None,
            deadline: DEFAULT_DEADLINE,
            retention: None,
        }
    }
}

impl<S: InboxStore> DeduplicatorBuilder<S> {
    /// How many transactions run concurrently; further calls wait. Default: 4, or the pool's size less two if that is smaller.
    #[must_use]
    pub const fn lanes(mut self, lanes: usize) -> Self {
        self.lanes = Some(lanes);
        self
    }

    /// The timeout of one call until its closure returns, including the waits for a lane, a connection and another call with the
    /// same id. A call waits for a lane for at most half of its time. The commit is never interrupted. Default: 60 s.
    #[must_use]
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Deletes old inbox records in the background, until the last clone is dropped. Default: records are kept for ever.
    ///
    /// The sender's backlog is unknown here, so the retention must exceed the longest time for which it keeps or resends a message.
    #[must_use]
    pub fn retention(mut self, retention: impl Into<Retention>) -> Self {
        self.retention = Some(retention.into());
        self
    }

    /// Checks the settings and the database.
    ///
    /// # Errors
    /// [`ConsumerError`], naming the setting, table or privilege that is missing or wrong.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes nothing.
    pub async fn start(self) -> Result<Deduplicator<S>, ConsumerError> {
        let Self { store, consumer, lanes, deadline, retention } = self;
        let subscription = Subscription::new(consumer, SOURCE)?;
        let lanes = Settings { lanes, ..Settings::default() }.transactional_lanes(store.max_sessions())?;
        if lanes == 0 || deadline.is_zero() {
            return Err(ConfigError::Zero { what: if lanes == 0 { "lanes" } else { "the deadline" } }.into());
        }
        store.check().await?;
        let metrics = Metrics::new(&subscription.consumer, BROKER);
        let stop = CancellationToken::new();
        if let Some(retention) = retention {
            retention.check(&subscription.consumer)?;
            pruning::spawn(retention, store.clone(), &subscription, metrics.clone(), stop.clone());
        }
        Ok(Deduplicator(Arc::new(Shared {
            sessions: Sessions::new(&*store, true),
            store,
            consumer: subscription.consumer,
            deadline,
            lanes: Semaphore::new(lanes.min(Semaphore::MAX_PERMITS)),
            in_flight: InFlight::default(),
            metrics,
            _pruning: stop.drop_guard(),
        })))
    }
}

impl<S> std::fmt::Debug for DeduplicatorBuilder<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DeduplicatorBuilder").field("consumer", &self.consumer).finish_non_exhaustive()
    }
}

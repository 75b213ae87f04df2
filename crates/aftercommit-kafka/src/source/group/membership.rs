use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BrokerError, Delivery, Signal, SourceError};
use rdkafka::config::FromClientConfigAndContext as _;
use rdkafka::consumer::{BaseConsumer, Consumer as _};

use super::context::{Context, StopSignal};
use super::poller::{Closing, Poller, VERIFY_TIMEOUT};
use crate::error::{self, PRODUCT};
use crate::source::buffer::{DeliveryBuffer, End};
use crate::source::health::SourceHealth;
use crate::source::settings::{SourceSettings, client_config};
use crate::source::unparker::{Unparker, Unparkers};

/// How far the source's threads may overrun their own timeouts.
const CLOSE_MARGIN: Duration = Duration::from_secs(2);

/// How long leaving the group may take after everything is committed.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// One client's membership of the group. Its deliveries can be settled only through it.
pub(crate) struct Membership {
    buffer: Arc<DeliveryBuffer>,
    stop: Stop,
    closing: Closing,
    close_within: Duration,
}

/// Stops the polling thread on drop.
struct Stop {
    stop_signal: StopSignal,
    within: Duration,
    unparker: Unparker,
}

impl Drop for Stop {
    fn drop(&mut self) {
        self.stop_signal.within(self.within);
        self.unparker.unpark();
    }
}

impl Membership {
    /// Creates the client, subscribes and starts the threads.
    pub(crate) fn open(settings: &SourceSettings, signal: Signal) -> Result<Self, BrokerError> {
        let SourceSettings { config, topics, group, prefetch, memory_budget, orders_keyless, .. } = settings;
        let topic = topics.source();
        let unparkers = Unparkers::default();
        let unparker = unparkers.poller.clone();
        let mut buffer = DeliveryBuffer::new(
            (*prefetch).into(),
            config.longest_hold,
            config.run_ahead,
            *memory_budget,
            unparkers.clone(),
        );
        buffer.orders_keyless = *orders_keyless;
        let buffer = Arc::new(buffer);
        let stop_signal = StopSignal::default();
        let health = SourceHealth::new(signal);
        let context = Context::new(
            settings.clone(),
            Arc::clone(&buffer),
            unparker.clone(),
            health,
            stop_signal.clone(),
        );
        let failed = |error| error::broker_error(&config.bootstrap, topic, "subscribe", error);
        let mut client = BaseConsumer::from_config_and_context(&client_config(config, group), context)
            .map_err(|error| error::config_error(&error))?;
        let on_event = unparker.clone();
        client.set_nonempty_callback(move || on_event.unpark());
        let client = Arc::new(client);
        client.context().set_client(&client);
        client.subscribe(&[topic]).map_err(failed)?;
        let close_within = config.close_within;
        let stop = Stop { stop_signal, within: close_within, unparker };
        let poller = Poller { client, unparkers };
        let closing = poller.start(topic).map_err(|source| BrokerError::Backend {
            product: PRODUCT,
            action: "start the source's threads",
            source,
        })?;
        Ok(Self { buffer, stop, closing, close_within })
    }

    /// Waits for deliveries. Cancel safe.
    pub(crate) async fn take(&self, max: usize) -> Result<Vec<Delivery>, End> {
        self.buffer.take(max).await
    }

    pub(crate) async fn close(self) -> Result<(), SourceError> {
        let Self { stop, closing, close_within, .. } = self;
        drop(stop);
        let late = || SourceError::Backend {
            what: format!("the consumer did not close within {close_within:?}"),
            source: None,
        };
        let flushed =
            tokio::time::timeout(close_within + VERIFY_TIMEOUT + CLOSE_MARGIN, closing.flushed).await;
        let flushed = flushed.map_err(|_| late())?.unwrap_or_else(|_| Err(late()));
        if tokio::time::timeout(LEAVE_TIMEOUT, closing.gone).await.is_err() {
            // No commit is pending, and the session timeout removes the member.
            tracing::warn!("timed out leaving the group; its partitions move after the session timeout");
        }
        flushed
    }

    /// Stops a client that can reach no broker, without waiting. Its in-flight deliveries are lost, and the session
    /// timeout removes the member.
    pub(crate) fn forget(self) {
        self.stop.stop_signal.within(Duration::ZERO);
    }

    /// Stops a fenced client, and waits until it can neither contact the group nor change the health signal.
    pub(crate) async fn abandon(self) {
        let Self { stop, closing: Closing { flushed, gone }, .. } = self;
        // The group rejects its commits, and the stored offsets are another member's, so they are not verified.
        drop(flushed);
        drop(stop);
        // An error means that the thread panicked, which also ends it.
        let _ = gone.await;
    }
}

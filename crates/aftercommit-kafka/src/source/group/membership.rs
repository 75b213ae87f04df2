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

/// What the source's threads may take beyond the bounds that they keep themselves.
const CLOSE_MARGIN: Duration = Duration::from_secs(2);

/// How long leaving the group may take after everything is committed.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// One client's time in the group. What it hands out is settled over it alone.
pub(crate) struct Membership {
    buffer: Arc<DeliveryBuffer>,
    stop: Stop,
    closing: Closing,
    close_within: Duration,
}

/// Stops the polling thread, at the latest when the membership is dropped.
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
    /// Joins the group, and answers with an error if that cannot be begun now.
    pub(crate) fn open(settings: &SourceSettings, signal: Signal) -> Result<Self, BrokerError> {
        let SourceSettings { config, topics, group, prefetch } = settings;
        let topic = topics.source();
        let unparkers = Unparkers::default();
        let unparker = unparkers.poller.clone();
        let buffer = Arc::new(DeliveryBuffer::new(
            (*prefetch).into(),
            config.longest_hold,
            config.run_ahead,
            unparkers.clone(),
        ));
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
        let mut client =
            BaseConsumer::from_config_and_context(&client_config(config, group), context).map_err(failed)?;
        let on_event = unparker.clone();
        client.set_nonempty_callback(move || on_event.unpark());
        let client = Arc::new(client);
        client.context().set_client(&client);
        client.subscribe(&[topic]).map_err(failed)?;
        let close_within = config.close_within;
        let stop = Stop { stop_signal: stop_signal.clone(), within: close_within, unparker };
        let poller = Poller { client, unparkers, stop: stop_signal, settings: settings.clone() };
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
        let late =
            || SourceError::Backend { what: format!("it did not end within {close_within:?}"), source: None };
        let flushed =
            tokio::time::timeout(close_within + VERIFY_TIMEOUT + CLOSE_MARGIN, closing.flushed).await;
        let flushed = flushed.map_err(|_| late())?.unwrap_or_else(|_| Err(late()));
        if tokio::time::timeout(LEAVE_TIMEOUT, closing.gone).await.is_err() {
            // Nothing is owed any more: the group notices by its session timeout.
            tracing::warn!("the consumer has not left its group yet; its partitions move later");
        }
        flushed
    }

    /// Ends what can reach nobody, at once: what is out is lost. The group notices by its session timeout.
    pub(crate) fn forget(self) {
        self.stop.stop_signal.within(Duration::ZERO);
    }

    /// Ends what the group does not know any more, and waits until nothing of it speaks to the group or says
    /// how it is.
    pub(crate) async fn abandon(self) {
        let Self { stop, closing: Closing { flushed, gone }, .. } = self;
        // The group does not take its commits any more, and what it remembers is somebody else's.
        drop(flushed);
        drop(stop);
        // A thread that panicked is gone, too.
        let _ = gone.await;
    }
}

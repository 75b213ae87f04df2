use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BrokerError, Delivery, Signal, SourceError};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{ClientConfig, config::FromClientConfigAndContext as _};

use super::poller::{Closing, Poller, StopSignal, VERIFY_TIMEOUT};
use crate::client;
use crate::config::{Assignor, Config};
use crate::error::{self, PRODUCT};
use crate::source::buffer::{DeliveryBuffer, End};
use crate::source::group::context::Context;
use crate::source::health::SourceHealth;
use crate::source::topics::Topics;
use crate::source::unparker::{Unparker, Unparkers};

/// What the source's threads may take beyond the bounds that they keep themselves.
const CLOSE_MARGIN: Duration = Duration::from_secs(2);

/// How long leaving the group may take after everything is committed.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// What is consumed, and as whom. Enough to join again.
#[derive(Clone, Debug)]
pub(crate) struct SourceSettings {
    pub(crate) config: Config,
    pub(crate) topics: Topics,
    pub(crate) group: String,
    pub(crate) prefetch: u16,
}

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

fn client_config(config: &Config, group: &str) -> ClientConfig {
    let mut client_config = client::base(config);
    let millis = |duration: Duration| duration.as_millis().to_string();
    client_config
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("isolation.level", "read_committed")
        .set("session.timeout.ms", millis(config.session_timeout))
        .set("heartbeat.interval.ms", millis(config.session_timeout / 4))
        .set("max.poll.interval.ms", millis(config.max_poll_interval))
        .set("queued.max.messages.kbytes", (config.fetch_buffer / 1024).max(1).to_string())
        .set("fetch.wait.max.ms", "500")
        .set("fetch.error.backoff.ms", "100")
        // Topics are looked for before they are read. For so long after that, a missing one is taken for one that is still being
        // made.
        .set("topic.metadata.propagation.max.ms", "1000")
        .set(client::STATISTICS.0, client::STATISTICS.1)
        .set(
            "partition.assignment.strategy",
            match config.assignor {
                Assignor::CooperativeSticky => "cooperative-sticky",
                Assignor::Range => "range",
            },
        )
        // `Start::Latest` is resolved at assignment: as a reset policy it would skip records that still exist.
        .set("auto.offset.reset", "earliest")
        .set("check.crcs", "true");
    if let Some(instance) = &config.instance {
        client_config.set("group.instance.id", instance);
    }
    client_config
}

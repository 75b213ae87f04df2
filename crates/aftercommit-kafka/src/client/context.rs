//! Collects librdkafka's log lines, errors and statistics.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::client::{ClientContext, OAuthToken};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::KafkaError;
use rdkafka::producer::{DeliveryResult, ProducerContext};
use rdkafka::statistics::{Broker, Statistics};
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::Notify;
use tracing::{debug, trace, warn};

use super::topic_ids::IdChange;
use crate::config::Config;
use crate::config::oauth::{self, Tokens};
use crate::error::{self, Kind};

/// Forwards librdkafka's log, mostly below `info`: what matters is already reported through health, errors and
/// warnings.
pub(crate) fn log(level: RDKafkaLogLevel, fac: &str, message: &str) {
    match level {
        RDKafkaLogLevel::Emerg | RDKafkaLogLevel::Alert | RDKafkaLogLevel::Critical => {
            warn!(fac, message, "librdkafka");
        }
        RDKafkaLogLevel::Error | RDKafkaLogLevel::Warning | RDKafkaLogLevel::Notice => {
            debug!(fac, message, "librdkafka");
        }
        RDKafkaLogLevel::Info | RDKafkaLogLevel::Debug => trace!(fac, message, "librdkafka"),
    }
}

/// Records a client's connection errors, because a failed request only reports a timeout.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientEvents {
    errors: Arc<Mutex<ConnectionErrors>>,
    known_brokers: Arc<KnownBrokers>,
    topic_ids: Arc<Mutex<HashMap<String, String>>>,
    oauth: Option<Tokens>,
    was_token_requested: Arc<AtomicBool>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionErrors {
    /// Why access was denied.
    pub(crate) denied: Option<String>,
    /// The most recent connection error.
    pub(crate) last_error: Option<(Instant, String)>,
    /// Whether all brokers were reported down since [`ClientEvents::take_all_down`].
    all_down: bool,
}

/// Detects a client that has lost its broker list, after which it silently sends nothing.
///
/// A starting or stopping broker may return metadata without brokers. librdkafka then drops all it knows, including the
/// bootstrap servers, and restores those only if its threads exit in the right order (librdkafka issue 5301).
#[derive(Debug, Default)]
pub(crate) struct KnownBrokers {
    /// Consecutive statistics that listed no broker.
    empty: AtomicU32,
    lost: Notify,
}

impl KnownBrokers {
    /// When librdkafka does restore the bootstrap servers, it does so immediately.
    const MAX_EMPTY: u32 = 3;

    /// Returns `true` once, when these statistics establish the loss.
    pub(crate) fn note(&self, statistics: &Statistics) -> bool {
        let knows = |broker: &Broker| broker.source == "configured" || broker.source == "learned";
        if statistics.brokers.values().any(knows) {
            self.empty.store(0, Ordering::Relaxed);
            return false;
        }
        let is_lost = self.empty.fetch_add(1, Ordering::Relaxed) + 1 == Self::MAX_EMPTY;
        if is_lost {
            self.lost.notify_waiters();
        }
        is_lost
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.empty.load(Ordering::Relaxed) >= Self::MAX_EMPTY
    }

    async fn wait_lost(&self) {
        loop {
            // Created before the check, so that no notification is missed.
            let notified = self.lost.notified();
            if self.is_lost() {
                return;
            }
            notified.await;
        }
    }
}

impl ClientEvents {
    pub(crate) fn new(config: &Config) -> Self {
        Self { oauth: config.oauth.clone(), ..Self::default() }
    }

    /// Serves a new client's request for an OAuth token, for a client that no thread polls. Blocks.
    pub(crate) fn authenticate(&self, poll: impl Fn(Duration)) {
        // The request is queued when the client is created, at most behind some log lines.
        const MAX_POLLS: usize = 200;
        let is_pending =
            |_: &usize| self.oauth.is_some() && !self.was_token_requested.load(Ordering::Relaxed);
        (0..MAX_POLLS).take_while(is_pending).for_each(|_| poll(Duration::from_millis(1)));
    }

    pub(crate) fn errors(&self) -> ConnectionErrors {
        self.errors.lock().clone()
    }

    /// Whether all brokers were reported down since the last call. The client repeats the report while it holds.
    pub(crate) fn take_all_down(&self) -> bool {
        std::mem::take(&mut self.errors.lock().all_down)
    }

    pub(crate) fn error_since(&self, since: Instant) -> Option<String> {
        self.errors().last_error.filter(|(at, _)| *at >= since).map(|(_, reason)| reason)
    }

    /// The id that the client has logged for this topic, if that is [enabled](super::topic_ids::enable).
    pub(crate) fn topic_id(&self, topic: &str) -> Option<String> {
        self.topic_ids.lock().get(topic).cloned()
    }

    /// Whether the client has lost its broker list for good.
    pub(crate) fn has_lost_brokers(&self) -> bool {
        self.known_brokers.is_lost()
    }

    /// Waits until the client has lost its broker list.
    pub(crate) async fn brokers_lost(&self) {
        self.known_brokers.wait_lost().await;
    }

    fn record_error(&self, error: &KafkaError, reason: &str) {
        let Some(code) = error::code(error) else { return };
        let mut errors = self.errors.lock();
        if code == Code::AllBrokersDown {
            // This error carries only a count, not a cause.
            errors.all_down = true;
            return;
        }
        errors.last_error = Some((Instant::now(), reason.to_owned()));
        if error::kind(code) == Kind::Denied {
            errors.denied = Some(reason.to_owned());
        }
    }
}

impl ClientContext for ClientEvents {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        self.was_token_requested.store(true, Ordering::Relaxed);
        oauth::for_client(self.oauth.as_ref())
    }

    fn log(&self, level: RDKafkaLogLevel, fac: &str, message: &str) {
        if let Some(IdChange { topic, id, .. }) = IdChange::in_log(fac, message) {
            self.topic_ids.lock().insert(topic.to_owned(), id.to_owned());
        }
        log(level, fac, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        debug!(%error, reason, "librdkafka");
        self.record_error(&error, reason);
    }

    fn stats(&self, statistics: Statistics) {
        if self.known_brokers.note(&statistics) {
            warn!("the Kafka client lost its broker list after an empty metadata response; replacing it");
        }
    }
}

/// For metadata clients, which never produce.
impl ProducerContext for ClientEvents {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}

/// For consumers that never join a group.
impl ConsumerContext for ClientEvents {}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_sources(sources: &[&str]) -> Statistics {
        let broker = |source: &&str| Broker { source: (*source).to_owned(), ..Broker::default() };
        let brokers = sources.iter().map(|source| ((*source).to_owned(), broker(source))).collect();
        Statistics { brokers, ..Statistics::default() }
    }

    #[test]
    fn broker_list_is_lost_after_repeated_statistics_without_brokers() {
        let (known_brokers, none) = (KnownBrokers::default(), with_sources(&["logical", "internal"]));
        assert!(!known_brokers.note(&none) && !known_brokers.note(&none));
        assert!(!known_brokers.note(&with_sources(&["configured"])), "the brokers are known again");
        assert!(!known_brokers.note(&none) && !known_brokers.note(&none) && !known_brokers.is_lost());
        assert!(known_brokers.note(&none) && known_brokers.is_lost());
        assert!(!known_brokers.note(&none), "reported once");
        assert!(!known_brokers.note(&with_sources(&["learned", "logical"])) && !known_brokers.is_lost());
    }

    #[tokio::test(start_paused = true)]
    async fn waiters_are_notified_when_the_broker_list_is_lost() {
        let (events, none) = (ClientEvents::default(), with_sources(&["internal"]));
        let waiting = tokio::spawn({
            let events = events.clone();
            async move { events.brokers_lost().await }
        });
        for _ in 0..KnownBrokers::MAX_EMPTY {
            tokio::task::yield_now().await;
            assert!(!waiting.is_finished());
            events.known_brokers.note(&none);
        }
        waiting.await.unwrap();
        // A later waiter returns too.
        events.brokers_lost().await;
    }
}

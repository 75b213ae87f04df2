//! Collects librdkafka's log lines, errors and statistics.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::KafkaError;
use rdkafka::producer::{DeliveryResult, ProducerContext};
use rdkafka::statistics::{Broker, Statistics};
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::Notify;
use tracing::{debug, trace, warn};

use crate::error::{self, Kind};

/// The client's own log. What matters of it is said by health, errors and warnings of ours, so it is quiet at info.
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

/// Hears what a client says of its connections, because a request only says that it got no answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientEvents {
    errors: Arc<Mutex<ConnectionErrors>>,
    known_brokers: Arc<KnownBrokers>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionErrors {
    /// Why access was refused, if it was.
    pub(crate) denied: Option<String>,
    /// The last trouble of a connection.
    pub(crate) last_error: Option<(Instant, String)>,
    /// Whether all brokers were reported down since [`ClientEvents::take_all_down`].
    all_down: bool,
}

/// Whether a client still knows whom to ask. A broker that starts or stops may name no broker at all; the library then
/// forgets those that it knew, those of its settings with them, and takes the latter back only if its threads end in the
/// right order (librdkafka's issue 5301). One that has none sends nothing any more, and says nothing of it.
#[derive(Debug, Default)]
pub(crate) struct KnownBrokers {
    /// How many statistics in a row named no broker.
    empty: AtomicU32,
    lost: Notify,
}

impl KnownBrokers {
    /// In this many statistics one after the other: where the library takes them back, it does so at once.
    const MAX_EMPTY: u32 = 3;

    /// Answers whether it is found to be gone by these.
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

    /// Waits until it is gone.
    async fn wait_lost(&self) {
        loop {
            // Made before looking, so that nothing is missed in between.
            let notified = self.lost.notified();
            if self.is_lost() {
                return;
            }
            notified.await;
        }
    }
}

impl ClientEvents {
    pub(crate) fn errors(&self) -> ConnectionErrors {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether all brokers were reported down since the last call. The client repeats the report while it holds.
    pub(crate) fn take_all_down(&self) -> bool {
        std::mem::take(&mut self.errors.lock().unwrap_or_else(PoisonError::into_inner).all_down)
    }

    /// The last trouble, unless it is older.
    pub(crate) fn error_since(&self, since: Instant) -> Option<String> {
        self.errors().last_error.filter(|(at, _)| *at >= since).map(|(_, reason)| reason)
    }

    /// Whether the client speaks to nobody any more.
    pub(crate) fn has_lost_brokers(&self) -> bool {
        self.known_brokers.is_lost()
    }

    /// Waits until the client speaks to nobody any more.
    pub(crate) async fn brokers_lost(&self) {
        self.known_brokers.wait_lost().await;
    }

    fn record_error(&self, error: &KafkaError, reason: &str) {
        let Some(code) = error::code(error) else { return };
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        if code == Code::AllBrokersDown {
            // It says how many they are, and nothing of why.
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
    fn log(&self, level: RDKafkaLogLevel, fac: &str, message: &str) {
        log(level, fac, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        debug!(%error, reason, "librdkafka");
        self.record_error(&error, reason);
    }

    fn stats(&self, statistics: Statistics) {
        if self.known_brokers.note(&statistics) {
            warn!("a client has forgotten all brokers, since they named none for a moment: it is replaced");
        }
    }
}

/// For clients that only ask.
impl ProducerContext for ClientEvents {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}

/// As a member of no group.
impl ConsumerContext for ClientEvents {}

#[cfg(test)]
mod tests {
    use super::*;

    fn knowing(sources: &[&str]) -> Statistics {
        let broker = |source: &&str| Broker { source: (*source).to_owned(), ..Broker::default() };
        let brokers = sources.iter().map(|source| ((*source).to_owned(), broker(source))).collect();
        Statistics { brokers, ..Statistics::default() }
    }

    #[test]
    fn a_client_without_brokers_for_some_time_has_forgotten_them() {
        let (known_brokers, none) = (KnownBrokers::default(), knowing(&["logical", "internal"]));
        assert!(!known_brokers.note(&none) && !known_brokers.note(&none));
        assert!(!known_brokers.note(&knowing(&["configured"])), "they are back");
        assert!(!known_brokers.note(&none) && !known_brokers.note(&none) && !known_brokers.is_lost());
        assert!(known_brokers.note(&none) && known_brokers.is_lost());
        assert!(!known_brokers.note(&none), "said once");
        assert!(!known_brokers.note(&knowing(&["learned", "logical"])) && !known_brokers.is_lost());
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_for_an_answer_hears_that_none_will_come() {
        let (events, none) = (ClientEvents::default(), knowing(&["internal"]));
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
        // Also who comes later.
        events.brokers_lost().await;
    }
}

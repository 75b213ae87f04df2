//! A connection to a broker, which opens sources and publishers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::BoxError;
use crate::finding::Finding;
use crate::handover::Handover;
use crate::history::{History, Partition};
use crate::message::Message;
use crate::progress::Progress;
use crate::publisher::{Destination, Outgoing, Publisher};
use crate::source::{LossRecorder, Source};
use crate::source_state::SourceState;
use crate::subscription::{Binding, ConfigError, Subscription};
use crate::target::BrokerIdentity;

/// A connection to a message broker. Each broker crate returns one from its `connect(config)` function.
///
/// # Contract
/// - No method settles or publishes a message.
/// - [`check`](Self::check) is read-only and may be called at any time.
/// - Opening a source never creates topology. Only [`declare`](Self::declare) or the operator does.
/// - A broker implements all of [`again`](Self::again), [`dead_letter`](Self::dead_letter) and [`dead_letters`](Self::dead_letters),
///   or none. Without them, its consumers must keep their [failures in the database](Subscription::failures_in_database).
///
/// To wrap another broker, implement [`BrokerWrapper`](crate::BrokerWrapper) instead.
#[async_trait]
pub trait Broker: Send + Sync {
    /// The broker's name, as used in logs and the `product` metric label.
    fn product(&self) -> &'static str;

    /// Tells this broker from others of its kind. By default it has no names, so only its kind is compared.
    fn identity(&self) -> BrokerIdentity {
        BrokerIdentity::new(self.product(), Vec::new())
    }

    /// Creates the source, bindings, retry tiers and dead-letter destination of a subscription. Existing ones are kept.
    /// With [failures in the database](Subscription::failures), it creates only the source and its bindings.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable, denies access, or has one of them with different settings.
    ///
    /// # Cancel safety
    /// If cancelled, the topology may be incomplete; another call completes it.
    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError>;

    /// Removes one binding of the subscription's source. It succeeds if the binding, its exchange or the source is already missing.
    /// The default refuses.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable or denies access.
    ///
    /// # Cancel safety
    /// If cancelled, the binding may remain; another call removes it.
    async fn unbind(&self, subscription: &Subscription, binding: &Binding) -> Result<(), BrokerError> {
        let _ = (subscription, binding);
        let reason = format!("{} cannot remove a binding; remove it with the broker's tools", self.product());
        Err(ConfigError::Invalid { what: "the list of bindings", reason }.into())
    }

    /// Whether the exchange that a binding [names](Binding::from) is known to be missing, and with it every binding to it. A broker
    /// whose [`check`](Self::check) always shows a missing binding can keep the default, `false`.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable.
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn lacks_exchange(&self, exchange: &str) -> Result<bool, BrokerError> {
        let _ = exchange;
        Ok(false)
    }

    /// Adds one binding of an existing source again, in case it was deleted with its exchange. A broker whose [`check`](Self::check)
    /// always shows a missing binding can keep the default, which does nothing.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable or denies access, or if the source or the exchange is missing.
    ///
    /// # Cancel safety
    /// If cancelled, the binding may still be missing; another call adds it.
    async fn restore_binding(
        &self,
        subscription: &Subscription,
        binding: &Binding,
    ) -> Result<(), BrokerError> {
        let _ = (subscription, binding);
        Ok(())
    }

    /// Deletes what the broker keeps for this subscription alone, with its messages: a queue and its bindings, or the consumer's
    /// position in a topic, and its retry tiers and dead letters. The topic or exchange stays, and so do the consumer's other
    /// subscriptions. It succeeds if they are already missing. The default refuses.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable or denies access.
    ///
    /// # Cancel safety
    /// If cancelled, some of them may remain; another call deletes those.
    async fn retire(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        let _ = subscription;
        let reason =
            format!("{} cannot delete a subscription; delete it with the broker's tools", self.product());
        Err(ConfigError::Invalid { what: "the retirement", reason }.into())
    }

    /// Deletes the messages with this key or aggregate id from all queues, or only counts them in a dry run, and returns their number.
    /// Returns `None`, as by default, if the broker cannot delete single messages.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable or denies access.
    ///
    /// # Cancel safety
    /// If cancelled, some of them may remain; another call deletes those.
    async fn erase(&self, key: &str, is_dry_run: bool) -> Result<Option<u64>, BrokerError> {
        let _ = (key, is_dry_run);
        Ok(None)
    }

    /// Whether any client has the subscription open and so shares its messages, even as a standby. A missing source has no reader.
    /// Returns `None`, as by default, if the broker cannot tell or does not tell this user.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable.
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn has_readers(&self, subscription: &Subscription) -> Result<Option<bool>, BrokerError> {
        let _ = subscription;
        Ok(None)
    }

    /// Reports settings that threaten the delivery guarantee, such as a missing source, binding or dead-letter
    /// destination, or a limit that drops messages.
    ///
    /// # Errors
    /// [`BrokerError`] if the check could not be run.
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError>;

    /// Like [`check`](Self::check), which it calls by default, but for an operator instead of a starting consumer. It skips
    /// any request that the broker could take for the consumer's first start, and lists the risks that no check can see.
    ///
    /// # Errors
    /// As [`check`](Self::check).
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn diagnose(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        self.check(subscription).await
    }

    /// Looks up the subscription's source, so that a consumer notices its deletion or replacement. Default: [`SourceState::Unknown`].
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable.
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        let _ = subscription;
        Ok(SourceState::Unknown)
    }

    /// Opens the subscription.
    ///
    /// # Errors
    /// [`BrokerError`] if it cannot be opened now. Once open, the source reconnects by itself.
    ///
    /// # Cancel safety
    /// If cancelled, no subscription stays open.
    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError>;

    /// Like [`source`](Self::source), which it calls by default, but passes the messages that it finds deleted unread to `recorder`.
    ///
    /// The consumer's position is the only evidence of a loss, so the source moves it past one only after the recorder has returned.
    /// If the source ends first, it cancels that call, and the next source finds the loss again.
    ///
    /// # Errors
    /// As [`source`](Self::source).
    ///
    /// # Cancel safety
    /// As [`source`](Self::source).
    async fn source_with_recorder(
        &self,
        subscription: &Subscription,
        recorder: Arc<dyn LossRecorder>,
    ) -> Result<Box<dyn Source>, BrokerError> {
        drop(recorder);
        self.source(subscription).await
    }

    /// Opens a publisher.
    ///
    /// # Errors
    /// [`BrokerError`] if it cannot be opened now. Once open, the publisher reconnects by itself.
    ///
    /// # Cancel safety
    /// If cancelled, nothing stays open.
    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError>;

    /// Addresses a message so that only this subscription's consumer receives it again.
    ///
    /// `after` is either a delay of the subscription's retry policy, which selects a retry tier, or zero for a replay.
    /// Returns `None` if the broker has no tiers because it delays released messages itself
    /// ([`Delay::Native`](crate::Delay::Native)), but never for a zero delay. The default always returns `None`.
    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        let _ = (subscription, message, after);
        None
    }

    /// Returns the dead-letter destination of this subscription's consumer. It is used only if the broker
    /// implements [`again`](Self::again). The default is empty.
    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        let _ = subscription;
        Destination::default()
    }

    /// Opens this consumer's dead letters as a source. A dead letter is removed only by acknowledging it; to inspect
    /// one, receive and release it.
    ///
    /// Readers take turns, because two that shared the dead letters of a key would replay them out of order. While one is open,
    /// another waits, either in this call or in [`Source::recv`].
    ///
    /// # Errors
    /// As [`source`](Self::source). The default returns [`BrokerError::Topology`].
    ///
    /// # Cancel safety
    /// As [`source`](Self::source).
    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let place = format!("the dead letters of {}", subscription.consumer);
        let reason = format!(
            "{} keeps none; read them from the database with StoredFailures, or with --database",
            self.product()
        );
        Err(BrokerError::Topology { place, reason, source: None })
    }

    /// Counts the messages in the source that the subscription's consumer has yet to handle. Retries that wait for their
    /// delay are left out, and deliveries in flight may be. Returns `None`, as by default, if the broker cannot tell.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable or the source is missing.
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        let _ = subscription;
        Ok(None)
    }

    /// Whether the [`lag`](Self::lag) and the [losses](Self::source_with_recorder) count only messages that a consumer could receive,
    /// as by default. If they can include aborted, delayed or filtered ones, they cause no critical finding by themselves.
    fn has_exact_counts(&self) -> bool {
        true
    }

    /// Whether only one instance reads each partition even if a subscription [requires no order](Subscription::requires_order).
    /// The order then leaves as many instances active. Default: `false`.
    fn is_always_ordered(&self) -> bool {
        false
    }

    /// Reports how far all instances together have consumed the source and its retry tiers. By default, it is the
    /// [`lag`](Self::lag) as a depth.
    ///
    /// # Errors
    /// As [`lag`](Self::lag).
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        let unknown = || {
            Progress::Unknown(
                "the broker does not report the source's depth; check the user's permissions".to_owned(),
            )
        };
        Ok(self.lag(subscription).await?.map_or_else(unknown, Progress::Depth))
    }

    /// Returns how long the source and its retry tiers can keep an acknowledged message, which a lost or reset position would deliver
    /// again. Inbox records must last as long. Returns `None`, as by default, if that is unlimited or unknown.
    ///
    /// No message that the broker has at the time of the call may be older. A broker that can keep messages beyond its settings must
    /// therefore include the age of its oldest one. A consumer asks again before it prunes further.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable.
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn replay_window(&self, subscription: &Subscription) -> Result<Option<Duration>, BrokerError> {
        let _ = subscription;
        Ok(None)
    }

    /// Reports which earlier messages the source keeps, and the subscription's position in them. Default: [`History::Unknown`].
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable or the source is missing.
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    async fn history(&self, subscription: &Subscription) -> Result<History, BrokerError> {
        let _ = subscription;
        Ok(History::Unknown(format!("{} does not report it; implement Broker::history", self.product())))
    }

    /// Moves the subscription to [`next`](Partition::next) in each of these partitions of its [history](Self::history). No source of
    /// the subscription should be open. The default refuses.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable or refuses. Some of the partitions may have moved.
    ///
    /// # Cancel safety
    /// If cancelled, some of the partitions may have moved; another call completes it.
    async fn seek(&self, subscription: &Subscription, partitions: &[Partition]) -> Result<(), BrokerError> {
        let _ = (subscription, partitions);
        let reason = format!("{} cannot move a consumer's position", self.product());
        Err(ConfigError::Invalid { what: "the start position", reason }.into())
    }

    /// Returns what closes this broker before a move to another. Default: `None`.
    fn handover(&self) -> Option<&dyn Handover> {
        None
    }
}

/// Checks that a broker can keep the retries and dead letters that a subscription leaves to it. A consumer calls this at startup.
///
/// # Errors
/// [`ConfigError::Invalid`] if the subscription has failures at the broker, and that does not implement [`Broker::again`].
pub fn check_failure_storage(broker: &dyn Broker, subscription: &Subscription) -> Result<(), ConfigError> {
    if !subscription.has_failures_at_broker() {
        return Ok(());
    }
    // The contract requires a broker that keeps failures to address every replay.
    let can_replay = broker.again(subscription, Message::default(), Duration::ZERO).is_some();
    if can_replay {
        return Ok(());
    }
    Err(cannot_keep_failures(subscription, broker.product()))
}

/// Returns the error of [`check_failure_storage`].
#[must_use]
pub fn cannot_keep_failures(subscription: &Subscription, product: &str) -> ConfigError {
    let reason = format!(
        "{} keeps its failures at the broker, but {product} cannot store retries or dead letters; remove that setting",
        subscription.name(),
    );
    ConfigError::Invalid { what: "the failure storage", reason }
}

/// An error from a [`Broker`] operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BrokerError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The broker is unavailable.
    #[error("{product} at {address} cannot be reached: {reason}")]
    Unreachable {
        /// The broker's name.
        product: &'static str,
        /// Host and port, without credentials.
        address: String,
        /// The cause.
        reason: String,
        /// The client's error.
        #[source]
        source: Option<BoxError>,
    },
    /// Authentication or authorisation failed.
    #[error("{product} at {address} refused access: {reason}")]
    Denied {
        /// The broker's name.
        product: &'static str,
        /// Host and port, without credentials.
        address: String,
        /// What was denied, without credentials.
        reason: String,
    },
    /// A queue, exchange or topic is missing or has different settings.
    #[error("{place}: {reason}")]
    Topology {
        /// The queue, exchange or topic.
        place: String,
        /// What is wrong with it.
        reason: String,
        /// The client's error.
        #[source]
        source: Option<BoxError>,
    },
    /// Any other client error.
    #[error("{product} failed to {action}")]
    Backend {
        /// The broker's name.
        product: &'static str,
        /// The operation that failed.
        action: &'static str,
        /// The client's error.
        #[source]
        source: BoxError,
    },
}

impl BrokerError {
    /// Returns `true` if the call may succeed later without a configuration change.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Backend { .. })
    }
}

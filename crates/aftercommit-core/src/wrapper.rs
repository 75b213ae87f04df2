//! Wrapping a broker without repeating its methods.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::broker::{Broker, BrokerError};
use crate::finding::Finding;
use crate::handover::Handover;
use crate::history::{History, Partition};
use crate::message::Message;
use crate::progress::Progress;
use crate::publisher::{Destination, Outgoing, Publisher};
use crate::source::{LossRecorder, Source};
use crate::source_state::SourceState;
use crate::subscription::{Binding, Subscription};
use crate::target::BrokerIdentity;

/// A broker that wraps the sources and publishers of another, for example to measure them or to inject faults.
///
/// Most methods of [`Broker`] have a default, so a wrapper that implemented it directly would lose each ability that it did
/// not forward. Every `BrokerWrapper` is a `Broker` that forwards all of them, including those that a later release adds.
///
/// No default is right for a wrapper of a [`Source`], [`Publisher`] or [`Acker`](crate::Acker): a forwarded
/// [`publish_in_order`](Publisher::publish_in_order) would bypass the wrapper's own `publish`. Such a wrapper implements every
/// method, and denies `clippy::missing_trait_methods` to have that checked.
///
/// ```
/// use std::sync::Arc;
///
/// use aftercommit_core::{Broker, BrokerWrapper, Outgoing, PublishError, Publisher, Receipt};
///
/// struct Logged(Arc<dyn Broker>);
///
/// impl BrokerWrapper for Logged {
///     fn inner(&self) -> &dyn Broker {
///         &*self.0
///     }
///
///     fn wrap_publisher(&self, publisher: Box<dyn Publisher>) -> Box<dyn Publisher> {
///         Box::new(LoggedPublisher(publisher))
///     }
/// }
///
/// struct LoggedPublisher(Box<dyn Publisher>);
///
/// #[async_trait::async_trait]
/// #[deny(clippy::missing_trait_methods)]
/// impl Publisher for LoggedPublisher {
///     async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
///         println!("publishing to {}", message.destination);
///         self.0.publish(message).await
///     }
///
///     async fn publish_in_order(&self, messages: &[Outgoing]) -> Option<Vec<Result<Receipt, PublishError>>> {
///         println!("publishing {} messages in order", messages.len());
///         self.0.publish_in_order(messages).await
///     }
///
///     async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
///         self.0.check_size(message).await
///     }
///
///     fn max_message_size(&self) -> Option<usize> {
///         self.0.max_message_size()
///     }
///
///     fn queue_tables(&self) -> Option<aftercommit_core::driver::QueueTables> {
///         None
///     }
/// }
///
/// fn logged(broker: Arc<dyn Broker>) -> Arc<dyn Broker> {
///     Arc::new(Logged(broker))
/// }
/// ```
pub trait BrokerWrapper: Send + Sync {
    /// Returns the broker that receives every call.
    fn inner(&self) -> &dyn Broker;

    /// Wraps a subscription's source, whichever method opened it. By default it is unchanged.
    fn wrap_source(&self, source: Box<dyn Source>) -> Box<dyn Source> {
        source
    }

    /// Wraps a source of [dead letters](Broker::dead_letters). By default it is unchanged.
    fn wrap_dead_letters(&self, source: Box<dyn Source>) -> Box<dyn Source> {
        source
    }

    /// Wraps a publisher. By default it is unchanged.
    fn wrap_publisher(&self, publisher: Box<dyn Publisher>) -> Box<dyn Publisher> {
        publisher
    }
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
#[diagnostic::do_not_recommend]
impl<W: BrokerWrapper> Broker for W {
    fn product(&self) -> &'static str {
        self.inner().product()
    }

    fn identity(&self) -> BrokerIdentity {
        self.inner().identity()
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.inner().declare(subscription).await
    }

    async fn unbind(&self, subscription: &Subscription, binding: &Binding) -> Result<(), BrokerError> {
        self.inner().unbind(subscription, binding).await
    }

    async fn lacks_exchange(&self, exchange: &str) -> Result<bool, BrokerError> {
        self.inner().lacks_exchange(exchange).await
    }

    async fn restore_binding(
        &self,
        subscription: &Subscription,
        binding: &Binding,
    ) -> Result<(), BrokerError> {
        self.inner().restore_binding(subscription, binding).await
    }

    async fn retire(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.inner().retire(subscription).await
    }

    async fn erase(&self, key: &str, is_dry_run: bool) -> Result<Option<u64>, BrokerError> {
        self.inner().erase(key, is_dry_run).await
    }

    async fn has_readers(&self, subscription: &Subscription) -> Result<Option<bool>, BrokerError> {
        self.inner().has_readers(subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        self.inner().check(subscription).await
    }

    async fn diagnose(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        self.inner().diagnose(subscription).await
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        self.inner().source_state(subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let source = self.inner().source(subscription).await?;
        Ok(self.wrap_source(source))
    }

    async fn source_with_recorder(
        &self,
        subscription: &Subscription,
        recorder: Arc<dyn LossRecorder>,
    ) -> Result<Box<dyn Source>, BrokerError> {
        let source = self.inner().source_with_recorder(subscription, recorder).await?;
        Ok(self.wrap_source(source))
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        let publisher = self.inner().publisher().await?;
        Ok(self.wrap_publisher(publisher))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        self.inner().again(subscription, message, after)
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.inner().dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        let source = self.inner().dead_letters(subscription).await?;
        Ok(self.wrap_dead_letters(source))
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        self.inner().lag(subscription).await
    }

    fn has_exact_counts(&self) -> bool {
        self.inner().has_exact_counts()
    }

    fn is_always_ordered(&self) -> bool {
        self.inner().is_always_ordered()
    }

    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        self.inner().progress(subscription).await
    }

    async fn replay_window(&self, subscription: &Subscription) -> Result<Option<Duration>, BrokerError> {
        self.inner().replay_window(subscription).await
    }

    async fn history(&self, subscription: &Subscription) -> Result<History, BrokerError> {
        self.inner().history(subscription).await
    }

    async fn seek(&self, subscription: &Subscription, partitions: &[Partition]) -> Result<(), BrokerError> {
        self.inner().seek(subscription, partitions).await
    }

    fn handover(&self) -> Option<&dyn Handover> {
        self.inner().handover()
    }
}

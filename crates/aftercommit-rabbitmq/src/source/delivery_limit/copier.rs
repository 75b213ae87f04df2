//! Replaces a delivery with a copy at the end of its queue.

use std::sync::Arc;

use aftercommit_core::{BrokerError, Destination, Message, Outgoing, PublishError, Publisher};
use tokio::sync::OnceCell;

use crate::error::PRODUCT;
use crate::message::replacement::{self, USER_ID};
use crate::publisher::RabbitPublisher;
use crate::source::generation::Generation;
use crate::source::spec::SubscriptionSpec;

/// How many copies are published at a time. Their acknowledgements stay below the number that the broker buffers and would
/// drop at a close (see `flush`).
pub(super) const GROUP: usize = 16;

pub(in crate::source) struct Copier {
    pub(super) spec: SubscriptionSpec,
    pub(super) publisher: RabbitPublisher,
    accepts_user: OnceCell<bool>,
}

impl Copier {
    pub(super) async fn open(spec: &SubscriptionSpec) -> Result<Self, BrokerError> {
        let publisher = RabbitPublisher::open(Arc::clone(&spec.config)).await?;
        Ok(Self { spec: spec.clone(), publisher, accepts_user: OnceCell::new() })
    }

    /// Creates the copy of a source queue's message.
    pub(super) async fn copy_of(&self, original: &Message) -> Message {
        let user = self.spec.config.user.as_str();
        // With a certificate or a token, the broker may know us by another name. A refusal fails every publish in flight, so
        // the name is tried on a message that reaches no queue.
        let try_user = || async {
            let test =
                Outgoing::new(Destination::new(""), replacement::create(&Message::default(), Some(user)));
            matches!(self.publisher.publish(test).await, Err(PublishError::Unroutable { .. }))
        };
        let has_user =
            original.commands.get(USER_ID).is_some() && *self.accepts_user.get_or_init(try_user).await;
        replacement::create(original, has_user.then_some(user))
    }

    pub(super) async fn check_permission(&self) -> Result<(), BrokerError> {
        // No queue has the empty name, so a permitted publish is returned.
        let probe = Outgoing::new(Destination::new(""), Message::default());
        match self.publisher.publish(probe).await {
            Err(PublishError::Refused { reason, .. }) => Err(BrokerError::Denied {
                product: PRODUCT,
                address: self.spec.config.address(),
                reason: format!(
                    "reading queue {} would destroy dead letters if it has a delivery-limit, and this user cannot republish \
                     them ({reason}). Grant write on amq.default with rabbitmqctl set_permissions, or add the management \
                     URL, or, if there is no limit, add assume_no_delivery_limit=true to the broker URL",
                    self.spec.queue
                ),
            }),
            _ => Ok(()),
        }
    }

    /// Acknowledges the original once its copy is confirmed.
    pub(super) async fn replace(
        &self,
        generation: &Arc<Generation>,
        tag: u64,
        copy: Message,
    ) -> Result<(), PublishError> {
        let queue = Destination::new("").with_routing_key(self.spec.queue.as_str());
        self.publisher.publish(Outgoing::new(queue, copy)).await?;
        // If the channel has closed, the original is redelivered beside its copy, and the inbox skips one of them.
        let _ = generation.ack(tag).await;
        Ok(())
    }
}

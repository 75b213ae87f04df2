//! Replaces a delivery with a copy at the end of its queue.

use std::sync::Arc;

use aftercommit_core::{BrokerError, Destination, Message, Outgoing, PublishError, Publisher};

use crate::error::PRODUCT;
use crate::publisher::RabbitPublisher;
use crate::source::buffer::Generation;
use crate::source::session::SubscriptionSpec;
use crate::topology::has_no_delivery_limit;

/// How many copies are published at a time. Their acknowledgements stay below the number that the broker buffers and would
/// drop at a close (see `flush`).
pub(super) const GROUP: usize = 16;

pub(in crate::source) struct Copier {
    pub(super) spec: SubscriptionSpec,
    publisher: RabbitPublisher,
}

impl Copier {
    /// `None` if the queue is known to have no delivery limit.
    pub(super) async fn open(
        spec: &SubscriptionSpec,
        server_major: Option<u32>,
    ) -> Result<Option<Self>, BrokerError> {
        if has_no_delivery_limit(&spec.config, spec.queue.as_str(), server_major).await {
            return Ok(None);
        }
        let publisher = RabbitPublisher::open(Arc::clone(&spec.config)).await?;
        Ok(Some(Self { spec: spec.clone(), publisher }))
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
        generation: &Generation,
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

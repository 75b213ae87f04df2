//! Keeps a quorum queue's delivery limit from dropping messages.
//!
//! The broker counts a delivery for every unacknowledged message when a channel closes, and drops those above the limit.
//! RabbitMQ 4 has a limit of 20 by default, and a policy can set any other without AMQP showing it. A copy starts at zero, so a
//! message at risk is published to its own queue again, and acknowledged once that copy is confirmed.

mod rotation;

use std::sync::Arc;

use aftercommit_core::{BrokerError, Destination, HeaderValue, Message, Outgoing, PublishError, Publisher};
use tracing::{error, warn};

use super::session::Subscribed;
use super::shelf::{Item, Line};
use crate::error::PRODUCT;
use crate::message::{keep_origin, own};
use crate::publisher::RabbitPublisher;
use crate::topology::has_no_delivery_limit;

/// The delivery count at which a message is republished: low enough for the limits that policies commonly set.
const EARLY: i64 = 3;
/// The same where keys must keep their order, which republishing breaks: shortly before RabbitMQ 4's default limit.
const LATE: i64 = 15;

/// When messages are republished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guard {
    /// When they arrive with at least this delivery count.
    OnReceipt(i64),
    /// When the source is closed: dead letters are read again and again.
    OnClose,
}

impl Guard {
    pub(super) const fn source(is_ordered: bool) -> Self {
        Self::OnReceipt(if is_ordered { LATE } else { EARLY })
    }
}

/// The state of one session's guard.
pub(super) enum Republisher {
    /// No message has been at risk, so the limit has not been looked up.
    Unused {
        wanted: Subscribed,
        server_major: Option<u32>,
    },
    Active(Copier),
    /// The queue has no limit, or republishing has failed.
    Off,
}

impl Republisher {
    /// # Errors
    /// For dead letters, [`BrokerError::Denied`] if there may be a limit and the user cannot republish.
    pub(super) async fn open(wanted: &Subscribed, server_major: Option<u32>) -> Result<Self, BrokerError> {
        if wanted.guard != Guard::OnClose {
            return Ok(Self::Unused { wanted: wanted.clone(), server_major });
        }
        let Some(copier) = Copier::open(wanted, server_major).await? else { return Ok(Self::Off) };
        copier.check_permission().await?;
        Ok(Self::Active(copier))
    }

    /// Republishes a redelivered message that is at risk. `true`: the copy replaces it.
    pub(super) async fn replaces(&mut self, item: &Item) -> bool {
        let (Self::Unused { wanted, .. } | Self::Active(Copier { wanted, .. })) = self else { return false };
        let count = delivery_count(item.message());
        if !matches!(wanted.guard, Guard::OnReceipt(threshold) if count >= threshold) {
            return false;
        }
        let queue = wanted.queue.clone();
        self.replace(item).await.unwrap_or_else(|reason| {
            error!(
                %queue, delivery_count = count, reason,
                "failed to republish a message; the queue's delivery limit, if it has one, will drop it after more restarts"
            );
            // Each further attempt could hold up the queue for the publish timeout.
            *self = Self::Off;
            false
        })
    }

    async fn replace(&mut self, item: &Item) -> Result<bool, String> {
        if let Self::Unused { wanted, server_major } = self {
            let copier = Copier::open(wanted, *server_major).await.map_err(|error| error.to_string())?;
            if copier.is_some() {
                warn!(
                    queue = %wanted.queue,
                    "messages were redelivered repeatedly and the queue may have a delivery limit: moving them to its end, \
                     which changes their order. To avoid this, remove the limit and configure the management URL"
                );
            }
            *self = copier.map_or(Self::Off, Self::Active);
        }
        let Self::Active(copier) = self else { return Ok(false) };
        let mut message = item.message().clone();
        keep_origin(&mut message);
        // The consumer counts crashes only for messages that it knows to be redelivered.
        message.headers.set(own::REDELIVERED, HeaderValue::Bool(true));
        match copier.replace(item.line(), item.tag(), message).await {
            // That concerns this message alone.
            Err(PublishError::TooLarge { reason, .. }) => {
                error!(queue = %copier.wanted.queue, reason, "a message is too large to republish; a delivery limit may drop it");
                Ok(false)
            }
            replaced => replaced.map(|()| true).map_err(|error| error.to_string()),
        }
    }

    /// The copier, if this session reads dead letters that may be subject to a limit.
    pub(super) fn for_dead_letters(&mut self) -> Option<Copier> {
        match std::mem::replace(self, Self::Off) {
            Self::Active(copier) if copier.wanted.guard == Guard::OnClose => Some(copier),
            _ => None,
        }
    }
}

/// Publishes copies to the end of the queue that they came from.
pub(super) struct Copier {
    wanted: Subscribed,
    publisher: RabbitPublisher,
}

impl Copier {
    /// `None` if the queue is known to have no limit.
    async fn open(wanted: &Subscribed, server_major: Option<u32>) -> Result<Option<Self>, BrokerError> {
        if has_no_delivery_limit(&wanted.config, wanted.queue.as_str(), server_major).await {
            return Ok(None);
        }
        let publisher = RabbitPublisher::open(Arc::clone(&wanted.config)).await?;
        Ok(Some(Self { wanted: wanted.clone(), publisher }))
    }

    async fn check_permission(&self) -> Result<(), BrokerError> {
        // No queue has the empty name, so a permitted publish is returned.
        let probe = Outgoing::new(Destination::new(""), Message::default());
        match self.publisher.publish(probe).await {
            Err(PublishError::Refused { reason, .. }) => Err(BrokerError::Denied {
                product: PRODUCT,
                address: self.wanted.config.address(),
                reason: format!(
                    "reading queue {} would destroy dead letters if it has a delivery-limit, and this user cannot republish \
                     them ({reason}). Grant write on amq.default with rabbitmqctl set_permissions, or add the management \
                     URL, or, if there is no limit, add assume_no_delivery_limit=true to the broker URL",
                    self.wanted.queue
                ),
            }),
            _ => Ok(()),
        }
    }

    async fn replace(&self, line: &Line, tag: u64, copy: Message) -> Result<(), PublishError> {
        let queue = Destination::new("").with_routing_key(self.wanted.queue.as_str());
        self.publisher.publish(Outgoing::new(queue, copy)).await?;
        // If the channel has closed, the original is redelivered beside its copy, and the inbox skips one of them.
        let _ = line.ack(tag).await;
        Ok(())
    }
}

/// Which of the two headers the limit applies to depends on the broker's version.
fn delivery_count(message: &Message) -> i64 {
    let counts = ["x-delivery-count", "x-acquired-count"].map(|name| message.commands.get(name)?.as_i64());
    counts.into_iter().flatten().max().unwrap_or(0)
}

//! What a session subscribes to.

use std::sync::Arc;

use aftercommit_core::{BrokerError, Subscription};
use lapin::types::ShortString;

use crate::config::{Config, PREFETCH};
use crate::topology::{QueueSettings, dead_letter_queue, name};

#[derive(Clone)]
pub(super) struct SubscriptionSpec {
    pub(super) config: Arc<Config>,
    pub(super) queue: ShortString,
    pub(super) prefetch: u16,
    pub(super) is_dead_letters: bool,
    /// Whether a probe must leave the order of the messages intact.
    pub(super) is_ordered: bool,
    /// Whether only one instance at a time may receive messages.
    pub(super) needs_single_reader: bool,
    pub(super) settings: QueueSettings,
}

impl SubscriptionSpec {
    pub(super) fn source(settings: QueueSettings, subscription: &Subscription) -> Result<Self, BrokerError> {
        Ok(Self {
            config: Arc::clone(&settings.config),
            settings,
            queue: name(&subscription.source, "the queue's name")?,
            prefetch: subscription.prefetch.unwrap_or(PREFETCH),
            is_dead_letters: false,
            is_ordered: subscription.retry.blocks_keys(),
            needs_single_reader: subscription.requires_order,
        })
    }

    pub(super) fn dead_letters(
        settings: QueueSettings,
        subscription: &Subscription,
    ) -> Result<Self, BrokerError> {
        let queue = name(&dead_letter_queue(subscription), "the queue's name")?;
        Ok(Self {
            queue,
            is_dead_letters: true,
            is_ordered: true,
            needs_single_reader: false,
            ..Self::source(settings, subscription)?
        })
    }
}

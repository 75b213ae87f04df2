use std::sync::Arc;

use crate::config::{Config, SubscriptionType};
use crate::topic::Topic;

/// What a session subscribes to.
#[derive(Clone, Debug)]
pub(crate) struct SubscriptionSpec {
    pub(super) config: Arc<Config>,
    /// The topic name that the subscription uses.
    pub(super) source: Arc<str>,
    /// The partition, or the whole topic if it is not partitioned.
    pub(super) topic: Topic,
    pub(super) subscription: String,
    pub(super) kind: SubscriptionType,
    /// Whether the source opens and is ready without this subscription.
    pub(super) is_optional: bool,
    /// The consumer name that the broker lists.
    pub(super) consumer: String,
    /// How many messages the broker may send ahead.
    pub(super) permits: u32,
    /// How many partitions share the prefetch and the memory budget.
    pub(super) partitions: u32,
}

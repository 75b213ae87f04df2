//! How a queue keeps one reader active for an ordered subscription.
//!
//! A queue without a single active consumer cannot be given one. A classic queue has exclusive consumers instead: it requeues a closed
//! channel's messages at their places, in the same step in which it ends that channel's exclusive use.
//!
//! A quorum queue ignores the exclusive flag, and a lock outside the queue cannot replace it. The queue does not count a consumer whose
//! node is unreachable, but can keep that consumer's messages, so the next holder of the lock would overtake them.

use aftercommit_core::{BrokerError, Finding, Subscription};
use serde_json::Value;

use super::declaration::SINGLE_ACTIVE;
use super::findings::Queue;
use crate::config::Config;
use crate::error::PRODUCT;

const OPT_OUT: &str = "let the instances compete without an order, with Subscription::unordered(), or with `unordered = true` in a \
    config file";

const RECREATE: &str =
    "pause the producers, drain and delete the queue, and declare the ordered subscription again";

const SHOW_ARGUMENTS: &str = "allow configure on the queue, set `management` in the URL, state that the queue has the argument with \
    single_active_consumer=true in the URL";

/// What a queue offers an ordered subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OrderMode {
    /// The broker delivers to one of its consumers at a time.
    SingleActive,
    /// It is a classic queue, so one consumer can exclude the others.
    Exclusive,
    /// Its consumers always compete.
    Unsupported,
    /// Its arguments could not be read.
    Unknown,
}

impl OrderMode {
    /// `json` is a queue in the management API's format, or null.
    pub(super) fn of(json: &Value) -> Self {
        if json.is_null() || json["partial"] == true {
            Self::Unknown
        } else if json["arguments"][SINGLE_ACTIVE] == true {
            Self::SingleActive
        } else if json["type"] == "classic" {
            Self::Exclusive
        } else {
            Self::Unsupported
        }
    }

    /// The URL's `single_active_consumer=true` takes the place of arguments that cannot be read.
    pub(super) fn or_stated(self, config: &Config) -> Self {
        let is_stated = self == Self::Unknown && config.single_active_consumer == Some(true);
        if is_stated { Self::SingleActive } else { self }
    }

    /// Returns why an ordered subscription cannot read the queue, if it cannot.
    pub(crate) fn error(self, queue: &str) -> Option<BrokerError> {
        let Lack { what, fix } = self.lack()?;
        let reason = format!("{what}; {fix}");
        Some(if self == Self::Unknown {
            // Retryable, because the management API may only be unavailable.
            let source = format!("queue {queue}: {reason}").into();
            BrokerError::Backend { product: PRODUCT, action: "subscribe in order", source }
        } else {
            BrokerError::Topology { place: format!("queue {queue}"), reason, source: None }
        })
    }

    fn lack(self) -> Option<Lack> {
        match self {
            Self::SingleActive | Self::Exclusive => None,
            Self::Unsupported => Some(Lack::new("the queue was created without it", RECREATE)),
            Self::Unknown => Some(Lack::new("the queue's arguments cannot be read", SHOW_ARGUMENTS)),
        }
    }
}

/// Why a queue cannot keep the order, and both ways to proceed.
struct Lack {
    what: String,
    fix: String,
}

impl Lack {
    fn new(reason: &str, fix: &str) -> Self {
        Self {
            what: format!("an ordered subscription needs {SINGLE_ACTIVE}, but {reason}"),
            fix: format!("{fix}, or {OPT_OUT}"),
        }
    }
}

/// Reports where a source differs from the order that its subscription has chosen.
///
/// `may_become_readable` means that unknown arguments are due to an outage, which must not make a running consumer unready.
pub(super) fn findings(
    subscription: &Subscription,
    json: &Value,
    config: &Config,
    may_become_readable: bool,
) -> Vec<Finding> {
    let queue = Queue::new(&subscription.source, json);
    let mode = OrderMode::of(json).or_stated(config);
    if !subscription.requires_order {
        return single_reader(&queue, mode, config).into_iter().collect();
    }
    if config.single_active_consumer == Some(false) {
        let Lack { what, fix } = Lack::new("the URL has single_active_consumer=false", "remove that key");
        return vec![Finding::refuse(queue.place(), what, fix)];
    }
    let lack = mode.lack().map(|Lack { what, fix }| {
        if mode == OrderMode::Unknown && may_become_readable {
            Finding::unchecked(queue.place(), what, fix)
        } else {
            Finding::refuse(queue.place(), what, fix)
        }
    });
    lack.into_iter().chain(delayed_retry(&queue)).collect()
}

/// An unordered subscription expects all of its instances to be active, unless the URL asks for one.
fn single_reader(queue: &Queue<'_>, mode: OrderMode, config: &Config) -> Option<Finding> {
    let is_unexpected = mode == OrderMode::SingleActive && config.single_active_consumer != Some(true);
    is_unexpected.then(|| {
        Finding::warn(
            queue.place(),
            format!("it has {SINGLE_ACTIVE}, so only one instance of this unordered subscription receives messages"),
            "pause the producers, drain and delete the queue, and declare the unordered subscription again; or state that this \
             is intended with single_active_consumer=true in the URL",
        )
    })
}

fn delayed_retry(queue: &Queue<'_>) -> Option<Finding> {
    let fix = queue.delayed_retry_fix()?;
    let what = "its delayed-retry-type holds back the unacknowledged messages of an instance that stops, so later ones overtake them";
    Some(Finding::refuse(queue.place(), what, format!("{fix}, or {OPT_OUT}")))
}

#[cfg(test)]
mod tests;

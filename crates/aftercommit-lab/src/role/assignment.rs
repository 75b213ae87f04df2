use serde::{Deserialize, Serialize};

use crate::context::RunContext;
use crate::order::Order;
use crate::plan::Crash;

/// The instructions for one process. Sent over stdin, because other processes can read command lines and environments.
#[derive(Serialize, Deserialize)]
pub(crate) struct Assignment {
    #[serde(rename = "site")]
    pub(crate) ctx: RunContext,
    #[serde(rename = "part")]
    pub(crate) role: Role,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    /// Publishes `sends`, with at most `at_once` in flight.
    Producer { sends: Vec<Order>, at_once: usize },
    /// Consumes until it is stopped or crashes.
    Consumer(Consume),
    /// Leases one message, and holds it until it is stopped.
    Holder { is_fenced: bool },
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Consume {
    pub(crate) method: Method,
    pub(crate) prefetch: u16,
    pub(crate) crash: Option<Crash>,
    /// Orders at which a naive consumer does not crash. They are sent twice, so the other copy would hide the loss.
    pub(crate) spared: Vec<Order>,
}

/// The consumer's implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Method {
    /// aftercommit's consumer.
    Inbox,
    /// Naive: acknowledges before committing.
    ConfirmFirst,
    /// Naive: commits the effect and the inbox record separately.
    TwoTransactions,
    /// Naive: keeps no inbox.
    NoInbox,
}

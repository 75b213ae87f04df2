use serde::{Deserialize, Serialize};

use crate::context::RunContext;
use crate::order::Order;
use crate::plan::Crash;

/// The instructions for one process. Sent over stdin, because other processes can read command lines and environments.
#[derive(Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) ctx: RunContext,
    pub(crate) role: Role,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    /// Publishes `sends`, with at most `at_once` in flight.
    Producer { sends: Vec<Order>, at_once: usize },
    /// Stores orders in the database, and sends their events.
    Placer(Placing),
    /// Publishes the outbox's events, until none is left or it crashes after its first confirmation.
    Relay { crashes: bool },
    /// Consumes until it is stopped or crashes.
    Consumer(Consume),
    /// Leases one message, and holds it until it is stopped.
    Holder { is_fenced: bool },
}

impl Role {
    /// The name of its process in errors.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Producer { .. } | Self::Placer(_) => "producer",
            Self::Relay { .. } => "relay",
            Self::Consumer(_) | Self::Holder { .. } => "consumer",
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Placing {
    pub(crate) orders: Vec<Order>,
    /// If not, it publishes each event itself after the commit.
    pub(crate) uses_outbox: bool,
    /// The order after whose commit it crashes.
    pub(crate) crash_after: Option<Order>,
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

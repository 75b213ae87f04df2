//! The broker's event log, from which a test can check the order of publish, confirm and settle.

use bytes::Bytes;

use aftercommit_core::{Destination, Redelivery};

/// Identifies a message within the broker, ascending in publish order. Copies in different queues share a position.
pub type Position = u64;

/// An entry in the broker's event log.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// A message was stored.
    Published {
        /// Where it was sent.
        destination: Destination,
        /// The message's native id.
        id: Option<Bytes>,
        /// The message's position.
        position: Position,
        /// The queues that store it.
        queues: Vec<String>,
    },
    /// A publish was confirmed.
    Confirmed {
        /// The message's position.
        position: Position,
    },
    /// A message was delivered.
    Delivered {
        /// The queue.
        queue: String,
        /// The message's native id.
        id: Option<Bytes>,
        /// The message's position.
        position: Position,
        /// Whether this is a redelivery.
        again: bool,
    },
    /// A message was acknowledged and removed.
    Settled {
        /// The queue.
        queue: String,
        /// The message's native id.
        id: Option<Bytes>,
        /// The message's position.
        position: Position,
    },
    /// A message was released for redelivery.
    GivenBack {
        /// The queue.
        queue: String,
        /// The message's native id.
        id: Option<Bytes>,
        /// The message's position.
        position: Position,
        /// When it is to be redelivered.
        when: Redelivery,
    },
    /// A stale acker was used.
    Lost {
        /// The queue it came from.
        queue: String,
    },
    /// Connections were cut.
    Cut,
    /// A subscription was closed.
    Closed {
        /// The queue.
        queue: String,
    },
}

//! What a relay asks a claim for, what it gets, and how it puts an event back.

use std::time::Duration;

use aftercommit_core::driver::envelope::header;
use aftercommit_core::{Destination, Message, Outgoing};

use crate::order::Orders;

/// Selects which due events a claim takes. Events directly behind a selected one in its aggregate come with it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClaimRequest<'a> {
    /// The maximum number of events.
    pub limit: usize,
    /// The claim stops once the [sizes](Claimed::size) of its events total this many bytes. The first is returned whatever its size.
    pub bytes: usize,
    /// An event with a larger payload is [oversized](Claimed::is_oversized).
    pub max_payload: usize,
    /// The publish order per destination.
    pub orders: &'a Orders,
    /// The destinations. Events directly behind a selected one come with it whatever their routing key.
    pub destinations: Destinations<'a>,
    /// `Some(true)` selects events that were refused before, `Some(false)` those that never were, and `None` both.
    pub refused: Option<bool>,
    /// Selects only events that became due within this time, to avoid rescanning a large blocked backlog. `None`: all.
    pub newer_than: Option<Duration>,
    /// Whether there is probably nothing to claim, so that a store should first find that out with a read-only query.
    pub is_poll: bool,
}

/// Bounded because a relay keeps claimed events in memory.
pub(crate) const BYTES: usize = 8 << 20;

/// An event is [oversized](Claimed::is_oversized) if it has more bytes than this besides its payload. Parsed headers take many times
/// their stored size.
pub const MAX_METADATA: usize = 4 << 20;

impl<'a> ClaimRequest<'a> {
    /// Selects up to `limit` due events or 8 MiB, for any destination.
    #[must_use]
    pub const fn new(limit: usize, orders: &'a Orders) -> Self {
        Self {
            limit,
            bytes: BYTES,
            max_payload: usize::MAX,
            orders,
            destinations: Destinations::Except(&[]),
            refused: None,
            newer_than: None,
            is_poll: false,
        }
    }

    /// Whether these events reach one of the limits.
    #[must_use]
    pub fn is_reached_by(&self, events: &[Claimed]) -> bool {
        let bytes: usize = events.iter().map(|event| event.size).sum();
        events.len() >= self.limit || bytes >= self.bytes
    }
}

/// A filter on destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destinations<'a> {
    /// All but these.
    Except(&'a [Place]),
    /// Only these.
    Only(&'a [Place]),
}

/// One destination, or all destinations with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    /// This name with this routing key.
    One(Destination),
    /// This name with any routing key.
    Named(String),
}

impl Place {
    /// Returns `true` if this includes `destination`.
    #[must_use]
    pub fn covers(&self, destination: &Destination) -> bool {
        match self {
            Self::One(one) => one == destination,
            Self::Named(name) => *name == destination.name,
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::One(one) => one.fmt(f),
            Self::Named(name) => write!(f, "{name}/*"),
        }
    }
}

impl<'a> Destinations<'a> {
    /// Returns the listed [`Place::One`] entries.
    pub fn ones(self) -> impl Iterator<Item = &'a Destination> {
        self.places().iter().filter_map(|place| match place {
            Place::One(one) => Some(one),
            Place::Named(_) => None,
        })
    }

    /// Returns the listed [`Place::Named`] entries.
    pub fn names(self) -> impl Iterator<Item = &'a str> {
        self.places().iter().filter_map(|place| match place {
            Place::One(_) => None,
            Place::Named(name) => Some(name.as_str()),
        })
    }

    const fn places(self) -> &'a [Place] {
        match self {
            Self::Except(places) | Self::Only(places) => places,
        }
    }

    /// Returns `true` for [`Only`](Self::Only).
    #[must_use]
    pub const fn is_only(self) -> bool {
        matches!(self, Self::Only(_))
    }
}

/// Identifies the holder of leased events. Each claim has its own token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Creates a token from a unique relay name and a claim number that the relay never reuses.
    #[must_use]
    pub fn new(relay: &str, claim: u64) -> Self {
        Self(format!("{relay}/{claim}"))
    }

    /// The start of every token of the relay with this [id](aftercommit_core::driver::facts::RelayHeartbeat::id).
    #[must_use]
    pub fn prefix_of(relay: &str) -> String {
        let random = relay.rsplit(':').next().unwrap_or(relay);
        // A claim stores it in every row, and a row that outgrows its page needs new index entries.
        format!("{random:.12}/")
    }

    /// Returns the token as it is stored.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// An event that a relay has leased.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Claimed {
    /// The event id.
    pub id: String,
    /// The sequence number within its aggregate.
    pub sequence: Option<i64>,
    /// The number of attempts that definitely failed.
    pub attempts: u32,
    /// The number of claims, including this one.
    pub claims: u32,
    /// The destination.
    pub destination: Destination,
    /// The message.
    pub message: Message,
    /// The stored size in bytes: the payload, the headers and the other columns that a producer sets.
    pub size: usize,
    /// Whether it exceeds [`ClaimRequest::max_payload`] or [`MAX_METADATA`]. The store has then left out what is too large, and the relay
    /// fails the event.
    pub is_oversized: bool,
}

impl Claimed {
    /// Creates an event that is claimed for the first time.
    #[must_use]
    pub fn new(id: impl Into<String>, destination: Destination, message: Message) -> Self {
        let id = id.into();
        let size = message.size();
        Self { id, sequence: None, attempts: 0, claims: 1, destination, message, size, is_oversized: false }
    }

    /// Returns the message to publish, with the event id and the sequence header. The key defaults to the aggregate id,
    /// so that an aggregate's events stay together.
    #[must_use]
    pub fn outgoing(&self) -> Outgoing {
        let mut message = self.message.clone();
        message.id = Some(self.id.clone().into());
        if let Some(sequence) = self.sequence {
            message.headers.set(header::SEQUENCE, sequence);
        }
        if message.key.is_none() {
            message.key = message.aggregate_id.clone().map(Into::into);
        }
        Outgoing::new(self.destination.clone(), message)
    }
}

/// An event that was not published, to be [put back](crate::OutboxStore::put_back).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsent {
    /// The event id.
    pub id: String,
    /// What happens to it next.
    pub verdict: Verdict,
    /// The error, of any length and with any characters. `None` keeps the previous error.
    pub error: Option<String>,
}

impl Unsent {
    /// Creates an entry for an event whose publish returned an error.
    #[must_use]
    pub fn new(id: impl Into<String>, verdict: Verdict, error: impl Into<String>) -> Self {
        Self { id: id.into(), verdict, error: Some(error.into()) }
    }

    /// Creates an entry with [`Verdict::Behind`].
    #[must_use]
    pub fn behind(id: impl Into<String>) -> Self {
        Self { id: id.into(), verdict: Verdict::Behind, error: None }
    }
}

/// What happens to an event that was not published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The broker did not respond and may have stored it. It is resent and costs no attempt.
    Unanswered {
        /// The minimum delay. With zero, the event keeps its place among the due events.
        after: Duration,
    },
    /// The broker refused it but may accept it later. Costs an attempt.
    Refused {
        /// The minimum delay.
        after: Duration,
    },
    /// The broker refused it permanently or too often. Costs an attempt; it stays until an operator retries or discards
    /// it.
    Failed,
    /// It was not sent, for example because an earlier event of its aggregate was not published. It stays due as
    /// before.
    Behind,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outgoing_message_carries_the_id_sequence_and_key() {
        let mut message = Message::new("{}").with_id("forged");
        message.aggregate_id = Some("order-1".into());
        let mut claimed = Claimed::new("1", Destination::new("orders"), message);
        claimed.sequence = Some(7);
        let sent = claimed.outgoing().message;
        assert_eq!(sent.id.as_deref(), Some(&b"1"[..]));
        assert_eq!(
            sent.headers.get(header::SEQUENCE).and_then(aftercommit_core::HeaderValue::as_i64),
            Some(7)
        );
        assert_eq!(sent.key.as_deref(), Some(&b"order-1"[..]));
        claimed.message.key = Some("customer-1".into());
        assert_eq!(claimed.outgoing().message.key.as_deref(), Some(&b"customer-1"[..]));
    }
}

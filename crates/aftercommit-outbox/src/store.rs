//! What a database must do for producers and relays.

use std::time::Duration;

use aftercommit_core::envelope::header;
use aftercommit_core::{Destination, Message, Outgoing, StoreError};
use async_trait::async_trait;

use crate::event::Event;
use crate::order::Orders;

/// A database that keeps events from the transaction that makes them true until a broker has them.
///
/// # What every implementation promises
/// - **With its transaction.** What was appended is there when the transaction commits, and was never there when it does not.
/// - **Whatever is committed is claimed.** Also what commits later than its neighbours, and what another program wrote. No
///   reader remembers how far it has come.
/// - **One holder.** An event that is claimed is nobody else's until its lease ends. Then the next claim takes it over, and
///   what the one before says of it changes nothing any more.
/// - **By the database's clock.** Leases and delays are measured by it alone.
/// - **Byte by byte.** Ids and aggregates are compared so; bodies, keys and headers come out as they went in.
/// - **Only what was published is deleted.**
///
/// # Cancel safety
/// A dropped future of any method but [`append`](Self::append) has done all of it or nothing.
#[async_trait]
pub trait OutboxStore: Send + Sync + 'static {
    /// The driver's own connection, as the producing service has it.
    type Connection: Send;

    /// The database's name in logs, metrics and docs.
    fn product(&self) -> &'static str;

    /// Looks at schema and settings before anything is claimed.
    ///
    /// # Errors
    /// [`Fault::Schema`](aftercommit_core::Fault::Schema) when the tables are missing or of another version,
    /// [`Fault::Unsafe`](aftercommit_core::Fault::Unsafe) when a COMMIT could vanish, each naming what to do;
    /// [`Fault::Unavailable`](aftercommit_core::Fault::Unavailable) when the database cannot be asked.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is changed.
    async fn check(&self) -> Result<(), StoreError>;

    /// Writes events in the transaction that is open on this connection: begun with the driver's `begin`, or the one that a
    /// handler of the inbox is in.
    ///
    /// # Errors
    /// [`Fault::Refused`](aftercommit_core::Fault::Refused) outside a transaction, since the events would stay without the
    /// change they tell of; for an id that is there already; for a sequence that its aggregate has already. The
    /// transaction is to be rolled back then.
    ///
    /// # Cancel safety
    /// As any statement of the driver's: roll the transaction back.
    async fn append(&self, db: &mut Self::Connection, events: &[Event]) -> Result<(), StoreError>;

    /// Takes the events that are wanted, of those that are due, and holds them for `lease`. Those go first that have been due
    /// for the longest.
    ///
    /// Where the sequence of an aggregate is kept, its first event that has not left comes with those right behind it that
    /// nobody holds. While somebody holds the first one, none of them comes.
    ///
    /// # Errors
    /// [`StoreError`]: nothing was claimed, or it is unknown, and free again after the lease.
    async fn claim(
        &self,
        token: &Token,
        lease: Duration,
        wanted: &Wanted<'_>,
    ) -> Result<Vec<Claimed>, StoreError>;

    /// Holds events for `lease` from now on, as far as they are still held under this token. Answers how many were.
    ///
    /// # Errors
    /// [`StoreError`]: held for as long as before, or for longer.
    async fn renew(&self, token: &Token, ids: &[&str], lease: Duration) -> Result<usize, StoreError>;

    /// Marks events as published, as far as they are still held under this token. Answers how many were.
    ///
    /// # Errors
    /// [`StoreError`]: not marked, or unknown. Marking them again is right.
    async fn complete(&self, token: &Token, ids: &[&str]) -> Result<usize, StoreError>;

    /// Puts back events that were not published, as far as they are still held under this token. Answers how many were.
    ///
    /// # Errors
    /// [`StoreError`]: not put back, or unknown. Putting them back again is right.
    async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError>;

    /// Deletes up to `most` events that were published longer ago than `age`. Answers how many. Several relays may do it at
    /// once.
    ///
    /// # Errors
    /// [`StoreError`].
    async fn prune(&self, age: Duration, most: usize) -> Result<usize, StoreError>;

    /// What is still to leave.
    ///
    /// # Errors
    /// [`StoreError`].
    async fn backlog(&self) -> Result<Backlog, StoreError>;
}

/// Which of the events that are due a claim takes.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Wanted<'a> {
    /// At most so many.
    pub most: usize,
    /// None behind those whose payloads have so many bytes together. The first one comes however large it is.
    pub bytes: usize,
    /// Where the events of an aggregate keep their order.
    pub orders: &'a Orders,
    /// Where they go. What is right behind an event in its aggregate comes along whatever its routing key is.
    pub destinations: Destinations<'a>,
    /// Those that were refused before, or those that never were, and what is right behind them in their aggregate; `None`: both.
    pub refused: Option<bool>,
    /// Only those that became due within so long, and what is right behind them in their aggregate; `None`: all. Where much
    /// waits behind events that are stuck, looking at all of it each time would be expensive.
    pub newer_than: Option<Duration>,
}

/// A relay keeps what it claimed in memory.
const BYTES: usize = 8 << 20;

impl<'a> Wanted<'a> {
    /// Up to `most` events, fewer where they have more than 8 MiB, wherever they go and however long they have been due.
    #[must_use]
    pub const fn new(most: usize, orders: &'a Orders) -> Self {
        Self {
            most,
            bytes: BYTES,
            orders,
            destinations: Destinations::Except(&[]),
            refused: None,
            newer_than: None,
        }
    }
}

/// Some of the destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destinations<'a> {
    /// All but these.
    Except(&'a [Place]),
    /// These alone.
    Only(&'a [Place]),
}

/// A destination, or all that have the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    /// This name with this routing key.
    One(Destination),
    /// This name with any routing key.
    Named(String),
}

impl Place {
    /// Whether events for this destination go there.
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
    /// Those that are listed, by name and routing key.
    pub fn ones(self) -> impl Iterator<Item = &'a Destination> {
        self.places().iter().filter_map(|place| match place {
            Place::One(one) => Some(one),
            Place::Named(_) => None,
        })
    }

    /// Those that are listed by name alone.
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

    /// Whether they are the ones that are wanted.
    #[must_use]
    pub const fn is_only(self) -> bool {
        matches!(self, Self::Only(_))
    }
}

/// Under what name events are held: another one for each claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// The token of a relay's claim. No two relays have one name, and none counts a number twice.
    #[must_use]
    pub fn new(relay: &str, claim: u64) -> Self {
        Self(format!("{relay}/{claim}"))
    }

    /// The token as it is stored.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// An event that is held.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Claimed {
    /// Its id.
    pub id: String,
    /// Its place among those of its aggregate.
    pub sequence: Option<i64>,
    /// How often it was definitely not published.
    pub attempts: u32,
    /// How often it was claimed, this time included.
    pub claims: u32,
    /// Where it goes.
    pub destination: Destination,
    /// What is sent.
    pub message: Message,
}

impl Claimed {
    /// An event that is claimed for the first time.
    #[must_use]
    pub fn new(id: impl Into<String>, destination: Destination, message: Message) -> Self {
        let id = id.into();
        Self { id, sequence: None, attempts: 0, claims: 1, destination, message }
    }

    /// The event as it is sent: under its id, with its sequence as a header, and with the aggregate's id as key where it has
    /// no other, so that the events of one aggregate stay together.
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

/// An event that was not published, and what follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsent {
    /// Its id.
    pub id: String,
    /// What follows.
    pub verdict: Verdict,
    /// Why. May be long and have any characters. `None` leaves what was said before.
    pub error: Option<String>,
}

impl Unsent {
    /// An event that was not sent, since one of its aggregate ahead of it did not leave.
    #[must_use]
    pub fn behind(id: impl Into<String>) -> Self {
        Self { id: id.into(), verdict: Verdict::Behind, error: None }
    }
}

/// What follows when an event was not published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nobody knows whether the broker has it, or it was away: sent again, without an attempt. With no delay it keeps its
    /// place among those that are due.
    Unanswered {
        /// Not before.
        after: Duration,
    },
    /// The broker said no, and may say yes later: an attempt.
    Refused {
        /// Not before.
        after: Duration,
    },
    /// The broker said no for good, or too often: an attempt, and it stays until somebody looks at it.
    Failed,
    /// It was not sent, since one of its aggregate ahead of it did not leave: due as it was before.
    Behind,
}

/// What is still to leave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Events that will leave by themselves.
    pub pending: u64,
    /// Events that wait for somebody to look at them.
    pub failed: u64,
    /// How long the one that waits longest has waited: since it was due, or where it was put off, since it happened. Zero if none
    /// waits, or all are on their way.
    pub oldest: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_travels_with_its_id_sequence_and_key() {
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

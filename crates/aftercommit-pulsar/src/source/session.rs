//! One generation of the subscription to one partition: a client and a consumer of its own.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BrokerError, Settled};
use futures_util::{FutureExt as _, StreamExt as _};
use pulsar::consumer::{InitialPosition, Message};
use pulsar::proto::MessageIdData;
use pulsar::{Consumer, ConsumerOptions, SubType};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::barrier::{Identity, Patience};
use super::buffer::{Arrival, Shelf};
use super::generation::Line;
use super::nulls::Nulls;
use super::permits::Permits;
use super::unreadable::Unreadable;
use super::watermark::Frontier;
use crate::client::{self, Leash};
use crate::config::{Config, SubscriptionType};
use crate::error::{self, PRODUCT};
use crate::message::clock;
use crate::message::{incoming, unreadable};
use crate::source::entries::{EntryId, Member};
use crate::topology::{self, Topic};

/// How long a consumer that is closed may take to say so: the broker notices by itself.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// What a session subscribes to.
#[derive(Clone, Debug)]
pub(crate) struct Subscribed {
    pub(super) config: Arc<Config>,
    /// As the subscription names it.
    pub(super) source: Arc<str>,
    /// The partition, or the topic that has none.
    pub(super) topic: Topic,
    pub(super) subscription: String,
    pub(super) kind: SubscriptionType,
    /// Under which the broker lists it.
    pub(super) consumer: String,
    /// How many messages the broker may send ahead.
    pub(super) permits: u32,
}

/// Why a session ended.
#[derive(Debug)]
pub(super) enum End {
    Stopped,
    Lost(String),
}

pub(super) type Client = Consumer<Vec<u8>, Leash>;
pub(super) type Next = Option<Result<Message<Vec<u8>>, pulsar::Error>>;

pub(super) struct Session {
    wanted: Subscribed,
    pub(super) consumer: Client,
    pub(super) line: Arc<Line>,
    /// As the broker told it first.
    pub(super) identity: Option<Identity>,
    pub(super) patience: Patience,
    /// How many messages came.
    pub(super) arrived: usize,
    /// What the library said was wrong since it was last found out whether we are subscribed.
    pub(super) errors: Vec<String>,
    /// Why the last unreadable entry was unreadable, until health is told.
    unreadable: Option<String>,
    /// A member of a batch that may be a null value, and the messages behind it, in order.
    undecided: VecDeque<Message<Vec<u8>>>,
    nulls: Nulls,
    permits: Permits,
    partition: Option<i32>,
    frontier: Frontier,
}

impl Session {
    /// Subscribes, to what is there: neither a topic nor a subscription is made. `before`: of the session before.
    pub(super) async fn open(
        wanted: &Subscribed,
        shelf: &Shelf,
        before: Frontier,
    ) -> Result<Self, BrokerError> {
        let Subscribed { config, topic, subscription, .. } = wanted;
        // Asked now, since a broker begins anew with all that is not settled when the first member comes.
        let reached = topology::reached(config, topic, subscription).await?;
        let frontier = before.next(reached, shelf.prefetch());
        let leash = Leash::default();
        let client = client::open(config, leash.clone(), client::NEVER).await?;
        let failed = |error| error::touching(&config.address(), &topic.place(), "subscribe", error);
        let opening = async {
            let consumer = subscribe(wanted, &client).await?;
            // Only now, since it was the library that subscribed.
            leash.hold();
            Ok(consumer)
        };
        // The library bounds its requests, and not what goes on within it.
        let opened = timeout(config.connect_timeout + config.request_timeout, opening).await;
        let consumer = opened.map_err(|elapsed| client::late(config, Box::new(elapsed)))?.map_err(failed)?;
        Self::over(wanted, consumer, shelf, frontier).await
    }

    /// By a consumer that has just subscribed.
    async fn over(
        wanted: &Subscribed,
        consumer: Client,
        shelf: &Shelf,
        frontier: Frontier,
    ) -> Result<Self, BrokerError> {
        let config = &wanted.config;
        let mut session = Self {
            patience: Patience::new(config.probe, shelf.prefetch(), wanted.permits as usize),
            wanted: wanted.clone(),
            consumer,
            line: shelf.begin(),
            identity: None,
            arrived: 0,
            errors: Vec::new(),
            unreadable: None,
            undecided: VecDeque::new(),
            nulls: Nulls::default(),
            permits: Permits::new(wanted.permits),
            partition: None,
            frontier,
        };
        // A subscription that was lost before is found out here: the library may have subscribed anew until now. What
        // comes meanwhile is read, else the library's task stands still before it gets to the question.
        match session.barrier(shelf, config.request_timeout).await {
            Ok(()) => Ok(session),
            Err(reason) => {
                shelf.end(&session.line);
                let address = config.address();
                Err(BrokerError::Unreachable { product: PRODUCT, address, reason, source: None })
            }
        }
    }

    pub(super) fn config(&self) -> &Config {
        &self.wanted.config
    }

    pub(super) fn line(&self) -> &Line {
        &self.line
    }

    pub(super) const fn frontier(&self) -> Frontier {
        self.frontier
    }

    /// Puts messages on the shelf and tells the broker what is settled, until the subscription ends.
    pub(super) async fn serve(
        &mut self,
        shelf: &Shelf,
        unreadable: &Unreadable,
        stop: &CancellationToken,
    ) -> End {
        loop {
            if let Some(cause) = self.unreadable.take() {
                unreadable.report(cause);
            }
            match stop.run_until_cancelled(self.decide(shelf)).await {
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    return End::Lost(format!("failed to fetch a batch with empty values: {error}"));
                }
                None => return End::Stopped,
            }
            let load = shelf.load(&self.line);
            let due = self.patience.due(&load);
            if load.settled > 0 && self.patience.is_pressed(&load) && due > Instant::now() {
                shelf.stage(&self.line);
            }
            let outcome = tokio::select! {
                biased;
                () = stop.cancelled() => return End::Stopped,
                () = sleep_until(due) => self.flush(shelf, self.config().request_timeout).await,
                next = self.consumer.next(), if load.has_room => self.take(next, shelf).await,
                () = self.line.rung() => Ok(()),
            };
            if let Err(reason) = outcome {
                return End::Lost(reason);
            }
        }
    }

    /// What came, and what else is here already, as far as there is room.
    async fn take(&mut self, first: Next, shelf: &Shelf) -> Result<(), String> {
        let mut next = first;
        loop {
            if let Err(error) = self.put(next, shelf)? {
                self.overlook(&error, shelf).await?;
            }
            if !self.undecided.is_empty() || !shelf.load(&self.line).has_room {
                return Ok(());
            }
            match self.consumer.next().now_or_never() {
                Some(another) => next = another,
                None => return Ok(()),
            }
        }
    }

    /// Lays down what came. `Ok(Err)`: the library says that something is wrong, and goes on.
    pub(super) fn put(&mut self, next: Next, shelf: &Shelf) -> Result<Result<(), pulsar::Error>, String> {
        let message = match next {
            Some(Ok(message)) => message,
            Some(Err(error)) => {
                self.permits.spend(None);
                return Ok(Err(error));
            }
            None => return Err("the connection or the subscription ended".to_owned()),
        };
        self.arrived += 1;
        if member(&message).index == 0 {
            self.permits.spend(Some(size(&message)));
        }
        if let Some(why) = unreadable(message.metadata()) {
            let position = crate::message::position(message.message_id());
            tracing::error!(topic = %self.wanted.topic, position, why, "a message cannot be read; it is left at the broker");
            self.unreadable = Some(format!("{why} (at {position})"));
        } else if may_be_null(&message) || !self.undecided.is_empty() {
            self.undecided.push_back(message);
        } else {
            self.shelve(message, false, shelf);
        }
        Ok(Ok(()))
    }

    /// Shelves the messages that wait for the REST API. If this is cancelled, the session must end.
    async fn decide(&mut self, shelf: &Shelf) -> Result<(), BrokerError> {
        while let Some(message) = self.undecided.pop_front() {
            let is_null = may_be_null(&message) && self.nulls.is_null(&self.wanted, member(&message)).await?;
            self.shelve(message, is_null, shelf);
        }
        Ok(())
    }

    fn shelve(&mut self, message: Message<Vec<u8>>, is_null_member: bool, shelf: &Shelf) {
        let (member, size) = (member(&message), size(&message));
        let Message { message_id, mut payload, .. } = message;
        if message_id.batch_size.is_some() {
            // The library leaves the batch's flags in place of the member's. A member with a null key has no key.
            (payload.metadata.null_value, payload.metadata.null_partition_key) = (Some(is_null_member), None);
        }
        let id = message_id.id;
        self.partition = id.partition;
        let Subscribed { topic, .. } = &self.wanted;
        tracing::trace!(%topic, line = self.line.number(), position = crate::message::position(&id), "a message came");
        let deliver_at = payload.metadata.deliver_at_time;
        let arrival = Arrival {
            member,
            size,
            due: deliver_at.and_then(due),
            redelivered: self.frontier.came(member.entry, deliver_at),
            message: incoming(&self.wanted.source, &id, payload),
        };
        shelf.put(&self.line, arrival);
    }

    /// The library could not make a message of what came, or it could not subscribe anew: then we are not subscribed.
    async fn overlook(&mut self, error: &pulsar::Error, shelf: &Shelf) -> Result<(), String> {
        let reason = error::reason(error);
        self.errors.push(reason.clone());
        self.barrier(shelf, self.config().request_timeout).await.map_err(|_| reason)
    }

    pub(super) fn note_unreadable(&mut self, reason: &str) {
        tracing::error!(topic = %self.wanted.topic, reason, "the client library cannot read an entry; it is left at the broker");
        self.unreadable = Some(format!("the client library failed to decode an entry ({reason})"));
    }

    /// Takes the permits that the broker has left for this consumer.
    pub(super) fn note_permits(&mut self, available: i64) {
        // On Failover the library also counts a permit for each change of the active consumer.
        if self.wanted.kind != SubscriptionType::Failover
            && let Some(at_least) = self.permits.surplus(available)
        {
            tracing::warn!(
                topic = %self.wanted.topic, at_least,
                "messages that another client had acknowledged within a batch were delivered again, because the client \
                 library ignores batch index acknowledgements; they are handled again unless the inbox has their ids. \
                 Let the previous consumer finish its backlog before taking over a subscription"
            );
        }
    }

    /// Tells the broker what is settled, and answers who waits for it. With nothing settled, it is a sign of life.
    pub(super) async fn flush(&mut self, shelf: &Shelf, within: Duration) -> Result<(), String> {
        let settled = shelf.settled(&self.line);
        let before = self.arrived;
        if !settled.is_empty() {
            self.nudge().await;
        }
        for settlement in &settled {
            let queued = self.consumer.ack_with_id("", self.whole(settlement.entry)).await;
            queued.map_err(|_| "the subscription ended".to_owned())?;
        }
        // Dropped without an answer if this fails: lost.
        self.barrier(shelf, within).await?;
        self.patience.flushed(self.arrived - before, settled.len());
        for mut settlement in settled {
            settlement.say(Settled::Confirmed);
        }
        Ok(())
    }

    fn whole(&self, entry: EntryId) -> MessageIdData {
        let EntryId { ledger, entry } = entry;
        MessageIdData { ledger_id: ledger, entry_id: entry, partition: self.partition, ..Default::default() }
    }

    pub(super) async fn close(&mut self) {
        let _ = timeout(LEAVE_WITHIN, self.consumer.close()).await;
    }
}

fn member(message: &Message<Vec<u8>>) -> Member {
    let id = message.message_id();
    let index = id.batch_index.and_then(|index| u32::try_from(index).ok()).unwrap_or(0);
    Member { entry: EntryId { ledger: id.ledger_id, entry: id.entry_id }, index }
}

/// How many messages its entry has.
fn size(message: &Message<Vec<u8>>) -> u32 {
    message.message_id.batch_size.and_then(|size| u32::try_from(size).ok()).unwrap_or(1)
}

fn may_be_null(message: &Message<Vec<u8>>) -> bool {
    message.message_id.batch_size.is_some() && message.payload.data.is_empty()
}

/// When a message is to be handed out, by our clock. The broker keeps it until then on some subscriptions only, not if it came in
/// a batch, and up to a second less than it should.
fn due(deliver_at_time: i64) -> Option<Instant> {
    let left = u64::try_from(deliver_at_time.saturating_sub(clock::now())).ok()?;
    Instant::now().checked_add(Duration::from_millis(left))
}

async fn subscribe(wanted: &Subscribed, client: &pulsar::Pulsar<Leash>) -> Result<Client, pulsar::Error> {
    let kind = match wanted.kind {
        SubscriptionType::Shared => SubType::Shared,
        SubscriptionType::KeyShared => SubType::KeyShared,
        SubscriptionType::Failover => SubType::Failover,
        SubscriptionType::Exclusive => SubType::Exclusive,
    };
    // Should the subscription be deleted between our look and this, it begins anew without leaving anything out.
    let options = ConsumerOptions::default()
        .with_initial_position(InitialPosition::Earliest)
        // As many as may be on their way: else the library stands still, and with it what we tell the broker.
        .with_receiver_queue_size(wanted.permits + 1);
    client
        .consumer()
        .with_topic(wanted.topic.to_string())
        .with_subscription(&wanted.subscription)
        .with_subscription_type(kind)
        .with_consumer_name(&wanted.consumer)
        .with_batch_size(wanted.permits)
        .with_options(options)
        .build()
        .await
}

#[cfg(test)]
mod tests;

//! One generation of the subscription to one partition, with its own client and consumer.
//!
//! Any failure of the subscription ends the session, and its acks return `Lost`. The library's retry topics, dead-letter policy
//! and negative acknowledgements are unused; the last would redeliver a whole batch within milliseconds.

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

use super::arrival::{Arrival, member, size};
use super::buffer::DeliveryBuffer;
use super::chunks::Chunks;
use super::flush_schedule::FlushSchedule;
use super::generation::Generation;
use super::nulls::Nulls;
use super::order::{Gap, Order};
use super::permits::Permits;
use super::spec::SubscriptionSpec;
use super::unreadable::Unreadable;
use super::watermark::Watermark;
use super::window::Window;
use crate::client::{self, ReconnectGuard};
use crate::config::{Config, SubscriptionType};
use crate::entry_id::EntryId;
use crate::error::{self, PRODUCT};
use crate::message::{Origins, unreadable};
use crate::source::entries::Member;
use crate::topology;

/// How long to wait for a consumer to close. After that, the broker notices the dropped connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a session ended.
#[derive(Debug)]
pub(super) enum End {
    Stopped,
    Lost(String),
    /// The messages' size calls for this many permits.
    Resized(u32),
    /// Another consumer of a Failover subscription receives the unsettled messages.
    Superseded,
}

pub(super) type Client = Consumer<Vec<u8>, ReconnectGuard>;
pub(super) type Next = Option<Result<Message<Vec<u8>>, pulsar::Error>>;

/// The broker's view of a consumer. It changes if the library has resubscribed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) address: Option<String>,
    pub(super) connected_since: Option<String>,
}

pub(super) struct Session {
    spec: SubscriptionSpec,
    pub(super) consumer: Client,
    pub(super) generation: Arc<Generation>,
    /// The identity from the broker's first response.
    pub(super) identity: Option<Identity>,
    pub(super) schedule: FlushSchedule,
    /// How many messages have arrived.
    pub(super) arrived: usize,
    /// How many entries have arrived.
    entries: u64,
    /// The errors that the library has reported since the last barrier.
    pub(super) errors: Vec<String>,
    /// Why the last unreadable entry was unreadable, until it is reported to health.
    unreadable: Option<String>,
    /// A message that may be a null value or out of order, and the messages behind it, in order.
    undecided: VecDeque<(Message<Vec<u8>>, Gap)>,
    pub(super) chunks: Arc<Chunks>,
    origins: Origins,
    nulls: Nulls,
    order: Order,
    permits: Permits,
    window: Window,
    partition: Option<i32>,
    watermark: Watermark,
}

impl Session {
    /// Subscribes if the topic and the subscription exist. `before` is the previous session's watermark.
    pub(super) async fn open(
        spec: &SubscriptionSpec,
        buffer: &DeliveryBuffer,
        before: Watermark,
    ) -> Result<Self, BrokerError> {
        let SubscriptionSpec { config, topic, subscription, .. } = spec;
        let guard = ReconnectGuard::default();
        let client = client::open(config, guard.clone(), client::NEVER).await;
        // Read before subscribing, because the broker rewinds to the unacknowledged messages when the first consumer
        // connects. Read as late as possible, because subscribing recreates whatever is deleted after this.
        let read_up_to = topology::read_up_to(config, topic, subscription).await?;
        // The REST API's error comes first, because only it says why a token is rejected.
        let client = client?;
        let watermark = before.next(read_up_to, buffer.prefetch());
        let failed = |error| error::operation_failed(&config.address(), &topic.place(), "subscribe", error);
        let opening = async {
            let consumer = subscribe(spec, &client).await?;
            // Not earlier, because the first subscription also runs in the library's tasks.
            guard.arm();
            Ok(consumer)
        };
        // The library's timeouts cover its requests, but not its internal waits.
        let opened = timeout(config.connect_timeout + config.request_timeout, opening).await;
        let consumer =
            opened.map_err(|elapsed| client::timed_out(config, Box::new(elapsed)))?.map_err(failed)?;
        Self::from_consumer(spec, consumer, buffer, watermark).await
    }

    /// Builds a session around a consumer that has just subscribed.
    async fn from_consumer(
        spec: &SubscriptionSpec,
        consumer: Client,
        buffer: &DeliveryBuffer,
        watermark: Watermark,
    ) -> Result<Self, BrokerError> {
        let config = &spec.config;
        let mut session = Self {
            schedule: FlushSchedule::new(config.probe, buffer.prefetch(), spec.permits as usize),
            spec: spec.clone(),
            consumer,
            generation: buffer.begin(&spec.topic.to_string()),
            identity: None,
            arrived: 0,
            entries: 0,
            errors: Vec::new(),
            unreadable: None,
            undecided: VecDeque::new(),
            chunks: Arc::default(),
            origins: Origins::new(&spec.source, &spec.topic),
            nulls: Nulls::default(),
            order: Order::new(spec),
            permits: Permits::new(spec.permits),
            window: Window::new(spec.permits, buffer.prefetch(), spec.partitions, buffer.budget().half()),
            partition: None,
            watermark,
        };
        // Detects a subscription that was lost before the guard was armed. The barrier also drains early messages,
        // which would otherwise block the library's task before it sends the request.
        match session.barrier(buffer, config.request_timeout).await {
            Ok(()) => Ok(session),
            Err(reason) => {
                buffer.end(&session.generation);
                let address = config.address();
                Err(BrokerError::Unreachable { product: PRODUCT, address, reason, source: None })
            }
        }
    }

    pub(super) fn config(&self) -> &Config {
        &self.spec.config
    }

    pub(super) fn generation(&self) -> &Generation {
        &self.generation
    }

    pub(super) const fn watermark(&self) -> Watermark {
        self.watermark
    }

    /// Buffers messages and flushes settlements until the subscription ends.
    pub(super) async fn serve(
        &mut self,
        buffer: &DeliveryBuffer,
        unreadable: &Unreadable,
        stop: &CancellationToken,
    ) -> End {
        loop {
            if let Some(cause) = self.unreadable.take() {
                unreadable.report(cause);
            }
            match stop.run_until_cancelled(self.resolve_undecided(buffer)).await {
                Some(Ok(())) => {}
                Some(Err(reason)) => return End::Lost(reason),
                None => return End::Stopped,
            }
            if self.order.is_rewind_overdue() {
                return End::Lost(
                    "the broker skipped unacknowledged messages and has not redelivered them".to_owned(),
                );
            }
            // Without a flush, which would first receive all that the permits allow.
            if let Some(permits) = self.window.resize() {
                return End::Resized(permits);
            }
            let load = buffer.load(&self.generation);
            let due = self.schedule.due(&load);
            if load.settled > 0 && self.schedule.is_overloaded(&load) && due > Instant::now() {
                buffer.stage(&self.generation);
            }
            let outcome = tokio::select! {
                biased;
                () = stop.cancelled() => return End::Stopped,
                () = sleep_until(due) => self.flush(buffer, self.config().request_timeout).await,
                next = self.consumer.next(), if load.has_room => self.take(next, buffer).await,
                () = self.generation.woken() => Ok(()),
            };
            if let Err(reason) = outcome {
                return End::Lost(reason);
            }
        }
    }

    /// Buffers `first` and any further messages that have already arrived, while there is room.
    async fn take(&mut self, first: Next, buffer: &DeliveryBuffer) -> Result<(), String> {
        let mut next = first;
        loop {
            if let Err(error) = self.put(next, buffer)? {
                self.on_stream_error(&error, buffer).await?;
            }
            if !self.undecided.is_empty()
                || self.window.resize().is_some()
                || !buffer.load(&self.generation).has_room
            {
                return Ok(());
            }
            match self.consumer.next().now_or_never() {
                Some(another) => next = another,
                None => return Ok(()),
            }
        }
    }

    /// Buffers one item of the stream. `Ok(Err)` is an error after which the library continues.
    pub(super) fn put(
        &mut self,
        next: Next,
        buffer: &DeliveryBuffer,
    ) -> Result<Result<(), pulsar::Error>, String> {
        let mut message = match next {
            Some(Ok(message)) => message,
            Some(Err(error)) => {
                self.permits.spend(None);
                self.order.record_unreadable();
                return Ok(Err(error));
            }
            None => return Err("the connection or the subscription was closed".to_owned()),
        };
        self.arrived += 1;
        self.window.record(message.payload.data.len());
        if member(&message).index == 0 {
            self.permits.spend(Some(size(&message)));
            self.entries += 1;
        }
        if !self.spec.topic.is_persistent() {
            // The broker gives all entries the same id, and ignores their acknowledgements.
            message.message_id.id.entry_id = self.entries;
        }
        if let Some(why) = unreadable(message.metadata()) {
            let position = crate::message::position(message.message_id());
            tracing::error!(topic = %self.spec.topic, position, why, "a message cannot be read; it is left at the broker");
            self.unreadable = Some(format!("{why} (at {position})"));
            self.order.record_unreadable();
            return Ok(Ok(()));
        }
        let gap = self.order.take_gap();
        if may_be_null(&message) && self.spec.topic.is_persistent()
            || !self.undecided.is_empty()
            || !self.order.accept_known(member(&message).entry)
        {
            self.undecided.push_back((message, gap));
        } else {
            self.enqueue(message, false, buffer)?;
        }
        Ok(Ok(()))
    }

    /// Buffers the messages that wait for the REST API. If this is cancelled, the session must end.
    async fn resolve_undecided(&mut self, buffer: &DeliveryBuffer) -> Result<(), String> {
        let failed = |error| format!("failed to fetch a batch with empty values: {error}");
        while let Some((message, gap)) = self.undecided.pop_front() {
            let Member { entry, index } = member(&message);
            let is_in_order = self.order.accept(&self.spec, entry, index, gap).await;
            if !is_in_order.map_err(|error| format!("failed to verify the order of messages: {error}"))? {
                tracing::debug!(topic = %self.spec.topic, ?entry, "ignoring a message that precedes the broker's rewind");
                continue;
            }
            let is_null = may_be_null(&message)
                && self.nulls.is_null(&self.spec, member(&message)).await.map_err(failed)?;
            self.enqueue(message, is_null, buffer)?;
        }
        Ok(())
    }

    fn enqueue(
        &mut self,
        mut message: Message<Vec<u8>>,
        is_null_member: bool,
        buffer: &DeliveryBuffer,
    ) -> Result<(), String> {
        let Message { message_id, payload, .. } = &mut message;
        if message_id.batch_size.is_some() {
            // The library leaves the batch's flags in place of the member's. A member with a null key has no key.
            (payload.metadata.null_value, payload.metadata.null_partition_key) = (Some(is_null_member), None);
        }
        let id = &message_id.id;
        self.partition = id.partition;
        let SubscriptionSpec { topic, .. } = &self.spec;
        tracing::trace!(
            target: "aftercommit_pulsar::source::session",
            %topic, line = self.generation.number(), position = crate::message::position(id), "message received"
        );
        let redelivered = self.watermark.classify(EntryId::of(id), payload.metadata.deliver_at_time);
        if let Some(whole) =
            self.chunks.assemble(message, buffer.budget()).map_err(|error| error.to_string())?
        {
            let arrival = Arrival::new(&self.origins, whole, redelivered);
            match self.spec.kind {
                SubscriptionType::Shared | SubscriptionType::KeyShared => {
                    buffer.put(&self.generation, arrival)
                }
                SubscriptionType::Failover | SubscriptionType::Exclusive => {
                    buffer.put_when_due(&self.generation, arrival)
                }
            }
        }
        Ok(())
    }

    /// Uses a barrier to distinguish an undecodable entry from a failed resubscription, which ends the session.
    async fn on_stream_error(
        &mut self,
        error: &pulsar::Error,
        buffer: &DeliveryBuffer,
    ) -> Result<(), String> {
        let reason = error::reason(error);
        self.errors.push(reason.clone());
        self.barrier(buffer, self.config().request_timeout).await.map_err(|_| reason)
    }

    pub(super) fn record_unreadable(&mut self, reason: &str) {
        tracing::error!(topic = %self.spec.topic, reason, "the client library cannot read an entry; it is left at the broker");
        self.unreadable = Some(format!("the client library failed to decode an entry ({reason})"));
    }

    /// Compares the broker's remaining permits with the expected number.
    pub(super) fn record_permits(&mut self, available: i64) {
        // On Failover the library also counts a permit for each change of the active consumer.
        if self.spec.kind != SubscriptionType::Failover
            && let Some(at_least) = self.permits.surplus(available)
        {
            tracing::warn!(
                topic = %self.spec.topic, at_least,
                "messages that another client had acknowledged within a batch were delivered again, because the client \
                 library ignores batch index acknowledgements; they are handled again unless the inbox has their ids. \
                 Let the previous consumer finish its backlog before taking over a subscription"
            );
        }
    }

    /// Acknowledges the settled entries and resolves their `ack` calls. With nothing settled, this is a liveness probe.
    pub(super) async fn flush(&mut self, buffer: &DeliveryBuffer, within: Duration) -> Result<(), String> {
        let settled = buffer.settled(&self.generation);
        let before = self.arrived;
        if !settled.is_empty() {
            self.prime_connection().await;
        }
        for entry in self.chunks.settle(settled.iter().map(|settlement| settlement.entry)) {
            let queued = self.consumer.ack_with_id("", self.entry_id(entry)).await;
            queued.map_err(|_| "the subscription was closed".to_owned())?;
        }
        // On failure the settlements are dropped, and their ackers report them as lost.
        self.barrier(buffer, within).await?;
        self.schedule.flushed(self.arrived - before, settled.len());
        for mut settlement in settled {
            settlement.respond(Settled::Confirmed);
        }
        Ok(())
    }

    fn entry_id(&self, entry: EntryId) -> MessageIdData {
        let EntryId { ledger, entry } = entry;
        MessageIdData { ledger_id: ledger, entry_id: entry, partition: self.partition, ..Default::default() }
    }

    pub(super) async fn close(&mut self) {
        let _ = timeout(CLOSE_TIMEOUT, self.consumer.close()).await;
    }
}

fn may_be_null(message: &Message<Vec<u8>>) -> bool {
    message.message_id.batch_size.is_some() && message.payload.data.is_empty()
}

async fn subscribe(
    spec: &SubscriptionSpec,
    client: &pulsar::Pulsar<ReconnectGuard>,
) -> Result<Client, pulsar::Error> {
    let kind = match spec.kind {
        SubscriptionType::Shared => SubType::Shared,
        SubscriptionType::KeyShared => SubType::KeyShared,
        SubscriptionType::Failover => SubType::Failover,
        SubscriptionType::Exclusive => SubType::Exclusive,
    };
    // If the subscription was deleted since it was checked, it is recreated without skipping any message.
    let options = ConsumerOptions::default()
        .with_initial_position(InitialPosition::Earliest)
        // Room for every message in transit. Otherwise the library blocks, and the acknowledgements with it.
        .with_receiver_queue_size(spec.permits + 1);
    client
        .consumer()
        .with_topic(spec.topic.to_string())
        .with_subscription(&spec.subscription)
        .with_subscription_type(kind)
        .with_consumer_name(&spec.consumer)
        .with_batch_size(spec.permits)
        .with_options(options)
        .build()
        .await
}

#[cfg(test)]
mod tests;

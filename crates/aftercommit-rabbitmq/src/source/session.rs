//! One generation of a subscription: connection, channel, prefetch, consumer.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::budget::Budget;
use aftercommit_core::{Backlog, BrokerError, SourceError};
use futures_util::StreamExt;
use lapin::message::Delivery;
use lapin::options::{BasicCancelOptions, BasicConsumeOptions, BasicQosOptions};
use lapin::types::parsing::parse_field_table;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{Channel, Consumer};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::buffer::{DeliveryBuffer, Item};
use super::delivery_limit::{Republisher, Rotation};
use super::generation::Generation;
use super::kept::Kept;
use super::spec::SubscriptionSpec;
use super::standby::{Standby, confirm_read_access};
use super::{depth, reader_lock};
use crate::client::Client;
use crate::error::{self, PRODUCT, code, reply_code};
use crate::message::{incoming, own, replacement, unpack};
use crate::topology::OrderMode;

/// How often the channel's status is polled, in case an event was missed.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type BacklogQueries = mpsc::Receiver<oneshot::Sender<Backlog>>;

/// Why a session ended.
pub(super) enum End {
    Stopped,
    Lost(String),
}

/// The result of an attempt to subscribe.
pub(super) enum Opened {
    Subscribed(Box<Session>),
    /// Another consumer excludes this one.
    Waiting(Box<Standby>),
}

pub(super) struct Session {
    pub(super) spec: SubscriptionSpec,
    pub(super) client: Client,
    pub(super) consumer: Consumer,
    generation: Arc<Generation>,
    pub(super) republisher: Republisher,
    pub(super) rotation: Option<Arc<Rotation>>,
    pub(super) is_exclusive: bool,
    budget: Budget,
}

impl Session {
    pub(super) async fn open(spec: &SubscriptionSpec, budget: &Budget) -> Result<Opened, BrokerError> {
        let client = Client::open(&spec.config, &format!("source {}", spec.queue)).await?;
        let host = client.host().clone();
        // A node that is cut off from its cluster accepts connections, but cannot serve the queue.
        Self::subscribe(spec, client, budget).await.inspect_err(|_| spec.config.hosts.avoid(&host))
    }

    async fn subscribe(
        spec: &SubscriptionSpec,
        client: Client,
        budget: &Budget,
    ) -> Result<Opened, BrokerError> {
        let SubscriptionSpec { config, queue, prefetch, .. } = spec;
        let is_exclusive = Box::pin(needs_exclusive_use(&client, spec)).await?;
        client.captured().set_budget(budget);
        let rotation = match spec.is_dead_letters {
            true => {
                reader_lock::acquire(&client, spec).await?;
                Rotation::open(spec, client.captured().server_major()).await?
            }
            false => None,
        };
        let republisher = Republisher::new(!spec.is_dead_letters && !config.assume_no_delivery_limit);
        let channel = client.channel(config).await?;
        let options = BasicConsumeOptions { exclusive: is_exclusive, ..BasicConsumeOptions::default() };
        let subscribing = consume_with(&channel, queue, *prefetch, options, FieldTable::default());
        let consumer = match timeout(config.connect_timeout, subscribing).await {
            Ok(Ok(consumer)) => consumer,
            // An unordered source waits too, for the ordered instance that it replaces.
            Ok(Err(error)) if reply_code(&error) == Some(code::ACCESS_REFUSED) && !spec.is_dead_letters => {
                confirm_read_access(&client, spec).await?;
                return Ok(Opened::Waiting(Box::new(Standby::open(client, spec).await?)));
            }
            Ok(Err(error)) => {
                let place = || format!("queue {queue}");
                return Err(error::operation_failed(&config.address(), place, "subscribe", error));
            }
            Err(elapsed) => {
                let (action, source) = ("subscribe within the timeout", Box::new(elapsed));
                return Err(BrokerError::Backend { product: PRODUCT, action, source });
            }
        };
        Ok(Opened::Subscribed(Box::new(Self {
            spec: spec.clone(),
            client,
            consumer,
            generation: Arc::new(Generation::new(channel)),
            republisher,
            rotation: rotation.map(Arc::new),
            is_exclusive,
            budget: budget.clone(),
        })))
    }

    pub(super) const fn generation(&self) -> &Arc<Generation> {
        &self.generation
    }

    /// Buffers deliveries until the subscription ends or `stop` is cancelled. Not cancel safe: a delivery that must be
    /// republished could be skipped.
    pub(super) async fn serve(
        &mut self,
        buffer: &DeliveryBuffer,
        queries: &mut BacklogQueries,
        stop: &CancellationToken,
    ) -> End {
        let mut status_check = interval(STATUS_INTERVAL);
        status_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A backlog query and its result, held until the deliveries that preceded the result are buffered.
        let mut pending_query: Option<(oneshot::Sender<Backlog>, Backlog)> = None;
        loop {
            let next = tokio::select! {
                biased;
                () = stop.cancelled() => return End::Stopped,
                next = self.consumer.next() => next,
                () = async {}, if self.republisher.is_pending() => {
                    self.republisher.publish().await.into_iter().for_each(|item| buffer.put(item));
                    continue;
                }
                () = async {}, if pending_query.is_some() => {
                    if let Some((query, backlog)) = pending_query.take() {
                        // The caller may have been cancelled.
                        let _ = query.send(if buffer.is_empty() { backlog } else { Backlog::Remaining });
                    }
                    continue;
                }
                Some(query) = queries.recv() => {
                    let backlog = depth::backlog(&self.client, &self.spec, self.generation.channel());
                    pending_query = stop.run_until_cancelled(backlog).await.map(|backlog| (query, backlog));
                    continue;
                }
                _ = status_check.tick() => {
                    if self.generation.is_ended() {
                        return End::Lost("the channel was closed".to_owned());
                    }
                    continue;
                }
            };
            match next {
                Some(Ok(delivery)) => {
                    // This delivery or its copy remains, which is what no reply means.
                    pending_query = None;
                    if let Err(error) = self.accept(delivery, |item| buffer.put(item)).await {
                        return End::Lost(aftercommit_core::driver::chain(&error));
                    }
                }
                Some(Err(error)) => return End::Lost(error::reason(&error)),
                None => {
                    let queue = self.consumer.queue();
                    return End::Lost(format!("the broker cancelled the subscription to queue {queue}"));
                }
            }
        }
    }

    /// Republishes a delivery or passes it to `keep`, after any earlier ones that could not be republished.
    pub(super) async fn accept(
        &mut self,
        delivery: Delivery,
        mut keep: impl FnMut(Item),
    ) -> Result<(), SourceError> {
        let is_redelivered = delivery.redelivered;
        let item = self.receive(delivery)?;
        let kept = self.republisher.offer(item, is_redelivered, (&self.client, &self.spec)).await?;
        // A handler can kill the process, so none gets a message while an original and its copy both exist.
        if kept.is_some() || self.republisher.is_full() {
            self.republisher.publish().await.into_iter().chain(kept).for_each(&mut keep);
        }
        Ok(())
    }

    /// Converts a delivery and records it as unacknowledged.
    pub(super) fn receive(&self, mut delivery: Delivery) -> Result<Item, SourceError> {
        let tag = delivery.delivery_tag;
        let mut raw = self.client.captured().take_raw(self.generation.channel().id(), tag);
        // The filter has validated the table.
        if let Some(Ok((_, table))) = raw.table.as_deref().map(parse_field_table) {
            delivery.properties = delivery.properties.with_headers(table);
        }
        let is_packed =
            delivery.properties.headers().as_ref().is_some_and(|table| table.contains_key(own::PACKED));
        if let Some(body) = raw.body.take_if(|_| is_packed) {
            delivery.data = body.load()?.into();
        }
        unpack(&mut delivery);
        let headers = delivery.properties.headers().as_ref();
        let redelivered =
            delivery.redelivered || headers.is_some_and(|table| table.contains_key(own::REDELIVERED));
        let mut message = incoming(delivery, raw.id);
        replacement::restore(&mut message, &self.spec.config.user);
        let kept = match self.rotation {
            Some(_) => Some(Arc::new(Kept::new(&message, raw.body.as_ref(), &self.budget)?)),
            None => None,
        };
        let message = match raw.body {
            None => self.budget.buffer(message),
            body => self.budget.buffer_parts(message, body),
        };
        self.generation.record(tag, kept);
        Ok(Item::new(message, redelivered, tag, Arc::clone(&self.generation)))
    }

    pub(super) async fn close(self) {
        self.client.close(Some(self.generation.channel())).await;
    }
}

/// Whether the consumer must exclude others to be the only reader. Fails if it must be that, and the queue has no way to ensure it.
async fn needs_exclusive_use(client: &Client, spec: &SubscriptionSpec) -> Result<bool, BrokerError> {
    if !spec.needs_single_reader {
        return Ok(false);
    }
    let mode = spec.settings.order_mode(spec.queue.as_str()).await;
    let Some(error) = mode.error(spec.queue.as_str()) else { return Ok(mode == OrderMode::Exclusive) };
    // A missing queue or permission is the more useful error.
    confirm_read_access(client, spec).await?;
    Err(error)
}

/// Adds a consumer to the channel.
pub(super) async fn consume(
    channel: &Channel,
    queue: &ShortString,
    prefetch: u16,
    arguments: FieldTable,
) -> Result<Consumer, lapin::Error> {
    consume_with(channel, queue, prefetch, BasicConsumeOptions::default(), arguments).await
}

async fn consume_with(
    channel: &Channel,
    queue: &ShortString,
    prefetch: u16,
    options: BasicConsumeOptions,
    arguments: FieldTable,
) -> Result<Consumer, lapin::Error> {
    // Must precede the consumer: nothing else bounds what the broker sends to it.
    channel.basic_qos(prefetch, BasicQosOptions { global: false }).await?;
    channel.basic_consume(queue.clone(), "".into(), options, arguments).await
}

/// Returns once a quorum queue has applied the channel's earlier commands, which needs a majority of its replicas.
///
/// Subscribing and cancelling go through the queue's log. With the lowest priority, this consumer receives nothing while another
/// one has room or is the single active consumer.
pub(super) async fn barrier(channel: &Channel, queue: &ShortString) -> Result<(), lapin::Error> {
    let mut lowest = FieldTable::default();
    lowest.insert("x-priority".into(), AMQPValue::LongInt(i32::MIN));
    let consumer = consume(channel, queue, 1, lowest).await?;
    channel.basic_cancel(consumer.tag(), BasicCancelOptions::default()).await
}

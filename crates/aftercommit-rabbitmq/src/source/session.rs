//! One generation of a subscription: connection, channel, prefetch, consumer.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Backlog, BrokerError, Subscription};
use futures_util::StreamExt;
use lapin::message::Delivery;
use lapin::options::{BasicConsumeOptions, BasicQosOptions};
use lapin::types::parsing::parse_field_table;
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, Consumer};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{debug, warn};

use super::delivery_limit::{Guard, Republisher};
use super::liveness::Probe;
use super::shelf::{Item, Line, Shelf};
use super::{PREFETCH, depth, flush};
use crate::config::Config;
use crate::error::{self, PRODUCT};
use crate::link::Link;
use crate::message::{incoming, own};
use crate::topology::{dead_letter_queue, name};

/// How often a session looks whether lapin still calls its channel open, should an event be missed.
const LOOK: Duration = Duration::from_secs(1);

pub(super) type BacklogQueries = mpsc::Receiver<oneshot::Sender<Backlog>>;

/// What a session subscribes to.
#[derive(Clone)]
pub(crate) struct Subscribed {
    pub(super) config: Arc<Config>,
    pub(super) queue: ShortString,
    pub(super) prefetch: u16,
    pub(super) guard: Guard,
    pub(super) probe: Probe,
}

impl Subscribed {
    pub(super) fn source(config: Arc<Config>, subscription: &Subscription) -> Result<Self, BrokerError> {
        let is_ordered = subscription.retry.blocks_keys();
        Ok(Self {
            config,
            queue: name(&subscription.source, "the queue's name")?,
            prefetch: subscription.prefetch.unwrap_or(PREFETCH),
            guard: Guard::source(is_ordered),
            probe: if is_ordered { Probe::Declare } else { Probe::Get },
        })
    }

    pub(super) fn dead_letters(
        config: Arc<Config>,
        subscription: &Subscription,
    ) -> Result<Self, BrokerError> {
        Ok(Self {
            config,
            queue: name(&dead_letter_queue(subscription), "the queue's name")?,
            prefetch: subscription.prefetch.unwrap_or(PREFETCH),
            guard: Guard::OnClose,
            probe: Probe::Declare,
        })
    }

    pub(super) const fn queue(&self) -> &ShortString {
        &self.queue
    }

    pub(crate) fn longest_hold(&self) -> Duration {
        self.config.longest_hold
    }
}

/// Why a session ended.
pub(super) enum End {
    Stopped,
    Lost(String),
}

pub(super) struct Session {
    pub(super) wanted: Subscribed,
    pub(super) link: Link,
    pub(super) consumer: Consumer,
    line: Arc<Line>,
    republisher: Republisher,
}

impl Session {
    pub(super) async fn open(wanted: &Subscribed) -> Result<Self, BrokerError> {
        let Subscribed { config, queue, prefetch, .. } = wanted;
        let link = Link::open(config, &format!("source {queue}")).await?;
        let republisher = Republisher::open(wanted, link.seen().server_major()).await?;
        let channel = link.channel(config).await?;
        let subscribing = consume(&channel, queue, *prefetch, FieldTable::default());
        let consumer = match timeout(config.connect_timeout, subscribing).await {
            Ok(Ok(consumer)) => consumer,
            Ok(Err(error)) => {
                let place = || format!("queue {queue}");
                return Err(error::touching(&config.address(), place, "subscribe", error));
            }
            Err(elapsed) => {
                let (action, source) = ("subscribe in time", Box::new(elapsed));
                return Err(BrokerError::Backend { product: PRODUCT, action, source });
            }
        };
        Ok(Self { wanted: wanted.clone(), link, consumer, line: Arc::new(Line::new(channel)), republisher })
    }

    pub(super) const fn line(&self) -> &Arc<Line> {
        &self.line
    }

    /// Puts deliveries on the shelf until the subscription ends. If cancelled, deliveries stay unacknowledged.
    pub(super) async fn serve(&mut self, shelf: &Shelf, queries: &mut BacklogQueries) -> End {
        let mut look = interval(LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A query, and the broker's answer to it, until the deliveries that preceded that answer are on the shelf.
        let mut answered: Option<(oneshot::Sender<Backlog>, Backlog)> = None;
        loop {
            let next = tokio::select! {
                biased;
                next = self.consumer.next() => next,
                () = async {}, if answered.is_some() => {
                    if let Some((query, backlog)) = answered.take() {
                        // The caller may have been cancelled.
                        let _ = query.send(if shelf.is_empty() { backlog } else { Backlog::Remaining });
                    }
                    continue;
                }
                Some(query) = queries.recv() => {
                    answered = Some((query, depth::backlog(self).await));
                    continue;
                }
                _ = look.tick() => {
                    if self.line.is_ended() {
                        return End::Lost("the channel has ended".to_owned());
                    }
                    continue;
                }
            };
            match next {
                Some(Ok(delivery)) => {
                    let redelivered = delivery.redelivered;
                    let item = self.receive(delivery);
                    if !(redelivered && self.republisher.replaces(&item).await) {
                        shelf.put(item);
                    }
                }
                Some(Err(error)) => return End::Lost(error::reason(&error)),
                None => {
                    let queue = self.consumer.queue();
                    return End::Lost(format!("the broker ended the subscription to queue {queue}"));
                }
            }
        }
    }

    /// Converts a delivery and records it as unacknowledged.
    pub(super) fn receive(&self, mut delivery: Delivery) -> Item {
        let tag = delivery.delivery_tag;
        let raw = self.link.seen().take_raw(self.line.channel().id(), tag);
        // The filter has validated the table.
        if let Some(Ok((_, table))) = raw.table.as_deref().map(parse_field_table) {
            delivery.properties = delivery.properties.with_headers(table);
        }
        let is_copy =
            delivery.properties.headers().as_ref().is_some_and(|table| table.contains_key(own::REDELIVERED));
        let redelivered = delivery.redelivered || is_copy;
        Item::new(incoming(delivery, raw.id), redelivered, tag, Arc::clone(&self.line))
    }

    /// Prepares a graceful close: every acknowledgement counts, and unacknowledged messages keep their order.
    pub(super) async fn finish(&mut self) {
        self.flush().await;
        if let Some(copier) = self.republisher.for_dead_letters() {
            copier.rotate(self).await;
        }
    }

    async fn flush(&mut self) {
        let (queue, within) = (self.wanted.queue.clone(), self.wanted.config.connect_timeout);
        match timeout(within, flush::acknowledgements(self)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%queue, %error, "the last acknowledgements may be lost"),
            Err(_) => warn!(%queue, "the broker is unresponsive: the last acknowledgements may be lost"),
        }
    }

    pub(super) async fn close(self) {
        self.link.close(Some(self.line.channel())).await;
    }
}

/// Adds a consumer to the channel.
pub(super) async fn consume(
    channel: &Channel,
    queue: &ShortString,
    prefetch: u16,
    arguments: FieldTable,
) -> Result<Consumer, lapin::Error> {
    // Before the consumer: nothing else bounds what the broker sends to it.
    channel.basic_qos(prefetch, BasicQosOptions { global: false }).await?;
    channel.basic_consume(queue.clone(), "".into(), BasicConsumeOptions::default(), arguments).await
}

use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use lapin::options::{
    BasicConsumeOptions, BasicPublishOptions, ConfirmSelectOptions, QueueDeclareOptions, QueueDeleteOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ConnectionProperties};

use super::{AckStats, Queue};
use crate::error::{Error, Result};
use crate::payload::{body, id};
use crate::target::Target;

/// A durable quorum or classic queue.
pub(super) struct Durable {
    name: String,
    queue_type: String,
    connection: Connection,
    channel: Channel,
}

impl Durable {
    pub(super) async fn open(target: &Target, name: &str) -> Result<Self> {
        let connection = Connection::connect(&target.url, ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
        Ok(Self { name: name.to_owned(), queue_type: target.queue_type.clone(), connection, channel })
    }

    async fn counts(&self) -> Result<lapin::Queue> {
        let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
        let queue = self.channel.queue_declare(self.name.as_str().into(), passive, FieldTable::default());
        Ok(queue.await?)
    }

    async fn consume(&self) -> Result<lapin::Consumer> {
        let options = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
        let queue = self.name.as_str().into();
        Ok(self.channel.basic_consume(queue, "".into(), options, FieldTable::default()).await?)
    }
}

#[async_trait]
impl Queue for Durable {
    async fn declare(&self) -> Result<()> {
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString(self.queue_type.as_str().into()));
        let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        self.channel.queue_declare(self.name.as_str().into(), options, arguments).await?;
        Ok(())
    }

    /// Publishes a persistent, mandatory message.
    async fn publish(&self, number: u32) -> Result<()> {
        let properties = BasicProperties::default().with_delivery_mode(2).with_message_id(id(number).into());
        let (options, body) = (BasicPublishOptions { mandatory: true, immediate: false }, body());
        let published =
            self.channel.basic_publish("".into(), self.name.as_str().into(), options, &body, properties);
        match published.await?.await? {
            Confirmation::Ack(None) => Ok(()),
            other => Err(Error::new(format!("a message was not confirmed: {other:?}"))),
        }
    }

    /// AMQP acks have no reply, so they cannot be checked yet.
    async fn check_acknowledged(&self) -> Result<()> {
        Ok(())
    }

    /// Unacknowledged messages return to the queue when the consumer closes. A quorum queue may lose acks that were in
    /// flight at that moment, so up to one prefetch of messages may remain, each marked as redelivered.
    async fn check_closed(&self, prefetch: u16) -> Result<AckStats> {
        let deadline = Instant::now() + Duration::from_secs(10);
        while self.counts().await?.consumer_count() > 0 {
            if Instant::now() > deadline {
                return Err(Error::new("timed out waiting for the consumer to disconnect"));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let lost = self.counts().await?.message_count();
        if lost > u32::from(prefetch) {
            return Err(Error::new(format!("{lost} messages are still in the queue")));
        }
        // A quorum queue with a single active consumer refuses `basic.get`.
        let mut remaining = self.consume().await?.take(lost as usize);
        while let Some(message) = remaining.next().await {
            if !message?.redelivered {
                return Err(Error::new("a message was never delivered"));
            }
        }
        Ok(AckStats { lost, offset_commits: None })
    }

    async fn ids(&self) -> Result<BoxStream<'_, Result<String>>> {
        let consumer = self.consume().await?;
        let id = |message: lapin::message::Delivery| {
            message.properties.message_id().as_ref().map(ToString::to_string).unwrap_or_default()
        };
        Ok(consumer.map(move |message| Ok(id(message?))).boxed())
    }

    async fn remove(self: Box<Self>, dead_letters: Option<String>) -> Result<()> {
        for queue in std::iter::once(self.name.as_str()).chain(dead_letters.as_deref()) {
            self.channel.queue_delete(queue.into(), QueueDeleteOptions::default()).await?;
        }
        self.connection.close(200, "closed".into()).await?;
        Ok(())
    }
}

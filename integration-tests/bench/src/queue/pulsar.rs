use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use pulsar::consumer::Message;
use pulsar::{Consumer, Producer, ProducerOptions, Pulsar, SubType, TokioExecutor};
use test_servers::services::pulsar::{Operator, Start};
use tokio::sync::Mutex;
use tokio::task::block_in_place;

use super::Queue;
use crate::error::{Error, Result};
use crate::payload::{body, id};
use crate::plain::{CONSUMER, ID};
use crate::target::Target;

/// A non-partitioned topic. Its messages have no keys and are not batched.
pub(super) struct Topic {
    name: String,
    client: Pulsar<TokioExecutor>,
    /// Opened on the first publish, because the topic does not exist before `declare`.
    producer: Mutex<Option<Producer<TokioExecutor>>>,
    operator: Operator,
}

impl Topic {
    pub(super) async fn open(target: &Target, name: &str) -> Result<Self> {
        let (url, admin) = target.pulsar()?;
        let client = Pulsar::builder(url, TokioExecutor).build().await.map_err(|error| {
            Error::new(format!("Pulsar at {url}: {error}; start it with `cargo xtask services up pulsar`"))
        })?;
        Ok(Self {
            name: name.to_owned(),
            client,
            producer: Mutex::default(),
            operator: Operator::at(admin, None),
        })
    }

    async fn open_producer(&self) -> Result<Producer<TokioExecutor>> {
        // The client's queue is smaller than the number of publishes in flight.
        let options = ProducerOptions { block_queue_if_full: true, ..ProducerOptions::default() };
        Ok(self.client.producer().with_topic(&self.name).with_options(options).build().await?)
    }
}

#[async_trait]
impl Queue for Topic {
    async fn declare(&self) -> Result<()> {
        block_in_place(|| {
            self.operator.create_topic(&self.name, None)?;
            Ok(self.operator.create_subscription(&self.name, CONSUMER, Start::Earliest)?)
        })
    }

    async fn publish(&self, number: u32) -> Result<()> {
        let receipt = {
            let mut producer = self.producer.lock().await;
            let producer = match &mut *producer {
                Some(producer) => producer,
                none => none.insert(self.open_producer().await?),
            };
            let message = producer.create_message().with_content(body()).with_property(ID, id(number));
            message.send_non_blocking().await?
        };
        receipt.await?;
        Ok(())
    }

    async fn check_acknowledged(&self) -> Result<()> {
        match block_in_place(|| self.operator.backlog(&self.name, CONSUMER))?.entries {
            0 => Ok(()),
            backlog => Err(Error::new(format!(
                "{backlog} messages were counted as acknowledged but are in the backlog"
            ))),
        }
    }

    async fn ids(&self) -> Result<BoxStream<'_, Result<String>>> {
        let consumer: Consumer<Vec<u8>, TokioExecutor> = self
            .client
            .consumer()
            .with_topic(&self.name)
            .with_subscription(CONSUMER)
            // An exclusive subscription keeps delivering without acknowledgements.
            .with_subscription_type(SubType::Exclusive)
            .build()
            .await?;
        let id = |message: Message<Vec<u8>>| {
            let mut properties = message.payload.metadata.properties.into_iter();
            properties.find(|property| property.key == ID).map(|property| property.value).unwrap_or_default()
        };
        Ok(consumer.map(move |message| Ok(id(message?))).boxed())
    }

    async fn remove(self: Box<Self>, dead_letters: Option<String>) -> Result<()> {
        if let Some(mut producer) = self.producer.lock().await.take() {
            producer.close().await?;
        }
        for topic in std::iter::once(self.name.as_str()).chain(dead_letters.as_deref()) {
            block_in_place(|| self.operator.delete_topic(topic))?;
        }
        Ok(())
    }
}

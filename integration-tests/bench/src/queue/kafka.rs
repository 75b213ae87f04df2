use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Header, Headers as _, Message as _, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{Offset, TopicPartitionList};
use tokio::task::block_in_place;

use super::offset_commits::{Mark, TIMEOUT, end_offset};
use super::{AckStats, Queue};
use crate::error::{Error, Result};
use crate::payload::{body, id, key};
use crate::plain::{ID, group};
use crate::target::Target;

/// A topic of one partition.
pub(super) struct Topic {
    name: String,
    group: String,
    keys: u32,
    producer: FutureProducer,
    admin: AdminClient<DefaultClientContext>,
    /// Queries offsets without joining the group.
    inspector: BaseConsumer,
    mark: Mark,
}

impl Topic {
    pub(super) fn open(target: &Target, name: &str) -> Result<Self> {
        let group = group(name);
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", target.bootstrap());
        let producer = config
            .clone()
            .set("enable.idempotence", "true")
            .set("acks", "all")
            // Lingering would add to the latency of single messages.
            .set("linger.ms", "0")
            .create()?;
        let inspector = config
            .clone()
            .set("group.id", &group)
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            // The end of a partition is reported only after an empty fetch, which waits 500 ms by default.
            .set("fetch.wait.max.ms", "10")
            .create()?;
        let admin = config.create()?;
        Ok(Self {
            name: name.to_owned(),
            group,
            keys: target.keys,
            producer,
            admin,
            inspector,
            mark: Mark::default(),
        })
    }

    /// The number of uncommitted messages. Blocks.
    fn lag(&self) -> Result<i64> {
        let (low, end) = self.inspector.fetch_watermarks(&self.name, 0, TIMEOUT)?;
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition(&self.name, 0);
        let response = self.inspector.committed_offsets(partitions, TIMEOUT)?;
        Ok(match response.find_partition(&self.name, 0).map(|found| found.offset()) {
            Some(Offset::Offset(position)) => end - position,
            _ => end - low,
        })
    }

    async fn remove_group(&self) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let response = self.admin.delete_groups(&[&self.group], &AdminOptions::new()).await?;
            match response.into_iter().next() {
                // Its last member may still be leaving.
                Some(Err((_, Code::NonEmptyGroup))) if Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                // The group does not exist if nothing was consumed.
                None | Some(Ok(_) | Err((_, Code::GroupIdNotFound))) => return Ok(()),
                Some(Err((group, code))) => {
                    return Err(Error::new(format!("failed to delete group {group}: {code}")));
                }
            }
        }
    }
}

#[async_trait]
impl Queue for Topic {
    async fn declare(&self) -> Result<()> {
        let topic = NewTopic::new(&self.name, 1, TopicReplication::Fixed(-1));
        for created in self.admin.create_topics([&topic], &AdminOptions::new()).await? {
            created.map_err(|(topic, code)| Error::new(format!("failed to create topic {topic}: {code}")))?;
        }
        block_in_place(|| end_offset(&self.inspector, &self.name, 0)).map(drop)
    }

    async fn publish(&self, number: u32) -> Result<()> {
        let (id, key, body) = (id(number), key(number, self.keys), body());
        let headers = OwnedHeaders::new().insert(Header { key: ID, value: Some(&id) });
        let mut record = FutureRecord::to(&self.name).payload(&body).headers(headers);
        if let Some(key) = &key {
            record = record.key(key);
        }
        self.producer.send(record, TIMEOUT).await.map_err(|(error, _)| error)?;
        Ok(())
    }

    async fn mark(&mut self) -> Result<()> {
        self.mark = block_in_place(|| Mark::now(&self.inspector, &self.group))?;
        Ok(())
    }

    async fn check_acknowledged(&self) -> Result<()> {
        match block_in_place(|| self.lag())? {
            0 => Ok(()),
            lag => {
                Err(Error::new(format!("{lag} messages were counted as acknowledged but are not committed")))
            }
        }
    }

    /// A successful commit is never lost.
    async fn check_closed(&self, _prefetch: u16) -> Result<AckStats> {
        self.check_acknowledged().await?;
        let commits = block_in_place(|| self.mark.commits_since(&self.inspector, &self.group))?;
        Ok(AckStats { lost: 0, offset_commits: Some(commits) })
    }

    async fn ids(&self) -> Result<BoxStream<'_, Result<String>>> {
        let mut all = TopicPartitionList::new();
        all.add_partition_offset(&self.name, 0, Offset::Beginning)?;
        self.inspector.assign(&all)?;
        let next = || match block_in_place(|| self.inspector.poll(TIMEOUT))? {
            Err(KafkaError::PartitionEOF(_)) => None,
            Err(error) => Some(Err(error.into())),
            Ok(message) => Some(Ok(id_of(&message))),
        };
        Ok(stream::iter(std::iter::from_fn(next)).boxed())
    }

    async fn remove(self: Box<Self>, dead_letters: Option<String>) -> Result<()> {
        let topics: Vec<_> = std::iter::once(self.name.as_str()).chain(dead_letters.as_deref()).collect();
        for removed in self.admin.delete_topics(&topics, &AdminOptions::new()).await? {
            removed.map_err(|(topic, code)| Error::new(format!("failed to delete topic {topic}: {code}")))?;
        }
        self.remove_group().await?;
        // Closing a client waits for its threads.
        block_in_place(|| drop(self));
        Ok(())
    }
}

fn id_of(message: &BorrowedMessage<'_>) -> String {
    let mut headers = message.headers().into_iter().flat_map(|headers| headers.iter());
    let id = headers.find(|header| header.key == ID).and_then(|header| header.value);
    String::from_utf8_lossy(id.unwrap_or_default()).into_owned()
}

//! Inspects and deletes a Kafka topic, with clients that join no group and read no messages.

mod handshake;
mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;
use async_trait::async_trait;
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::{Offset, TopicPartitionList};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use self::server::Server;
use super::{BrokerAdmin, QueueState};
use crate::context::{CONSUMER, RunContext};
use crate::error::doing;
use crate::resource::Resource;

/// The timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between attempts to delete a group that still has a member.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Kafka {
    server: Server,
    clients: Arc<Clients>,
    topic: String,
    /// Whether the topic and the dead-letter topic are known to be deleted.
    is_removed: [AtomicBool; 2],
}

struct Clients {
    consumer: BaseConsumer,
    admin: AdminClient<DefaultClientContext>,
}

impl Drop for Kafka {
    /// Dropping a client blocks, which would stall the async runtime or an aborted cleanup.
    fn drop(&mut self) {
        let clients = Arc::clone(&self.clients);
        std::thread::spawn(move || drop(clients));
    }
}

impl Kafka {
    pub(super) async fn open(ctx: &RunContext) -> Result<Self, CommandError> {
        let server = Server::of_url(&ctx.broker)?;
        server.check_reachable(TIMEOUT).await?;
        let topic = ctx.queue();
        let clients = Arc::new(clients(&server, &topic).map_err(doing("creating Kafka clients"))?);
        Ok(Self { server, clients, topic, is_removed: Default::default() })
    }

    fn dead_letters(&self) -> String {
        format!("{}.dead", group(&self.topic))
    }

    async fn remove_topics(&self) -> KafkaResult<()> {
        let dead = self.dead_letters();
        let deleted = self.clients.admin.delete_topics(&[&self.topic, &dead], &options()).await?;
        let mut failed = Ok(());
        for deleted in deleted {
            let name = match deleted {
                Ok(name) | Err((name, Code::UnknownTopicOrPartition)) => name,
                Err((_, code)) => {
                    failed = Err(KafkaError::AdminOp(code));
                    continue;
                }
            };
            self.is_removed[usize::from(name == dead)].store(true, Ordering::Relaxed);
        }
        failed
    }

    /// A static member stays in its group until its session times out, and Kafka deletes only empty groups.
    async fn remove_group(&self) -> KafkaResult<()> {
        let group = group(&self.topic);
        loop {
            let deleted = self.clients.admin.delete_groups(&[&group], &options()).await?;
            match deleted.into_iter().find_map(Result::err) {
                None | Some((_, Code::GroupIdNotFound)) => return Ok(()),
                Some((
                    _,
                    Code::NonEmptyGroup
                    | Code::NotCoordinator
                    | Code::CoordinatorNotAvailable
                    | Code::CoordinatorLoadInProgress,
                )) => sleep(RETRY_INTERVAL).await,
                Some((_, code)) => return Err(KafkaError::AdminOp(code)),
            }
        }
    }
}

fn clients(server: &Server, topic: &str) -> KafkaResult<Clients> {
    let mut config = server.config();
    let admin = config.create()?;
    config.set("group.id", group(topic)).set("enable.auto.commit", "false");
    Ok(Clients { consumer: config.create()?, admin })
}

fn group(topic: &str) -> String {
    format!("{topic}.{CONSUMER}")
}

fn options() -> AdminOptions {
    AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT))
}

/// The group's lag. End offsets are read after committed offsets, so a concurrent publish can only overstate it.
fn lag(client: &BaseConsumer, topic: &str) -> KafkaResult<u64> {
    let metadata = client.fetch_metadata(Some(topic), TIMEOUT)?;
    let found = metadata.topics().iter().find(|found| found.name() == topic);
    let partitions = found.map_or_else(Vec::new, |found| found.partitions().iter().map(|p| p.id()).collect());
    if partitions.is_empty() {
        return Err(KafkaError::MetadataFetch(Code::UnknownTopicOrPartition));
    }
    let mut list = TopicPartitionList::new();
    for partition in partitions {
        list.add_partition(topic, partition);
    }
    let mut lag = 0;
    for entry in client.committed_offsets(list, TIMEOUT)?.elements() {
        entry.error()?;
        let (first, end) = client.fetch_watermarks(topic, entry.partition(), TIMEOUT)?;
        let next = match entry.offset() {
            Offset::Offset(next) => next,
            // Nothing was committed yet.
            _ => first,
        };
        lag += u64::try_from(end - next).unwrap_or(0);
    }
    Ok(lag)
}

#[async_trait]
impl BrokerAdmin for Kafka {
    async fn version(&self) -> String {
        let levels = match self.server.plaintext_address() {
            Some(address) => timeout(TIMEOUT, handshake::levels(address)).await.ok().flatten(),
            None => None,
        };
        let unknown = "of an unknown version (not reported by its protocol)";
        levels.map_or_else(|| unknown.to_owned(), |levels| format!("{unknown}; {levels}"))
    }

    async fn inspect(&self) -> Result<QueueState, CommandError> {
        let what = format!("reading the lag of Kafka group {} on {}", group(&self.topic), self.topic);
        let (clients, topic) = (Arc::clone(&self.clients), self.topic.clone());
        let task = spawn_blocking(move || lag(&clients.consumer, &topic));
        let lag = task.await.map_err(doing(what.clone()))?.map_err(doing(what))?;
        // A crashed member's messages are already part of the lag.
        Ok(QueueState { ready: lag, held: false })
    }

    async fn remove(&self) -> Result<(), CommandError> {
        let address = self.server.address();
        let what = format!("removing the topic {} from Kafka at {address}", self.topic);
        let topics = self.remove_topics().await.map_err(doing(what));
        let what = format!("removing the group {} from Kafka at {address}", group(&self.topic));
        topics.and(self.remove_group().await.map_err(doing(what)))
    }

    fn resources(&self) -> Vec<Resource> {
        let (at, cli_auth_args) = (self.server.address(), self.server.cli_auth_args());
        let resource = |kind: &str, program: &str, name: &str| Resource {
            what: format!("the {kind} {name} on Kafka at {at}"),
            command: format!(
                "{program} --bootstrap-server {}{cli_auth_args} --delete --{kind} {}",
                shell_quote(&at),
                shell_quote(name)
            ),
        };
        let topics = [self.topic.clone(), self.dead_letters()];
        let topics =
            topics.iter().zip(&self.is_removed).filter(|(_, is_removed)| !is_removed.load(Ordering::Relaxed));
        let topics = topics.map(|(topic, _)| resource("topic", "kafka-topics.sh", topic));
        topics.chain([resource("group", "kafka-consumer-groups.sh", &group(&self.topic))]).collect()
    }
}

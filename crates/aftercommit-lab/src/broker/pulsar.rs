//! A topic of Pulsar, looked at over its REST API: the lab subscribes to nothing.

mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use serde_json::Value;
use tokio::task::spawn_blocking;

pub(crate) use self::server::Error;
use self::server::Server;
use super::{Outside, Sight};
use crate::LabError;
use crate::context::{CONSUMER, Site};
use crate::resource::{Belonging, word};

/// How long the server may take for one answer.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Pulsar {
    server: Arc<Server>,
    topic: String,
    /// Whether the topic is divided into partitions, which are deleted in another way.
    partitioned: bool,
    /// Which of its topics are known to be removed.
    gone: [AtomicBool; 3],
}

impl Pulsar {
    pub(super) async fn open(site: &Site) -> Result<Self, LabError> {
        let server = Server::of_url(&site.broker)?;
        let pulsar = Self {
            partitioned: server.is_partitioned(),
            server: Arc::new(server),
            topic: site.queue(),
            gone: Default::default(),
        };
        let what = format!("asking Pulsar at {} for its version", pulsar.server.admin());
        pulsar.ask(what, Server::version).await?;
        Ok(pulsar)
    }

    async fn ask<T: Send + 'static>(
        &self,
        what: String,
        ask: impl FnOnce(&Server) -> Result<T, server::Error> + Send + 'static,
    ) -> Result<T, LabError> {
        let server = Arc::clone(&self.server);
        let asked = spawn_blocking(move || ask(&server));
        asked.await.map_err(LabError::doing(what.clone()))?.map_err(LabError::doing(what))
    }

    /// The topic, and those of its consumer for what is to come again and for dead letters.
    fn topics(&self) -> [(String, bool); 3] {
        let beside = |what: &str| (format!("{}.{CONSUMER}.{what}", self.topic), false);
        [(self.topic.clone(), self.partitioned), beside("retry"), beside("dead")]
    }
}

#[async_trait]
impl Outside for Pulsar {
    async fn version(&self) -> String {
        let what = "asking Pulsar for its version".to_owned();
        self.ask(what, Server::version).await.unwrap_or_else(|_| "unknown".to_owned())
    }

    async fn look(&self) -> Result<Sight, LabError> {
        let what = format!("asking Pulsar how far {CONSUMER} is in {}", self.topic);
        let stats = if self.partitioned { "partitioned-stats" } else { "stats" };
        let path =
            format!("{}/{stats}?getPreciseBacklog=true&perPartition=false", self.server.path(&self.topic));
        let text = self.ask(what.clone(), move |server| server.get(&path)).await?;
        let stats: Value = serde_json::from_str(&text).map_err(LabError::doing(what.clone()))?;
        let subscription = &stats["subscriptions"][CONSUMER];
        let number = |name: &str| subscription[name].as_u64();
        let (Some(backlog), Some(unacked)) = (number("msgBacklog"), number("unackedMessages")) else {
            return Err(LabError::failed(format!("{what}: the answer tells nothing of that subscription")));
        };
        let consumers = subscription["consumers"].as_array().map_or(0, Vec::len);
        Ok(Sight { ready: backlog, held: unacked > 0 || consumers > 0 })
    }

    /// What cannot be removed keeps nothing else from being removed; the first failure is told.
    async fn remove(&self) -> Result<(), LabError> {
        let mut removed = Ok(());
        for ((topic, partitioned), gone) in self.topics().into_iter().zip(&self.gone) {
            let what = format!("removing the topic {topic} from Pulsar at {}", self.server.admin());
            let asked = self.ask(what, move |server| server.delete(&topic, partitioned)).await;
            gone.store(asked.is_ok(), Ordering::Relaxed);
            removed = removed.and(asked);
        }
        removed
    }

    fn belongings(&self) -> Vec<Belonging> {
        let (at, access) = (self.server.admin(), self.server.access());
        let left = self.topics().into_iter().zip(&self.gone);
        let left = left.filter(|(_, gone)| !gone.load(Ordering::Relaxed)).map(|(topic, _)| topic);
        left.map(|(topic, partitioned)| {
            let name = self.server.name(&topic);
            let delete = if partitioned { "delete-partitioned-topic" } else { "delete" };
            Belonging {
                what: format!("the topic {name} on Pulsar at {at}"),
                command: format!(
                    "pulsar-admin --admin-url {}{access} topics {delete} --force {}",
                    word(at),
                    word(&name)
                ),
            }
        })
        .collect()
    }
}

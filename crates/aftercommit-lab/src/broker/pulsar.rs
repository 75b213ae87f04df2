//! Inspects and deletes a Pulsar topic through the REST API, without subscribing.

mod server;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;
use async_trait::async_trait;
use serde_json::Value;

use self::server::Server;
use super::{BrokerAdmin, QueueState};
use crate::context::{CONSUMER, RunContext};
use crate::error::{doing, failed};
use crate::resource::Resource;

/// The timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Pulsar {
    server: Server,
    topic: String,
    /// Partitioned topics use different endpoints.
    partitioned: bool,
    /// Which of [`topics`](Self::topics) are known to be deleted.
    is_removed: [AtomicBool; 3],
}

impl Pulsar {
    pub(super) async fn open(ctx: &RunContext) -> Result<Self, CommandError> {
        let server = Server::of_url(&ctx.broker)?;
        let pulsar = Self {
            partitioned: server.is_partitioned(),
            server,
            topic: ctx.queue(),
            is_removed: Default::default(),
        };
        let what = format!("reading the version of Pulsar at {}", pulsar.server.admin());
        pulsar.server.version().await.map_err(doing(what))?;
        Ok(pulsar)
    }

    /// The main, retry and dead-letter topics, each with whether it is partitioned.
    fn topics(&self) -> [(String, bool); 3] {
        let derived = |what: &str| (format!("{}.{CONSUMER}.{what}", self.topic), false);
        [(self.topic.clone(), self.partitioned), derived("retry"), derived("dead")]
    }
}

#[async_trait]
impl BrokerAdmin for Pulsar {
    async fn version(&self) -> String {
        self.server.version().await.unwrap_or_else(|_| "unknown".to_owned())
    }

    async fn inspect(&self) -> Result<QueueState, CommandError> {
        let what = format!("reading the backlog of Pulsar subscription {CONSUMER} on {}", self.topic);
        let stats = if self.partitioned { "partitioned-stats" } else { "stats" };
        let path =
            format!("{}/{stats}?getPreciseBacklog=true&perPartition=false", self.server.path(&self.topic));
        let text = self.server.get(&path).await.map_err(doing(what.clone()))?;
        let stats: Value = serde_json::from_str(&text).map_err(doing(what.clone()))?;
        let subscription = &stats["subscriptions"][CONSUMER];
        let number = |name: &str| subscription[name].as_u64();
        let (Some(backlog), Some(unacked)) = (number("msgBacklog"), number("unackedMessages")) else {
            return Err(failed(format!("{what}: the response has no statistics for that subscription")));
        };
        let consumers = subscription["consumers"].as_array().map_or(0, Vec::len);
        Ok(QueueState { ready: backlog, held: unacked > 0 || consumers > 0 })
    }

    /// Tries every topic, and returns the first error.
    async fn remove(&self) -> Result<(), CommandError> {
        let mut removed = Ok(());
        for ((topic, partitioned), is_removed) in self.topics().into_iter().zip(&self.is_removed) {
            let what = format!("removing the topic {topic} from Pulsar at {}", self.server.admin());
            let result = self.server.delete(&topic, partitioned).await.map_err(doing(what));
            is_removed.store(result.is_ok(), Ordering::Relaxed);
            removed = removed.and(result);
        }
        removed
    }

    fn resources(&self) -> Vec<Resource> {
        let (at, cli_auth_args) = (self.server.admin(), self.server.cli_auth_args());
        let left = self.topics().into_iter().zip(&self.is_removed);
        let left = left.filter(|(_, is_removed)| !is_removed.load(Ordering::Relaxed)).map(|(topic, _)| topic);
        left.map(|(topic, partitioned)| {
            let name = self.server.name(&topic);
            let delete = if partitioned { "delete-partitioned-topic" } else { "delete" };
            Resource {
                what: format!("the topic {name} on Pulsar at {at}"),
                command: format!(
                    "pulsar-admin --admin-url {}{cli_auth_args} topics {delete} --force {}",
                    shell_quote(at),
                    shell_quote(&name)
                ),
            }
        })
        .collect()
    }
}

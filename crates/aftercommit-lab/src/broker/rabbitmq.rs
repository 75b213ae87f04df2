//! A queue of RabbitMQ over an AMQP connection of the lab's own.

mod handshake;
mod server;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use lapin::options::{ExchangeDeleteOptions, QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::FieldTable;
use lapin::{Connection, ErrorKind};
use tokio::time::timeout;

use self::server::Server;
use super::{Outside, Sight};
use crate::LabError;
use crate::context::{CONSUMER, Site};
use crate::error::timed_out;
use crate::resource::{Belonging, word};

/// How long the server may take for one answer.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Rabbit {
    server: Server,
    connection: Connection,
    queue: String,
    gone: Gone,
}

/// What is known to be removed.
#[derive(Default)]
struct Gone {
    queue: AtomicBool,
    dead_letters: AtomicBool,
    exchange: AtomicBool,
}

impl Rabbit {
    pub(super) async fn open(site: &Site) -> Result<Self, LabError> {
        let server = Server::of_url(&site.broker)?;
        let connection = connect(&server).await?;
        Ok(Self { server, connection, queue: site.queue(), gone: Gone::default() })
    }

    fn dead_letters(&self) -> String {
        format!("{}.{CONSUMER}.dead", self.queue)
    }

    async fn remove_over(&self, connection: &Connection) -> lapin::Result<()> {
        let channel = connection.create_channel().await?;
        let queues = [(&self.queue, &self.gone.queue), (&self.dead_letters(), &self.gone.dead_letters)];
        for (queue, gone) in queues {
            channel.queue_delete(queue.as_str().into(), QueueDeleteOptions::default()).await?;
            gone.store(true, Ordering::Relaxed);
        }
        channel.exchange_delete(self.queue.as_str().into(), ExchangeDeleteOptions::default()).await?;
        self.gone.exchange.store(true, Ordering::Relaxed);
        connection.close(200, "".into()).await
    }
}

async fn connect(server: &Server) -> Result<Connection, LabError> {
    let place = server.address();
    let Ok(connected) = timeout(PATIENCE, server.connect()).await else {
        return Err(LabError::doing(format!("RabbitMQ at {place} does not answer within {PATIENCE:?}"))(
            timed_out(),
        ));
    };
    connected.map_err(|error| {
        let what = match error.kind() {
            ErrorKind::ProtocolError(_) => "refused access",
            _ => "cannot be reached",
        };
        LabError::doing(format!("RabbitMQ at {place} {what}"))(error)
    })
}

async fn within<T>(what: &str, call: impl Future<Output = lapin::Result<T>>) -> Result<T, LabError> {
    match timeout(PATIENCE, call).await {
        Ok(answer) => answer.map_err(LabError::doing(what)),
        Err(_) => Err(LabError::doing(format!("{what}: no answer within {PATIENCE:?}"))(timed_out())),
    }
}

#[async_trait]
impl Outside for Rabbit {
    async fn version(&self) -> String {
        let told = match self.server.plain() {
            Some(place) => timeout(PATIENCE, handshake::version(place)).await.ok().flatten(),
            None => None,
        };
        told.unwrap_or_else(|| "unknown".to_owned())
    }

    async fn look(&self) -> Result<Sight, LabError> {
        let what = format!("asking RabbitMQ how many messages are in {}", self.queue);
        let asking = async {
            let channel = self.connection.create_channel().await?;
            let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
            let queue =
                channel.queue_declare(self.queue.as_str().into(), passive, FieldTable::default()).await?;
            channel.close(200, "".into()).await?;
            Ok(queue)
        };
        let queue = within(&what, asking).await?;
        Ok(Sight { ready: queue.message_count().into(), held: queue.consumer_count() > 0 })
    }

    async fn remove(&self) -> Result<(), LabError> {
        let what = format!("removing the queue {} from RabbitMQ at {}", self.queue, self.server.address());
        if self.connection.status().connected() {
            return within(&what, self.remove_over(&self.connection)).await;
        }
        // The server was away in between, and may be back.
        let connection = connect(&self.server).await?;
        within(&what, self.remove_over(&connection)).await
    }

    fn belongings(&self) -> Vec<Belonging> {
        let vhost = self.server.vhost();
        let place = format!("on RabbitMQ at {}, virtual host {vhost}", self.server.address());
        let place =
            format!("{place}; on that machine, NODE being the broker's node name, such as rabbit@HOST");
        let queue = |name: &str| Belonging {
            what: format!("the queue {name} {place}"),
            command: format!("rabbitmqctl -n NODE --vhost {} delete_queue {}", word(vhost), word(name)),
        };
        let name = &self.queue;
        let delete = format!(
            "rabbit_exchange:delete(rabbit_misc:r(<<\"{vhost}\">>, exchange, <<\"{name}\">>), false, <<\"lab\">>)."
        );
        let exchange = Belonging {
            what: format!("the exchange {name} {place}"),
            command: format!("rabbitmqctl -n NODE eval {}", word(&delete)),
        };
        let all = [
            (&self.gone.queue, queue(name)),
            (&self.gone.dead_letters, queue(&self.dead_letters())),
            (&self.gone.exchange, exchange),
        ];
        let left = all.into_iter().filter(|(gone, _)| !gone.load(Ordering::Relaxed));
        left.map(|(_, belonging)| belonging).collect()
    }
}

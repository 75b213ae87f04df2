//! Inspects and deletes a RabbitMQ queue over a separate AMQP connection.

mod handshake;
mod server;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit::rabbitmq::driver::{LabClient, open_for_lab};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;
use async_trait::async_trait;
use lapin::ErrorKind;
use lapin::options::{ExchangeDeleteOptions, QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::FieldTable;
use tokio::time::timeout;

use self::server::Server;
use super::{BrokerAdmin, QueueState};
use crate::context::{CONSUMER, RunContext};
use crate::error::{doing, timed_out};
use crate::resource::Resource;

/// The timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Rabbit {
    server: Server,
    client: LabClient,
    queue: String,
    is_removed: Removed,
}

/// What is known to be deleted.
#[derive(Default)]
struct Removed {
    queue: AtomicBool,
    dead_letters: AtomicBool,
    exchange: AtomicBool,
}

impl Rabbit {
    pub(super) async fn open(ctx: &RunContext) -> Result<Self, CommandError> {
        let server = Server::of_url(&ctx.broker)?;
        let client = connect(&server).await?;
        Ok(Self { server, client, queue: ctx.queue(), is_removed: Removed::default() })
    }

    const fn connection(&self) -> &lapin::Connection {
        self.client.connection()
    }

    fn dead_letters(&self) -> String {
        format!("{}.{CONSUMER}.dead", self.queue)
    }

    async fn remove_with(&self, connection: &lapin::Connection) -> lapin::Result<()> {
        let channel = connection.create_channel().await?;
        let queues =
            [(&self.queue, &self.is_removed.queue), (&self.dead_letters(), &self.is_removed.dead_letters)];
        for (queue, is_removed) in queues {
            channel.queue_delete(queue.as_str().into(), QueueDeleteOptions::default()).await?;
            is_removed.store(true, Ordering::Relaxed);
        }
        channel.exchange_delete(self.queue.as_str().into(), ExchangeDeleteOptions::default()).await?;
        self.is_removed.exchange.store(true, Ordering::Relaxed);
        connection.close(200, "".into()).await
    }
}

async fn connect(server: &Server) -> Result<LabClient, CommandError> {
    let address = server.address();
    let Ok(connected) = timeout(TIMEOUT, open_for_lab(&server.config)).await else {
        return Err(timed_out(format!("RabbitMQ at {address} did not respond within {TIMEOUT:?}")));
    };
    connected.map_err(doing("connecting to RabbitMQ"))?.map_err(|error| {
        let what = match error.kind() {
            ErrorKind::ProtocolError(_) => "refused access",
            _ => "cannot be reached",
        };
        doing(format!("RabbitMQ at {address} {what}"))(error)
    })
}

async fn with_timeout<T>(
    what: &str,
    call: impl Future<Output = lapin::Result<T>>,
) -> Result<T, CommandError> {
    match timeout(TIMEOUT, call).await {
        Ok(response) => response.map_err(doing(what)),
        Err(_) => Err(timed_out(format!("{what}: no response within {TIMEOUT:?}"))),
    }
}

#[async_trait]
impl BrokerAdmin for Rabbit {
    async fn version(&self) -> String {
        let version = match self.server.plaintext_address() {
            Some(address) => timeout(TIMEOUT, handshake::version(address)).await.ok().flatten(),
            None => None,
        };
        version.unwrap_or_else(|| "unknown".to_owned())
    }

    async fn inspect(&self) -> Result<QueueState, CommandError> {
        let what = format!("reading the depth of RabbitMQ queue {}", self.queue);
        let query = async {
            let channel = self.connection().create_channel().await?;
            let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
            let queue =
                channel.queue_declare(self.queue.as_str().into(), passive, FieldTable::default()).await?;
            channel.close(200, "".into()).await?;
            Ok(queue)
        };
        let queue = with_timeout(&what, query).await?;
        Ok(QueueState { ready: queue.message_count().into(), held: queue.consumer_count() > 0 })
    }

    async fn remove(&self) -> Result<(), CommandError> {
        let what = format!("removing the queue {} from RabbitMQ at {}", self.queue, self.server.address());
        if self.connection().status().connected() {
            return with_timeout(&what, self.remove_with(self.connection())).await;
        }
        // The connection was lost, but the server may be available again.
        let client = connect(&self.server).await?;
        with_timeout(&what, self.remove_with(client.connection())).await
    }

    fn resources(&self) -> Vec<Resource> {
        let vhost = self.server.vhost();
        let address = format!("on RabbitMQ at {}, virtual host {vhost}", self.server.address());
        let address =
            format!("{address}; run the command on that host, with NODE set to a node name like rabbit@HOST");
        let queue = |name: &str| Resource {
            what: format!("the queue {name} {address}"),
            command: format!(
                "rabbitmqctl -n NODE --vhost {} delete_queue {}",
                shell_quote(vhost),
                shell_quote(name)
            ),
        };
        let name = &self.queue;
        let delete = format!(
            "rabbit_exchange:delete(rabbit_misc:r(<<\"{vhost}\">>, exchange, <<\"{name}\">>), false, <<\"lab\">>)."
        );
        let exchange = Resource {
            what: format!("the exchange {name} {address}"),
            command: format!("rabbitmqctl -n NODE eval {}", shell_quote(&delete)),
        };
        let all = [
            (&self.is_removed.queue, queue(name)),
            (&self.is_removed.dead_letters, queue(&self.dead_letters())),
            (&self.is_removed.exchange, exchange),
        ];
        let left = all.into_iter().filter(|(is_removed, _)| !is_removed.load(Ordering::Relaxed));
        left.map(|(_, resource)| resource).collect()
    }
}

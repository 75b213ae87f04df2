//! Publishes with publisher confirms.

mod exchange_probe;
mod lane;
mod outcome;
mod supervisor;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit_core::{BrokerError, Destination, Outgoing, PublishError, Publisher, Receipt, Signal};
use async_trait::async_trait;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::config::Config;
use crate::message::prepare;
use supervisor::{Command, Supervisor};

/// How many publishes can queue for the supervisor before callers have to wait.
const QUEUE_CAPACITY: usize = 64;

/// A handle to the task that owns one connection and its confirm-mode channel.
pub(crate) struct RabbitPublisher {
    config: Arc<Config>,
    commands: mpsc::Sender<Command>,
    state: Signal,
    nonces: Nonces,
}

impl RabbitPublisher {
    pub(crate) async fn open(config: Arc<Config>) -> Result<Self, BrokerError> {
        let state = Signal::new("rabbitmq publisher", "connecting");
        let (commands, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let supervisor = Supervisor::open(Arc::clone(&config), state.clone()).await?;
        // The task ends when this publisher, the only sender of commands, is dropped.
        tokio::spawn(supervisor.run(receiver));
        Ok(Self { config, commands, state, nonces: Nonces::new() })
    }

    async fn submit(&self, command: Command, response: ReplyReceiver) -> Result<Receipt, PublishError> {
        let destination = command.destination.clone();
        let submission = async {
            self.commands.send(command).await.ok()?;
            response.await.ok()
        };
        let unknown = |reason| PublishError::Unknown { destination, reason, source: None };
        match timeout(self.config.publish_deadline, submission).await {
            Ok(Some(response)) => response,
            Ok(None) => Err(unknown("the channel was closed before the confirm arrived".to_owned())),
            Err(_) => {
                let why = self.state.reason().map(|reason| format!(" ({reason})")).unwrap_or_default();
                Err(unknown(format!("no confirm within {:?}{why}", self.config.publish_deadline)))
            }
        }
    }
}

type ReplyReceiver = oneshot::Receiver<Result<Receipt, PublishError>>;

#[async_trait]
impl Publisher for RabbitPublisher {
    async fn publish(&self, message: Outgoing) -> Result<Receipt, PublishError> {
        let found = message.message.body.as_ref().map_or(0, bytes::Bytes::len);
        let max = self.config.max_message_size;
        if found > max {
            let reason = format!("the body has {found} bytes; the maximum is {max}");
            return Err(PublishError::TooLarge { destination: message.destination, reason });
        }
        let nonce = self.nonces.next();
        let prepared = match prepare(&message, &nonce) {
            Ok(prepared) => prepared,
            Err(unsendable) => return Err(refused(message.destination, unsendable.to_string())),
        };
        let (reply, response) = oneshot::channel();
        self.submit(Command { destination: message.destination, prepared, nonce, reply }, response).await
    }
}

const fn refused(destination: Destination, reason: String) -> PublishError {
    PublishError::Refused { destination, reason, later: false }
}

/// Generates unique publish identifiers. The random prefix keeps other publishers' values from colliding.
struct Nonces {
    prefix: u64,
    next: AtomicU64,
}

impl Nonces {
    fn new() -> Self {
        Self { prefix: rand::random(), next: AtomicU64::new(0) }
    }

    fn next(&self) -> String {
        format!("{:016x}-{:x}", self.prefix, self.next.fetch_add(1, Ordering::Relaxed))
    }
}

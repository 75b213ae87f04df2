//! Publishes with publisher confirms.

mod command;
mod exchange_probe;
mod lane;
mod outcome;
mod supervisor;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit_core::{BrokerError, Destination, Outgoing, PublishError, Publisher, Receipt, Signal};
use async_trait::async_trait;
use futures_util::future::join_all;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::unconstrained;
use tokio::time::timeout;

use crate::config::Config;
use crate::message::prepare;
use crate::topology::QueueSettings;
use command::Command;
use supervisor::Supervisor;

/// How many publishes can queue for the supervisor before callers have to wait.
const QUEUE_CAPACITY: usize = 64;
/// Headers of this size fit the smallest frame that AMQP allows.
const MIN_FRAME_PAYLOAD: usize = 4088;

/// A handle to the task that owns one connection and its confirm-mode channel.
pub(crate) struct RabbitPublisher {
    config: Arc<Config>,
    /// The lock is fair, and keeps the order of the calls. A full channel admits its waiting senders in any order.
    commands: Mutex<mpsc::Sender<Command>>,
    state: Signal,
    nonces: Nonces,
    /// By queue: whether it is a quorum queue without a length limit.
    accepts_all: Mutex<HashMap<String, bool>>,
}

impl RabbitPublisher {
    pub(crate) async fn open(config: Arc<Config>) -> Result<Self, BrokerError> {
        let state = Signal::new("rabbitmq publisher", "connecting");
        let (commands, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let supervisor = Supervisor::open(Arc::clone(&config), state.clone()).await?;
        // The task ends when this publisher, the only sender of commands, is dropped.
        tokio::spawn(supervisor.run(receiver));
        let commands = Mutex::new(commands);
        Ok(Self { config, commands, state, nonces: Nonces::new(), accepts_all: Mutex::default() })
    }

    fn check_body(&self, message: &Outgoing) -> Result<(), PublishError> {
        let found = message.message.body.as_ref().map_or(0, bytes::Bytes::len);
        let max = self.config.max_message_size();
        if found > max {
            let reason = format!(
                "the body has {found} bytes; the maximum is {max}, which max_message_size in the broker URL sets"
            );
            return Err(PublishError::TooLarge { destination: message.destination.clone(), reason });
        }
        Ok(())
    }

    fn command(&self, message: &Outgoing) -> Result<(Command, ReplyReceiver), PublishError> {
        self.check_body(message)?;
        let destination = message.destination.clone();
        let nonce = self.nonces.next();
        let prepared = match prepare(message, &nonce) {
            Ok(prepared) => prepared,
            Err(unsendable) => return Err(refused(destination, unsendable.to_string())),
        };
        let (reply, response) = oneshot::channel();
        Ok((Command { destination, prepared, nonce, reply, following: Vec::new() }, response))
    }

    async fn accepts_all(&self, queue: &str) -> bool {
        let mut known = self.accepts_all.lock().await;
        if let Some(accepts) = known.get(queue) {
            return *accepts;
        }
        let accepts = QueueSettings::new(Arc::clone(&self.config)).is_unbounded_quorum(queue).await;
        *known.entry(queue.to_owned()).or_insert(accepts)
    }

    /// `command` is `None` for a publish that follows another.
    async fn submit(
        &self,
        destination: Destination,
        command: Option<Command>,
        response: ReplyReceiver,
    ) -> Result<Receipt, PublishError> {
        let submission = async {
            if let Some(command) = command {
                // A task that has used up its budget would otherwise yield before it has a place in the queue.
                unconstrained(self.commands.lock()).await.send(command).await.ok()?;
            }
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
        let (command, response) = self.command(&message)?;
        self.submit(message.destination, Some(command), response).await
    }

    async fn check_size(&self, message: &Outgoing) -> Result<(), PublishError> {
        self.check_body(message)
    }

    fn max_message_size(&self) -> Option<usize> {
        Some(self.config.max_message_size())
    }

    /// A quorum queue stores the publishes of one channel in order, and rejects single ones only at a length limit.
    ///
    /// An AMQP transaction cannot replace this: RabbitMQ 4.2 reports its commit even if a full quorum queue rejected the messages.
    async fn publish_in_order(&self, messages: &[Outgoing]) -> Option<Vec<Result<Receipt, PublishError>>> {
        let to = &messages.first()?.destination;
        let is_one_queue = to.name.is_empty() && messages.iter().all(|message| message.destination == *to);
        if !is_one_queue || !self.accepts_all(&to.routing_key).await {
            return None;
        }
        let sendable = |message| {
            self.command(message).ok().filter(|(it, _)| it.prepared.header_len <= MIN_FRAME_PAYLOAD)
        };
        let (mut following, responses): (Vec<_>, Vec<_>) =
            messages.iter().map(sendable).collect::<Option<_>>()?;
        let first = following.remove(0);
        let mut first = Some(Command { following, ..first });
        Some(
            join_all(responses.into_iter().map(|response| self.submit(to.clone(), first.take(), response)))
                .await,
        )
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

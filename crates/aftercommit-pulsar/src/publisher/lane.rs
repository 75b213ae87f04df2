//! Publishes to one topic or partition, opening a new session whenever one is lost.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Signal;
use pulsar::CommandSendReceipt;
use pulsar::producer::Message;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::outcome::Failure;
use super::retention::RetentionCheck;
use super::session::{Sent, Session, is_transient};
use crate::config::Config;
use crate::topic::Topic;

/// How many publishes can queue for the lane before callers have to wait.
const QUEUE_CAPACITY: usize = 64;
/// How long an unused producer stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Lane {
    commands: mpsc::Sender<Command>,
    /// A fair lock, which keeps the order of the calls. A full channel admits its waiting senders in any order.
    sending: Arc<Mutex<()>>,
    /// Why there is no session, if there is none.
    state: Signal,
}

/// A publish request sent to the supervisor.
struct Command {
    message: Message,
    submitted: Instant,
    deadline: Instant,
    reply: oneshot::Sender<Result<Sent, Failure>>,
}

impl Lane {
    pub(super) fn start(config: Arc<Config>, topic: Topic) -> Self {
        let (commands, waiting) = mpsc::channel(QUEUE_CAPACITY);
        let state = Signal::new("pulsar publisher", "connecting");
        let supervisor = Supervisor {
            config,
            topic,
            state: state.clone(),
            session: None,
            retention: RetentionCheck::default(),
        };
        // The task ends when it is idle, or when the publisher and its senders are dropped.
        tokio::spawn(supervisor.run(waiting));
        Self { commands, sending: Arc::default(), state }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.commands.is_closed()
    }

    /// Sends a message and waits for its receipt. Returns the message as `Err` if the lane has stopped.
    #[expect(clippy::result_large_err, reason = "the caller sends the message again")]
    pub(super) async fn send(
        &self,
        message: Message,
        deadline: Instant,
    ) -> Result<Result<CommandSendReceipt, Failure>, Message> {
        let (reply, response) = oneshot::channel();
        let command = Command { message, submitted: Instant::now(), deadline, reply };
        let submission = async {
            // A task that has used up its budget would otherwise yield before it has a place in the queue.
            let _sending = unconstrained(self.sending.lock()).await;
            self.commands.send(command).await
        };
        match timeout_at(deadline, submission).await {
            Ok(Ok(())) => Ok(self.await_receipt(response, deadline).await),
            Ok(Err(mpsc::error::SendError(command))) => Err(command.message),
            Err(_) => Ok(Err(self.timed_out())),
        }
    }

    async fn await_receipt(
        &self,
        response: oneshot::Receiver<Result<Sent, Failure>>,
        deadline: Instant,
    ) -> Result<CommandSendReceipt, Failure> {
        let sent = match timeout_at(deadline, response).await {
            Ok(Ok(sent)) => sent?,
            // The supervisor also checks the deadline, and drops commands that it cannot send in time.
            Ok(Err(_)) | Err(_) => return Err(self.timed_out()),
        };
        let Sent { receipt, closed } = sent;
        tokio::select! {
            biased;
            receipt = receipt => receipt.map_err(Failure::from_library),
            () = closed.cancelled() => Err(Failure::Ended),
            () = sleep_until(deadline) => {
                // A connection that has missed a receipt is not used for further messages.
                closed.cancel();
                Err(self.timed_out())
            }
        }
    }

    fn timed_out(&self) -> Failure {
        Failure::timed_out(self.state.reason())
    }
}

/// The task that owns the producer.
struct Supervisor {
    config: Arc<Config>,
    topic: Topic,
    state: Signal,
    session: Option<Session>,
    retention: RetentionCheck,
}

impl Supervisor {
    async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        loop {
            let closed = self.session.as_ref().map(|session| session.closed.clone());
            tokio::select! {
                biased;
                () = ended(closed) => self.end(),
                command = commands.recv() => {
                    let Some(command) = command else { return };
                    self.serve(command).await;
                }
                // Commands that are already queued are still served.
                () = sleep(IDLE_TIMEOUT), if !commands.is_closed() => {
                    debug!(topic = %self.topic, "closing the idle producer");
                    commands.close();
                }
            }
        }
    }

    /// Drops the producer before the library can recreate it.
    fn end(&mut self) {
        if self.session.take().is_some() {
            let reason = "the broker closed the producer, or the connection was lost";
            warn!(topic = %self.topic, reason, "publisher lost its producer");
            self.state.set_down(reason);
        }
    }

    /// Passes a message to the session, reconnecting as needed until the deadline.
    async fn serve(&mut self, command: Command) {
        let Command { message, submitted, deadline, reply } = command;
        let mut backoff = MIN_BACKOFF;
        while !reply.is_closed() && Instant::now() < deadline {
            match self.session(submitted, deadline).await {
                Ok(session) => {
                    if let Some(sent) = session.send(message.clone(), deadline).await {
                        // The caller may have timed out.
                        let _ = reply.send(Ok(sent));
                        return;
                    }
                    self.end();
                }
                Err(failure) if is_transient(&failure) => {
                    self.state.set_down(failure.to_string());
                    tokio::select! {
                        () = sleep(backoff) => {}
                        () = sleep_until(deadline) => {}
                    }
                    backoff = (backoff * 2).min(MAX_BACKOFF);
                }
                Err(failure) => {
                    let _ = reply.send(Err(failure));
                    return;
                }
            }
        }
        // The caller reports the timeout from its own deadline.
    }

    /// Returns a session on a partition that will keep the message.
    async fn session(&mut self, submitted: Instant, deadline: Instant) -> Result<&mut Session, Failure> {
        if self.session.as_ref().is_some_and(|session| session.closed.is_cancelled()) {
            self.end();
        }
        let session = if let Some(session) = self.session.take() {
            session
        } else {
            // The topic may have been deleted and created again.
            self.retention = RetentionCheck::default();
            Session::open(&self.config, &self.topic, deadline).await?
        };
        let session = self.session.insert(session);
        self.retention.verify(&self.config, &self.topic, submitted, deadline).await?;
        self.state.set_up();
        Ok(session)
    }
}

async fn ended(closed: Option<CancellationToken>) {
    match closed {
        Some(closed) => closed.cancelled().await,
        None => std::future::pending().await,
    }
}

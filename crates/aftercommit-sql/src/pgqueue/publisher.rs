//! Publishes in batches. The messages that arrive during one commit share the next.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aftercommit_core::driver::facts::HEARTBEAT_INTERVAL;
use aftercommit_core::driver::{QueueTables, chain, inert};
use aftercommit_core::{BoxError, Destination, Fault, Message, StoreError};
use aftercommit_queue::{Envelope, MessageWriter, Routed};
use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::client::Client;
use super::handover::{CLOSED, REOPEN, Registration};
use super::routing::{self, Copies, Routing, as_delivered};
use crate::dialect::postgres::prepared::Literal;

const MAX_MESSAGES: usize = 1000;

/// No further message joins a batch whose messages have this many bytes.
const MAX_BYTES: usize = 4 << 20;

/// Nor does one that would give it more than this with all copies. A larger message is sent alone, and gets the deadline once more
/// for each multiple of this size.
const MAX_COPIED_BYTES: usize = 16 << 20;

/// How often a batch is routed again because the routes have changed.
const ROUTING_ATTEMPTS: usize = 5;

static INSERT: LazyLock<String> = LazyLock::new(|| {
    routing::insert(
        "SELECT number, first_queue, last_queue, convert_from(decode(substr(envelope, 2), 'hex'), 'UTF8') AS envelope, \
         decode(substr(key, 2), 'hex') AS key, decode(substr(body, 2), 'hex') AS body \
         FROM unnest($3::int[], $4::int[], $5::text[], $6::text[], $7::text[]) \
         WITH ORDINALITY AS sent (first_queue, last_queue, envelope, key, body, number)",
    )
});

/// The publishers of one broker handle share it, and its task ends with the last of them.
pub(super) struct BatchWriter {
    requests: mpsc::UnboundedSender<Request>,
    client: Arc<Client>,
    deadline: Duration,
    batch_due: Arc<Mutex<Instant>>,
}

struct Request {
    destination: Destination,
    message: Message,
    size: usize,
    /// The position and the routing with which an earlier call has stored it, after that call's deadline.
    stored: Option<(i64, Arc<Routing>)>,
    caller: oneshot::Sender<Result<Routed, Arc<StoreError>>>,
}

impl BatchWriter {
    pub(super) fn spawn(client: Arc<Client>, registration: Registration, deadline: Duration) -> Self {
        let (requests, receiver) = mpsc::unbounded_channel();
        let batch_due = Arc::new(Mutex::new(Instant::now()));
        let task = Task {
            client: Arc::clone(&client),
            requests: receiver,
            waiting: VecDeque::new(),
            deadline,
            batch_due: Arc::clone(&batch_due),
        };
        tokio::spawn(task.run(registration));
        Self { requests, client, deadline, batch_due }
    }

    /// It is not once its runtime has shut down.
    pub(super) fn is_running(&self) -> bool {
        !self.requests.is_closed()
    }
}

#[async_trait]
impl MessageWriter for BatchWriter {
    async fn write(&self, destination: Destination, envelope: Envelope) -> Result<Routed, BoxError> {
        const INTERRUPTED: &str = "the runtime shut down before the publish was confirmed";
        let size = envelope.size();
        let message = as_delivered(envelope.message, &destination);
        let (caller, mut response) = oneshot::channel();
        self.requests
            .send(Request { destination, message, size, stored: None, caller })
            .map_err(|_| INTERRUPTED)?;
        let mut due = Instant::now() + self.deadline;
        // The wait behind other batches does not count while they commit in time.
        while Instant::now() < due {
            if let Ok(response) = timeout_at(due, &mut response).await {
                return Ok(response.map_err(|_| INTERRUPTED)??);
            }
            due = *self.batch_due.lock();
        }
        let reason = format!(
            "PostgreSQL at {} did not commit within {:?}; check the server and its synchronous standbys",
            self.client.address(),
            self.deadline
        );
        Err(reason.into())
    }

    fn queue_tables(&self) -> Option<QueueTables> {
        Some(QueueTables::new(Arc::clone(&self.client)))
    }
}

/// Sends one batch at a time. It waits for each response even after the deadline, because the commit may still succeed.
struct Task {
    client: Arc<Client>,
    requests: mpsc::UnboundedReceiver<Request>,
    waiting: VecDeque<Request>,
    deadline: Duration,
    /// The deadline of the last batch that was sent.
    batch_due: Arc<Mutex<Instant>>,
}

/// The first waiting requests, as one statement.
struct Batch<'a> {
    /// For each request, its number within the statement, or its result if it needs no row.
    routed: Vec<Result<i64, Routed>>,
    messages: Vec<&'a Message>,
    copies: Copies<'a>,
}

impl Task {
    async fn run(mut self, registration: Registration) {
        let mut heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        loop {
            if Instant::now() >= heartbeat_at {
                // Publishes report an unavailable database.
                if let Err(error) = registration.renew(&self.client).await {
                    tracing::debug!(error = %inert(chain(&error)), "failed to record the publisher's heartbeat");
                }
                heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            }
            if self.waiting.is_empty() {
                match timeout_at(heartbeat_at, self.requests.recv()).await {
                    Ok(Some(request)) => self.waiting.push_back(request),
                    Ok(None) => return registration.end(&self.client).await,
                    Err(_) => continue,
                }
            }
            self.receive();
            // A message whose caller has timed out will be sent again.
            self.waiting.retain(|request| !request.caller.is_closed());
            if let Err(error) = self.publish_batch().await {
                // The later requests must not overtake those of the batch.
                let error = Arc::new(error);
                for request in self.waiting.drain(..) {
                    // The caller may have been cancelled.
                    let _ = request.caller.send(Err(Arc::clone(&error)));
                }
            }
        }
    }

    fn receive(&mut self) {
        self.waiting.extend(std::iter::from_fn(|| self.requests.try_recv().ok()));
    }

    async fn publish_batch(&mut self) -> Result<(), StoreError> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        for _ in 0..ROUTING_ATTEMPTS {
            let routing = self.client.routing().await?;
            let Some(results) = self.insert(&routing).await? else {
                self.client.forget_routing_unless(None);
                continue;
            };
            self.respond(results, &routing);
            return Ok(());
        }
        Err(StoreError::new(Fault::Conflict, "the routes kept changing during the publish"))
    }

    /// Returns the results of the first requests, or `None` if the routing is outdated.
    async fn insert(&self, routing: &Routing) -> Result<Option<Vec<Routed>>, StoreError> {
        if routing.fingerprint.is_empty() {
            return Ok(Some(vec![Routed::NoExchange; self.waiting.len()]));
        }
        let batch = if routing.is_open { Batch::of(&self.waiting, routing) } else { Batch::of([], routing) };
        let extra_time = self
            .deadline
            .saturating_mul((batch.copies.bytes / MAX_COPIED_BYTES).try_into().unwrap_or(u32::MAX));
        *self.batch_due.lock() = Instant::now() + self.deadline + extra_time;
        let rows = self.client.publish(&INSERT, &batch.arguments(routing), extra_time).await;
        let Some((base,)): Option<(i64,)> = super::error::unless_unmigrated(rows)?.pop() else {
            return Ok(None);
        };
        if !routing.is_open {
            return Err(StoreError::new(Fault::Unavailable, format!("{CLOSED}; {REOPEN}")));
        }
        self.client.notify(&batch.copies.queues);
        let result = |routed: Result<i64, Routed>| {
            routed.map_or_else(|known| known, |number| Routed::Stored(base + number))
        };
        Ok(Some(batch.routed.into_iter().map(result).collect()))
    }

    /// If a caller has timed out and sent its message again meanwhile, the second call gets the result of the first.
    fn respond(&mut self, results: Vec<Routed>, routing: &Arc<Routing>) {
        let batch: Vec<Request> = self.waiting.drain(..results.len()).collect();
        self.receive();
        for (Request { destination, message, caller, .. }, result) in batch.into_iter().zip(results) {
            let is_unreceived = caller.send(Ok(result)).is_err();
            let Routed::Stored(position) = result else { continue };
            if !is_unreceived || message.id.is_none() {
                continue;
            }
            let is_repeated = |later: &&mut Request| {
                later.message.id == message.id
                    && later.destination == destination
                    && later.message.body == message.body
            };
            for later in self.waiting.iter_mut().filter(is_repeated) {
                later.stored = Some((position, Arc::clone(routing)));
            }
        }
    }
}

impl<'a> Batch<'a> {
    fn of(requests: impl IntoIterator<Item = &'a Request>, routing: &'a Routing) -> Self {
        let mut batch = Self { routed: Vec::new(), messages: Vec::new(), copies: Copies::default() };
        let mut bytes = 0;
        let mut number = 0;
        for request in requests.into_iter().take(MAX_MESSAGES) {
            // With other routes, a queue may lack the first copy.
            let stored =
                request.stored.as_ref().filter(|(_, earlier)| earlier.fingerprint == routing.fingerprint);
            let queues = match stored {
                Some((position, _)) => Err(Routed::Stored(*position)),
                None => routing.queues_of(&request.destination),
            };
            let queues = match queues {
                Ok(queues) => queues,
                Err(result) => {
                    batch.routed.push(Err(result));
                    continue;
                }
            };
            let copied_bytes = batch.copies.bytes + Copies::weight(request.size, &queues);
            let is_full = bytes >= MAX_BYTES || copied_bytes > MAX_COPIED_BYTES;
            if is_full && number > 0 {
                break;
            }
            bytes += request.size;
            number += 1;
            batch.routed.push(Ok(number));
            batch.messages.push(&request.message);
            batch.copies.add(request.size, queues);
        }
        batch
    }

    /// The arguments of [`INSERT`].
    fn arguments(&self, routing: &Routing) -> [Literal; 7] {
        let messages = || self.messages.iter();
        [
            Literal::text(&routing.fingerprint),
            Literal::array(&self.copies.queues),
            Literal::integers(&self.copies.first_queues),
            Literal::integers(&self.copies.last_queues),
            Literal::hex_array(messages().map(|message| Some(routing::envelope(message)))),
            Literal::hex_array(messages().map(|message| message.key.as_ref())),
            Literal::hex_array(messages().map(|message| message.body.as_ref())),
        ]
    }
}

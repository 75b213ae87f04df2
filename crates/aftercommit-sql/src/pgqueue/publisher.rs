//! Publishes in batches. The messages that arrive during one commit share the next.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::facts::HEARTBEAT_INTERVAL;
use aftercommit_core::driver::{chain, inert, message};
use aftercommit_core::{BoxError, Destination, Fault, Message, Origin, StoreError};
use aftercommit_queue::{Envelope, MessageWriter, Routed};
use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::client::{Client, array};
use super::error::unless_unmigrated;
use super::handover::{CLOSED, REOPEN, Registration};
use crate::dialect::postgres::prepared::Literal;

/// Publishers take turns with this lock, so positions commit in their order, and a closed broker gets no further message.
pub(super) const LOCK: &str = "publishers";

const MAX_MESSAGES: usize = 1000;

/// No further message joins a batch of this many bytes.
const MAX_BYTES: usize = 4 << 20;

/// The publishers of one broker handle share it, and its task ends with the last of them.
pub(super) struct BatchWriter {
    requests: mpsc::UnboundedSender<Request>,
    address: String,
}

struct Request {
    destination: Destination,
    message: Message,
    size: usize,
    caller: oneshot::Sender<Result<Routed, Arc<StoreError>>>,
}

impl BatchWriter {
    pub(super) fn spawn(client: Arc<Client>, registration: Registration) -> Self {
        let (requests, receiver) = mpsc::unbounded_channel();
        let address = client.address();
        tokio::spawn(run(client, registration, receiver));
        Self { requests, address }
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
        let (caller, response) = oneshot::channel();
        self.requests.send(Request { destination, message, size, caller }).map_err(|_| INTERRUPTED)?;
        Ok(response.await.map_err(|_| INTERRUPTED)??)
    }

    fn describe_timeout(&self, deadline: Duration) -> String {
        format!(
            "PostgreSQL at {} did not commit within {deadline:?}; check the server and its synchronous standbys",
            self.address
        )
    }
}

/// Leaves out what an earlier broker has added to the message.
fn as_delivered(sent: Message, destination: &Destination) -> Message {
    let mut message = Message::default();
    message.id = sent.id;
    message.event_type = sent.event_type;
    message.schema_version = sent.schema_version;
    message.aggregate_id = sent.aggregate_id;
    message.trace_id = sent.trace_id;
    message.correlation_id = sent.correlation_id;
    message.occurred_at = sent.occurred_at;
    message.key = sent.key;
    message.headers = sent.headers;
    message.native = sent.native;
    message.body = sent.body;
    message.origin =
        Origin { routing_key: Some(destination.routing_key.clone()), ..Origin::new(&*destination.name) };
    message
}

async fn run(
    client: Arc<Client>,
    registration: Registration,
    mut requests: mpsc::UnboundedReceiver<Request>,
) {
    let mut waiting = VecDeque::<Request>::new();
    let mut heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
    loop {
        if Instant::now() >= heartbeat_at {
            // Publishes report an unavailable database.
            if let Err(error) = registration.renew(&client).await {
                tracing::debug!(error = %inert(chain(&error)), "failed to record the publisher's heartbeat");
            }
            heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        }
        if waiting.is_empty() {
            match timeout_at(heartbeat_at, requests.recv()).await {
                Ok(Some(request)) => waiting.push_back(request),
                Ok(None) => return registration.end(&client).await,
                Err(_) => continue,
            }
        }
        waiting.extend(std::iter::from_fn(|| requests.try_recv().ok()));
        let batch = next_batch(&mut waiting);
        let outcomes = publish(&client, &batch).await.map_err(Arc::new);
        for (index, request) in batch.into_iter().enumerate() {
            // The caller may have been cancelled.
            let _ = request.caller.send(outcomes.as_ref().map(|all| all[index]).map_err(Arc::clone));
        }
    }
}

/// A message whose caller has timed out is left out, because it will be sent again.
fn next_batch(waiting: &mut VecDeque<Request>) -> Vec<Request> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < MAX_MESSAGES
        && bytes < MAX_BYTES
        && let Some(request) = waiting.pop_front()
    {
        if !request.caller.is_closed() {
            bytes += request.size;
            batch.push(request);
        }
    }
    batch
}

/// A destination's number, one of its queues, the position before the batch, whether the broker is open, and whether the exchange exists.
type Route = (i64, Option<String>, Option<i64>, bool, bool);

async fn publish(client: &Client, batch: &[Request]) -> Result<Vec<Routed>, StoreError> {
    if batch.is_empty() {
        return Ok(Vec::new());
    }
    let mut numbers = HashMap::new();
    let mut destinations = Vec::new();
    for Request { destination, .. } in batch {
        numbers.entry(destination).or_insert_with(|| {
            destinations.push(destination);
            i64::try_from(destinations.len()).unwrap_or(i64::MAX)
        });
    }
    // No name in PostgreSQL contains NUL, and one such message must not fail the others.
    let names = |name: fn(&Destination) -> &str| {
        let names = Vec::from_iter(destinations.iter().map(|it| name(it).replace('\0', "\u{fffd}")));
        Literal::array(&Vec::from_iter(names.iter().map(String::as_str))).into_sql()
    };
    // The prefix distinguishes an empty value in the array.
    let digits = |bytes: Option<&Bytes>| {
        bytes.map_or_else(|| "NULL".to_owned(), |bytes| format!("x{}", hex::encode(bytes)))
    };
    let insert = format!(
        include_str!("publish.sql"),
        exchanges = names(|it| &it.name),
        routing_keys = names(|it| &it.routing_key),
        destinations = array("bigint", batch.iter().map(|it| numbers[&it.destination])),
        envelopes = array("text", batch.iter().map(|it| hex::encode(message::json::encode(&it.message)))),
        keys = array("text", batch.iter().map(|it| digits(it.message.key.as_ref()))),
        bodies = array("text", batch.iter().map(|it| digits(it.message.body.as_ref()))),
    );
    let routes: Vec<Route> =
        unless_unmigrated(client.write("publishing", &format!("{}; {insert}", client.lock(LOCK))).await)?;
    if routes.iter().any(|(.., is_open, _)| !is_open) {
        return Err(StoreError::new(Fault::Unavailable, format!("{CLOSED}; {REOPEN}")));
    }
    client.wake_ups.notify(routes.iter().filter_map(|(_, queue, ..)| queue.as_deref()));
    let routes = HashMap::<_, _>::from_iter(routes.iter().map(|route| (route.0, route)));
    let outcome = |(offset, request): (i64, &Request)| match routes.get(&numbers[&request.destination]) {
        Some((_, Some(_), Some(base), ..)) => Routed::Stored(base + offset),
        Some((.., true)) => Routed::NoRoute,
        _ => Routed::NoExchange,
    };
    Ok((1..).zip(batch).map(outcome).collect())
}

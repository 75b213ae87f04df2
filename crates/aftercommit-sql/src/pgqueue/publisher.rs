//! Publishes in batches. The messages that arrive during one commit share the next.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::binding_key::matches;
use aftercommit_core::driver::facts::HEARTBEAT_INTERVAL;
use aftercommit_core::driver::{chain, inert, message};
use aftercommit_core::{BoxError, Destination, Fault, Message, Origin, StoreError};
use aftercommit_queue::{Envelope, MessageWriter, Routed};
use async_trait::async_trait;
use bytes::Bytes;
use sqlx::postgres::PgRow;
use sqlx::{FromRow, Row as _};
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
    let mut patterns = BTreeSet::new();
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
        let outcomes = publish(&client, &batch, &mut patterns).await.map_err(Arc::new);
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

/// A row of `publish.sql`: a destination, and one of its queues.
struct Route {
    destination: i64,
    queue: Option<String>,
    /// The position before the batch.
    base: Option<i64>,
    is_open: bool,
    has_exchange: bool,
    /// The patterns of the batch's exchanges that the statement was not given. If there are any, it has stored nothing.
    new_patterns: Vec<String>,
}

impl FromRow<'_, PgRow> for Route {
    fn from_row(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self {
            destination: row.try_get(0)?,
            queue: row.try_get(1)?,
            base: row.try_get(2)?,
            is_open: row.try_get(3)?,
            has_exchange: row.try_get(4)?,
            new_patterns: row.try_get(5)?,
        })
    }
}

/// Patterns are matched here, because planning a matcher in SQL would slow every publish. `patterns` has those found so far, and a
/// batch is sent again if its statement finds another. One that is no longer bound selects no route.
async fn publish(
    client: &Client,
    batch: &[Request],
    patterns: &mut BTreeSet<String>,
) -> Result<Vec<Routed>, StoreError> {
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
    let routes = loop {
        let sql = format!("{}; {}", client.lock(LOCK), insert(batch, &destinations, &numbers, patterns));
        let routes: Vec<Route> = unless_unmigrated(client.write("publishing", &sql).await)?;
        match routes.first() {
            Some(route) if !route.new_patterns.is_empty() => {
                patterns.extend(route.new_patterns.iter().cloned())
            }
            _ => break routes,
        }
    };
    if routes.iter().any(|route| !route.is_open) {
        return Err(StoreError::new(Fault::Unavailable, format!("{CLOSED}; {REOPEN}")));
    }
    client.wake_ups.notify(routes.iter().filter_map(|route| route.queue.as_deref()));
    let routes: HashMap<_, _> = routes.iter().map(|route| (route.destination, route)).collect();
    let outcome = |(offset, request): (i64, &Request)| match routes.get(&numbers[&request.destination]) {
        Some(Route { queue: Some(_), base: Some(base), .. }) => Routed::Stored(base + offset),
        Some(Route { has_exchange: true, .. }) => Routed::NoRoute,
        _ => Routed::NoExchange,
    };
    Ok((1..).zip(batch).map(outcome).collect())
}

fn insert(
    batch: &[Request],
    destinations: &[&Destination],
    numbers: &HashMap<&Destination, i64>,
    patterns: &BTreeSet<String>,
) -> String {
    // No name in PostgreSQL contains NUL, and one such message must not fail the others.
    let names = |name: fn(&Destination) -> &str| {
        texts(destinations.iter().map(|it| name(it).replace('\0', "\u{fffd}")))
    };
    // The prefix distinguishes an empty value in the array.
    let digits = |bytes: Option<&Bytes>| {
        bytes.map_or_else(|| "NULL".to_owned(), |bytes| format!("x{}", hex::encode(bytes)))
    };
    format!(
        include_str!("publish.sql"),
        exchanges = names(|it| &it.name),
        routing_keys = names(|it| &it.routing_key),
        matching_patterns = texts(destinations.iter().map(|it| matching(patterns, &it.routing_key))),
        known_patterns = texts(patterns.iter().cloned()),
        destinations = array("bigint", batch.iter().map(|it| numbers[&it.destination])),
        envelopes = array("text", batch.iter().map(|it| hex::encode(message::json::encode(&it.message)))),
        keys = array("text", batch.iter().map(|it| digits(it.message.key.as_ref()))),
        bodies = array("text", batch.iter().map(|it| digits(it.message.body.as_ref()))),
    )
}

/// The SQL of an array of any texts.
fn texts(items: impl Iterator<Item = String>) -> String {
    let items: Vec<_> = items.collect();
    Literal::array(&Vec::from_iter(items.iter().map(String::as_str))).into_sql()
}

/// The patterns that match a routing key, in the text form of an array. Nested arrays would need equal lengths.
fn matching(patterns: &BTreeSet<String>, routing_key: &str) -> String {
    let quoted = |pattern: &String| format!("\"{}\"", pattern.replace('\\', "\\\\").replace('"', "\\\""));
    let elements: Vec<_> =
        patterns.iter().filter(|pattern| matches(pattern, routing_key)).map(quoted).collect();
    format!("{{{}}}", elements.join(","))
}

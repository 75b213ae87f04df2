//! One source's access to its queue.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::message;
use aftercommit_core::{BoxError, Message, StoreError};
use aftercommit_queue::{Claim, Claimed, Lease, Poll, QueueStorage};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use sqlx::postgres::PgRow;
use sqlx::{FromRow, Row as _};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::client::{Client, Decoded};
use super::error::unless_unmigrated;
use super::{PRODUCT, claim, topology};

/// While notifications arrive, a poll finds only expired leases and delays.
const POLL_WHILE_LISTENING: Duration = Duration::from_secs(1);

/// For how long a successful statement shows that the queue is available.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The head advances after this many messages. It limits both the deleted rows that a scan passes and the versions of the queue's row.
const MESSAGES_PER_HEAD: usize = 1000;

const MAX_ACKS: usize = 2000;

/// The header that holds the raw text of an envelope that cannot be decoded.
const UNREADABLE: &str = "aftercommit-unreadable-headers";

/// A row of [`claim::contents`].
struct Contents {
    position: i64,
    is_redelivery: bool,
    /// `None` if the claim left the contents to a second statement.
    envelope: Option<String>,
    hex_key: Option<String>,
    hex_body: Option<String>,
}

impl FromRow<'_, PgRow> for Contents {
    fn from_row(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self {
            position: row.try_get(0)?,
            is_redelivery: row.try_get(1)?,
            envelope: row.try_get(2)?,
            hex_key: row.try_get(3)?,
            hex_body: row.try_get(4)?,
        })
    }
}

/// A request to acknowledge one message.
struct Ack {
    lease: Lease,
    /// Receives whether the lease was still held.
    caller: oneshot::Sender<Result<bool, Arc<StoreError>>>,
}

pub(super) struct TableQueue {
    client: Arc<Client>,
    name: String,
    poll_interval: Duration,
    acks: mpsc::UnboundedSender<Ack>,
    state: Mutex<State>,
}

struct State {
    /// The last claim reached its limit, so the next needs no read first.
    has_backlog: bool,
    /// Nor does a claim after a wake-up.
    wake_ups: watch::Receiver<u64>,
    claimed_since_head: usize,
    /// When the queue was last found, unless a statement has failed since.
    seen_at: Option<Instant>,
}

impl TableQueue {
    pub(super) fn new(client: Arc<Client>, name: &str, poll_interval: Duration) -> Self {
        let (acks, requests) = mpsc::unbounded_channel();
        tokio::spawn(acknowledge(Arc::clone(&client), name.to_owned(), requests));
        let state = State {
            has_backlog: false,
            wake_ups: client.wake_ups.subscribe(name),
            claimed_since_head: MESSAGES_PER_HEAD,
            seen_at: None,
        };
        Self { client, name: name.to_owned(), poll_interval, acks, state: Mutex::new(state) }
    }

    /// Returns `None` if the queue does not exist.
    pub(super) async fn has_ready(&self) -> Result<Option<bool>, StoreError> {
        let rows = self.client.read("polling a queue", &claim::has_ready(&self.name)).await;
        let found = unless_unmigrated(rows).map(|mut rows| rows.pop().map(|(has_ready,)| has_ready));
        self.state.lock().seen_at = matches!(found, Ok(Some(_))).then(Instant::now);
        found
    }

    /// Runs statements under the queue's lock.
    async fn write<T: Decoded>(&self, call: &str, sql: &str) -> Result<Vec<T>, StoreError> {
        self.client
            .write(call, &format!("{}; {sql}", self.client.lock(&format!("queue {}", self.name))))
            .await
    }

    async fn claim(&self, request: &Claim) -> Result<Vec<Claimed>, StoreError> {
        let advances_head = self.state.lock().claimed_since_head >= MESSAGES_PER_HEAD;
        let head = if advances_head { claim::advance_head(&self.name) + "; " } else { String::new() };
        let mut rows: Vec<Contents> =
            self.write("claiming messages", &(head + &claim::claim(&self.name, request))).await?;
        {
            let mut state = self.state.lock();
            state.has_backlog = rows.len() == request.limit;
            state.claimed_since_head = rows.len() + if advances_head { 0 } else { state.claimed_since_head };
        }
        if rows.iter().any(|row| row.envelope.is_none()) {
            let sql = claim::contents(&self.name, rows.iter().map(|row| row.position));
            rows = self.client.read("reading the claimed messages", &sql).await?;
        }
        rows.sort_unstable_by_key(|row| row.position);
        Ok(rows.into_iter().map(decode).collect())
    }
}

/// Never fails: of a row that another program has changed, the key and the body are kept.
fn decode(row: Contents) -> Claimed {
    let Contents { position, is_redelivery, envelope, hex_key, hex_body } = row;
    let envelope = envelope.unwrap_or_default();
    let mut message = message::json::decode(&envelope).unwrap_or_else(|| {
        let mut message = Message::default();
        message.headers.append(UNREADABLE, envelope);
        message
    });
    let bytes = |digits: String| hex::decode(digits).ok().map(Bytes::from);
    message.key = hex_key.and_then(bytes);
    message.body = hex_body.and_then(bytes);
    message.origin.position = Some(position.to_string());
    Claimed { position, is_redelivery, message }
}

/// The acknowledgements that arrive during one commit share the next. Ends with its source and deliveries.
async fn acknowledge(client: Arc<Client>, queue: String, mut requests: mpsc::UnboundedReceiver<Ack>) {
    let mut batch = Vec::new();
    while requests.recv_many(&mut batch, MAX_ACKS).await > 0 {
        let leases: Vec<_> = batch.iter().map(|ack| ack.lease).collect();
        let rows = client.write("acknowledging messages", &claim::delete(&queue, &leases)).await;
        let deleted = rows.map(positions).map_err(Arc::new);
        for Ack { lease, caller } in batch.drain(..) {
            let result = match &deleted {
                Ok(deleted) => Ok(deleted.contains(&lease.position)),
                Err(error) => Err(Arc::clone(error)),
            };
            // The caller may have been cancelled.
            let _ = caller.send(result);
        }
    }
}

fn positions(rows: Vec<(i64,)>) -> HashSet<i64> {
    rows.into_iter().map(|(position,)| position).collect()
}

#[async_trait]
impl QueueStorage for TableQueue {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.client.wake_ups.subscribe(&self.name)
    }

    fn poll_interval(&self) -> Duration {
        if self.client.wake_ups.is_listening() {
            self.poll_interval.max(POLL_WHILE_LISTENING)
        } else {
            self.poll_interval
        }
    }

    async fn poll(&self, claim: Claim) -> Poll {
        let expects_messages = {
            let mut state = self.state.lock();
            let is_woken = state.wake_ups.borrow_and_update().has_changed();
            std::mem::take(&mut state.has_backlog) || is_woken
        };
        let has_ready = if expects_messages { Ok(Some(true)) } else { self.has_ready().await };
        match has_ready {
            Ok(Some(true)) => {
                self.claim(&claim).await.map_or_else(|error| Poll::NotClaimed(error.into()), Poll::Claimed)
            }
            Ok(Some(false)) => Poll::Claimed(Vec::new()),
            Ok(None) => Poll::Missing,
            Err(error) => Poll::NotRead(error.into()),
        }
    }

    async fn renew(&self, mut leases: Vec<Lease>, visibility: Duration) -> Result<Vec<Lease>, BoxError> {
        let held = self.write("renewing leases", &claim::renew(&self.name, &leases, visibility)).await?;
        let held = positions(held);
        leases.retain(|lease| !held.contains(&lease.position));
        Ok(leases)
    }

    async fn ack(&self, lease: Lease) -> Result<bool, BoxError> {
        const INTERRUPTED: &str = "the runtime shut down before the acknowledgement was confirmed";
        let (caller, response) = oneshot::channel();
        self.acks.send(Ack { lease, caller }).map_err(|_| INTERRUPTED)?;
        Ok(response.await.map_err(|_| INTERRUPTED)??)
    }

    async fn release(&self, leases: Vec<Lease>, after: Option<Duration>) -> Result<bool, BoxError> {
        let released: Vec<(i64,)> =
            self.write("releasing messages", &claim::release(&self.name, &leases, after)).await?;
        self.client.wake_ups.notify([&*self.name]);
        Ok(released.len() == leases.len())
    }

    async fn probe_write(&self) -> Result<(), BoxError> {
        Ok(self.client.probe_write().await?)
    }

    async fn check(&self) -> Result<bool, BoxError> {
        let is_recent = self.state.lock().seen_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL);
        Ok(is_recent || self.has_ready().await?.is_some())
    }

    async fn count(&self) -> Result<u64, BoxError> {
        Ok(topology::count(&self.client, &self.name, "true").await?.unwrap_or_default())
    }
}

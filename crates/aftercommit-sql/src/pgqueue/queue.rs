//! What [ordered](super::owned) and [unordered](super::leased) sources share: when to poll, the queue's head, and its messages' form.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::message;
use aftercommit_core::{Message, StoreError};
use aftercommit_queue::{Claim, Claimed, Settings};
use bytes::Bytes;
use parking_lot::Mutex;
use sqlx::postgres::PgRow;
use sqlx::{FromRow, Row as _};
use tokio::sync::watch;
use tokio::time::Instant;

use super::client::Client;
use super::error::unless_unmigrated;
use super::statements::{ADVANCE_HEAD, FIND};
use super::topology;
use super::wake_ups::Subscriber;
use crate::liveness::LivenessLock;

/// While notifications arrive, a poll finds only ended leases and delays.
const POLL_WHILE_LISTENING: Duration = Duration::from_secs(2);

/// For how long a successful statement shows that the queue is available.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The head advances after this many messages. It limits both the deleted rows that a scan passes and the versions of the queue's row.
const MESSAGES_PER_HEAD: usize = 1000;

/// The header that holds the raw text of an envelope that cannot be decoded.
const UNREADABLE: &str = "aftercommit-unreadable-headers";

/// A message's row, or `None` for the row of nulls with which a statement reports that it had no queue to read.
pub(super) struct Contents(Option<(Claimed, usize)>);

impl FromRow<'_, PgRow> for Contents {
    /// Of a row that another program has changed, the key and the body are kept.
    fn from_row(row: &PgRow) -> sqlx::Result<Self> {
        let Some(position) = row.try_get::<Option<i64>, _>(0)? else { return Ok(Self(None)) };
        let envelope: &str = row.try_get(2)?;
        let key: Option<&[u8]> = row.try_get(3)?;
        let body: Option<&[u8]> = row.try_get(4)?;
        let mut message = message::json::decode(envelope).unwrap_or_else(|| {
            let mut message = Message::default();
            message.headers.append(UNREADABLE, envelope.to_owned());
            message
        });
        message.key = key.map(Bytes::copy_from_slice);
        message.body = body.map(Bytes::copy_from_slice);
        message.origin.position = Some(position.to_string());
        let size = envelope.len() + key.map_or(0, <[u8]>::len) + body.map_or(0, <[u8]>::len);
        Ok(Self(Some((Claimed { position, is_redelivery: row.try_get(1)?, message }, size))))
    }
}

/// One source's access to its queue.
pub(super) struct Queue {
    pub(super) client: Arc<Client>,
    pub(super) name: String,
    pub(super) settings: Settings,
    /// The source has the only strong reference, because its deliveries may outlive it.
    lock: std::sync::Weak<LivenessLock>,
    subscriber: Subscriber,
    state: Mutex<State>,
}

struct State {
    /// The last claim reached its limits.
    has_backlog: bool,
    wake_ups: watch::Receiver<u64>,
    /// When to poll without a wake-up.
    next_poll: Instant,
    /// The end of the shortest delay that this source has set and not yet waited for.
    delayed_until: Option<Instant>,
    claimed_since_head: usize,
    /// When the queue was last found, unless a statement has failed since.
    seen_at: Option<Instant>,
}

impl Queue {
    pub(super) fn new(
        client: &Arc<Client>,
        name: &str,
        settings: Settings,
        lock: &Arc<LivenessLock>,
    ) -> Self {
        let subscriber = client.wake_ups.subscribe(name);
        let state = State {
            has_backlog: true,
            wake_ups: subscriber.changes(),
            next_poll: Instant::now(),
            delayed_until: None,
            claimed_since_head: MESSAGES_PER_HEAD,
            seen_at: None,
        };
        let client = Arc::clone(client);
        Self {
            client,
            name: name.to_owned(),
            settings,
            lock: Arc::downgrade(lock),
            subscriber,
            state: Mutex::new(state),
        }
    }

    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.subscriber.changes()
    }

    /// The id of the source's lock, if that is held.
    pub(super) fn holder(&self) -> Option<[u8; 8]> {
        Some(self.lock.upgrade()?.held()?.0.to_be_bytes())
    }

    pub(super) fn may_take_over(&self) -> bool {
        self.lock.upgrade().is_some_and(|lock| lock.may_take_over())
    }

    /// The longest wait for a wake-up.
    pub(super) fn poll_interval(&self) -> Duration {
        if !self.subscriber.is_listening() {
            return self.settings.poll;
        }
        let state = self.state.lock();
        let next_poll = state.delayed_until.map_or(state.next_poll, |end| end.min(state.next_poll));
        next_poll.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
    }

    /// Whether a claim may find a message. Without a wake-up, it is known not to until the next poll is due.
    pub(super) async fn needs_claim(&self) -> Result<bool, StoreError> {
        let now = Instant::now();
        {
            let mut state = self.state.lock();
            let is_woken = state.wake_ups.borrow_and_update().has_changed();
            let has_delay_ended = state.delayed_until.take_if(|end| *end <= now).is_some();
            let expects_messages = std::mem::take(&mut state.has_backlog) || is_woken || has_delay_ended;
            let is_due = now >= state.next_poll || !self.subscriber.is_listening();
            if expects_messages || is_due {
                state.next_poll =
                    self.client.idle_polls.ticks.next(self.settings.poll.max(POLL_WHILE_LISTENING));
            }
            if expects_messages || !is_due {
                return Ok(expects_messages);
            }
        }
        let has_messages = self.client.idle_polls.has_messages(&self.client, &self.name).await?;
        self.record_seen(has_messages.is_some());
        // The claim reports a missing queue.
        Ok(has_messages != Some(false))
    }

    /// Makes the next call of [`needs_claim`](Self::needs_claim) return `true`.
    pub(super) fn poll_again(&self) {
        self.state.lock().has_backlog = true;
    }

    /// Makes a waiting source poll at once.
    pub(super) fn wake(&self) {
        self.subscriber.wake();
    }

    /// Follows the release of messages.
    pub(super) fn record_release(&self, delay: Option<Duration>) {
        let Some(delay) = delay else { return self.client.notify(&[&self.name]) };
        let end = Instant::now() + delay;
        let mut state = self.state.lock();
        state.delayed_until = Some(state.delayed_until.map_or(end, |earlier| earlier.min(end)));
        drop(state);
        // The source may be waiting for a later poll.
        self.wake();
    }

    pub(super) fn record_seen(&self, exists: bool) {
        self.state.lock().seen_at = exists.then(Instant::now);
    }

    /// Precedes a claim.
    pub(super) async fn advance_head(&self) -> Result<(), StoreError> {
        if self.state.lock().claimed_since_head >= MESSAGES_PER_HEAD {
            self.client.fetch::<()>("advancing a queue's head", ADVANCE_HEAD.on(&self.name)).await?;
            self.state.lock().claimed_since_head = 0;
        }
        Ok(())
    }

    /// Returns the messages of a claim in their order, or `None` if it had no queue to read.
    pub(super) fn record_claim(&self, claim: &Claim, rows: Vec<Contents>) -> Option<Vec<Claimed>> {
        let rows: Vec<(Claimed, usize)> = rows.into_iter().map(|row| row.0).collect::<Option<_>>()?;
        let bytes: usize = rows.iter().map(|(_, size)| size).sum();
        let mut state = self.state.lock();
        state.has_backlog |= rows.len() >= claim.limit || claim.bytes.is_some_and(|max| bytes >= max);
        state.claimed_since_head += rows.len();
        state.seen_at = Some(Instant::now());
        let mut messages: Vec<Claimed> = rows.into_iter().map(|(message, _)| message).collect();
        messages.sort_unstable_by_key(|message| message.position);
        Some(messages)
    }

    /// Whether the queue exists.
    pub(super) async fn check(&self) -> Result<bool, StoreError> {
        if self.state.lock().seen_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return Ok(true);
        }
        let _turn = self.client.connections.take_turn().await;
        let found = self.client.fetch::<()>("looking for a queue", FIND.on(&self.name)).await;
        let exists = unless_unmigrated(found).map(|rows| !rows.is_empty());
        self.record_seen(matches!(exists, Ok(true)));
        exists
    }

    pub(super) async fn count(&self) -> Result<u64, StoreError> {
        Ok(topology::count(&self.client, &self.name, "true").await?.unwrap_or_default())
    }
}

/// The claim's limits on messages and bytes, as parameters.
pub(super) fn limits(claim: &Claim) -> [i64; 2] {
    [claim.limit, claim.bytes.unwrap_or(usize::MAX)].map(crate::syntax::row_limit)
}

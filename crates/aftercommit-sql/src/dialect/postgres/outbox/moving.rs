//! Moves events to the queues of the PostgreSQL broker, if those are in the outbox's database.
//!
//! One transaction locks the events that a claim would lease, inserts their messages, and marks them as published. Their payloads stay
//! in the server. The broker's own connections report which database they reach, and the inserting statement checks that it runs there.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::driver::{chain, inert, trace};
use aftercommit_core::{Fault, Message, StoreError};
use aftercommit_outbox::Orders;
use aftercommit_outbox::driver::{ClaimRequest, Claimed, MoveTarget, Moved, Token, in_publish_order};
use aftercommit_queue::Envelope;
use async_trait::async_trait;
use parking_lot::Mutex;
use sqlx::AssertSqlSafe;
use time::OffsetDateTime;
use tracing::Span;

use super::super::driver::with_timeout;
use super::super::fault;
use super::super::session::PgSession;
use super::replication::Transaction;
use super::{PgOutbox, row};
use crate::executor::Database as _;
use crate::outbox_claim::{self, Found, Window, WindowStore};
use crate::outbox_size::Size;
use crate::pgqueue::client::{Client, DURABLE, MAX_IDLE_IN_TRANSACTION, PUBLISHERS_LOCK};
use crate::pgqueue::routing::{self, Copies, DATABASE, Routing};
use crate::session::Phase;

const CALL: &str = "moving events to their queues";

/// The size of the copies that one transaction inserts. A larger event is left to the publisher, which allows it more time.
const MAX_COPIED_BYTES: usize = 32 << 20;

/// For how long events are published instead, after a move has failed or the queues were found in another database.
const SUSPENSION: Duration = Duration::from_secs(10);

/// `published_at` must not precede the check of the routes, because a missing route's events are republished by their time.
const PUBLISHED: &str = "UPDATE {events} AS e SET status = 'published', published_at = clock_timestamp(), \
    claims = least(claims, 2147483646) + 1, claim_token = NULL, locked_until = NULL, last_error = NULL \
    FROM unnest($3::int[], $4::int[], $5::text[], $6::bytea[], $7::text[]) \
    WITH ORDINALITY AS moved (first_queue, last_queue, envelope, key, id, number) \
    WHERE event_id = id AND EXISTS (TABLE base) RETURNING number, first_queue, last_queue, envelope, key, e.payload AS body";

/// What the moves of one outbox share.
#[derive(Default)]
pub(super) struct MoveState {
    known: Mutex<Known>,
    /// Held during a move, which may lock the first event of every aggregate. Another lane would search the whole backlog in vain.
    turn: tokio::sync::Mutex<()>,
}

/// What an outbox knows about the broker's database.
#[derive(Default)]
struct Known {
    /// The outbox's own value of [`DATABASE`].
    database: Option<String>,
    suspended_until: Option<Instant>,
    has_warned: bool,
}

impl MoveState {
    fn suspend(&self) {
        let mut known = self.known.lock();
        known.database = None;
        known.suspended_until = Some(Instant::now() + SUSPENSION);
    }

    /// A publish reports whatever also keeps the broker's own role from writing.
    fn report(&self, error: &StoreError) {
        let is_lasting = error.fault() == Fault::Refused;
        let error = inert(chain(error));
        if is_lasting && !std::mem::replace(&mut self.known.lock().has_warned, true) {
            tracing::warn!(
                %error,
                "publishing events instead of moving them, which is slower; give the database's role the broker's privileges"
            );
        } else {
            tracing::debug!(%error, "publishing events instead of moving them");
        }
    }
}

impl PgOutbox {
    pub(super) async fn move_events(
        &self,
        target: &MoveTarget,
        wanted: &ClaimRequest<'_>,
    ) -> Result<Option<Moved>, StoreError> {
        let Some(client) = target.tables.get::<Client>() else { return Ok(None) };
        if self.moves.known.lock().suspended_until.is_some_and(|until| Instant::now() < until) {
            return Ok(None);
        }
        if !self.prepare_claim(wanted).await? {
            return Ok(Some(Moved::default()));
        }
        let Some(routing) = self.routing_if_local(client).await? else {
            self.moves.suspend();
            return Ok(None);
        };
        let mover = Mover {
            outbox: self,
            client,
            routing,
            topic_prefix: &target.topic_prefix,
            moved: Mutex::default(),
        };
        let _turn = self.moves.turn.lock().await;
        // A move has no lease.
        let result =
            outbox_claim::claim(&mover, &self.claims, &Token::new("", 0), Duration::ZERO, wanted).await;
        let mut moved = mover.moved.into_inner();
        match result {
            Ok(events) => moved.is_full |= wanted.is_reached_by(&events),
            Err(error) if error.fault() == Fault::Unavailable => return Err(error),
            Err(error) => {
                self.moves.report(&error);
                self.moves.suspend();
                return Ok(None);
            }
        }
        if moved.refused > 0 {
            self.claims.hint.reset();
        }
        Ok(Some(moved))
    }

    /// Returns `None` unless the broker is open, and in this database.
    async fn routing_if_local(&self, client: &Client) -> Result<Option<Arc<Routing>>, StoreError> {
        // A publish reports an unavailable broker.
        let Some(routing) = client.routing().await.ok().filter(|routing| routing.is_open) else {
            return Ok(None);
        };
        let is_local = |known: &Known| known.database.as_ref() == Some(&routing.database);
        if !is_local(&self.moves.known.lock()) {
            let rows = self.inbox.select_unguarded(CALL, &format!("SELECT {DATABASE}")).await?;
            self.moves.known.lock().database = rows.first().map(|row| row.string(0));
        }
        if is_local(&self.moves.known.lock()) {
            return Ok(Some(routing));
        }
        // The server may have restarted since the routing was read.
        client.forget_routing_unless(None);
        Ok(None)
    }
}

struct Mover<'a> {
    outbox: &'a PgOutbox,
    client: &'a Client,
    routing: Arc<Routing>,
    topic_prefix: &'a str,
    moved: Mutex<Moved>,
}

/// The messages of the events that can be moved.
#[derive(Default)]
struct Plan<'a> {
    copies: Copies<'a>,
    ids: Vec<&'a str>,
    messages: Vec<Message>,
    /// Each lasts until the commit.
    spans: Vec<Span>,
    refused: usize,
    is_full: bool,
}

impl Mover<'_> {
    fn plan<'a>(&'a self, events: &'a [Claimed], sizes: &[Size], orders: &Orders) -> Plan<'a> {
        let mut plan = Plan::default();
        let mut blocked = HashSet::new();
        for (index, aggregate) in in_publish_order(events, orders) {
            if blocked.contains(&aggregate) {
                continue;
            }
            let event = &events[index];
            let Some((size, queues)) = self.route(event, sizes[index]) else {
                blocked.insert(aggregate);
                plan.refused += 1;
                continue;
            };
            if plan.copies.bytes + Copies::weight(size, &queues) > MAX_COPIED_BYTES {
                plan.is_full = true;
                break;
            }
            let mut outgoing = event.outgoing();
            outgoing.destination = outgoing.destination.with_topic_prefix(self.topic_prefix);
            plan.spans.push(trace::begin_publish(crate::pgqueue::PRODUCT, &mut outgoing));
            plan.messages.push(routing::as_delivered(outgoing.message, &outgoing.destination));
            plan.ids.push(&event.id);
            plan.copies.add(size, queues);
        }
        plan
    }

    /// Returns the size of an event's message and its queues, or `None` if it needs a publish.
    fn route(&self, event: &Claimed, size: Size) -> Option<(usize, Vec<&str>)> {
        if event.is_oversized {
            return None;
        }
        let outgoing = event.outgoing();
        let destination = outgoing.destination.with_topic_prefix(self.topic_prefix);
        let queues = self.routing.queues_of(&destination).ok()?;
        let size = Envelope::new(&destination, outgoing.message).ok()?.size() + size.payload;
        let fits = size <= self.client.max_message_size && Copies::weight(size, &queues) <= MAX_COPIED_BYTES;
        fits.then_some((size, queues))
    }

    /// Returns `false`, and changes nothing, if the routing is outdated.
    async fn insert(&self, session: &mut PgSession, plan: &Plan<'_>) -> Result<bool, StoreError> {
        let prepare = format!(
            "SELECT WHERE pg_advisory_xact_lock_shared({}) || {DURABLE} || set_config('idle_in_transaction_session_timeout', '{}', true) \
             IS NULL; {}",
            session.installed.outbox.moves_key,
            MAX_IDLE_IN_TRANSACTION.as_millis(),
            self.client.lock(PUBLISHERS_LOCK)
        );
        let insert = self.client.fill(&routing::insert(&session.installed.tables.fill(PUBLISHED)));
        let query = sqlx::query(AssertSqlSafe(insert))
            .bind(&self.routing.fingerprint)
            .bind(&plan.copies.queues)
            .bind(&plan.copies.first_queues)
            .bind(&plan.copies.last_queues)
            .bind(plan.messages.iter().map(routing::envelope).collect::<Vec<_>>())
            .bind(plan.messages.iter().map(|message| message.key.as_deref()).collect::<Vec<_>>())
            .bind(&plan.ids)
            .persistent(self.outbox.inbox.options().named_statements);
        let limit = session.start_call();
        let conn = session.conn();
        let response = with_timeout(limit, async {
            sqlx::raw_sql(AssertSqlSafe(prepare)).execute(&mut *conn).await?;
            query.fetch_all(conn).await
        })
        .await;
        Ok(!session.finish_call(CALL, response, fault::of_statement, Phase::Open)?.is_empty())
    }
}

#[async_trait]
impl WindowStore for Mover<'_> {
    type Time = OffsetDateTime;

    /// Returns the events that it has moved.
    async fn claim_window(
        &self,
        token: &Token,
        lease: Duration,
        wanted: &ClaimRequest<'_>,
        window: &Window<OffsetDateTime>,
    ) -> Result<Found<OffsetDateTime>, StoreError> {
        let outbox = self.outbox;
        let mut session = outbox.open_confirmed().await?;
        let lock = session.installed.outbox.lock.clone();
        let search = outbox.search(lock, token, lease, wanted, window);
        let begin = session.installed.outbox.begin_durable.clone();
        let (transaction, rows) = Transaction::begin(&mut session, CALL, begin, search.query).await?;
        let row::Claim { mut found, sizes } = search.outcome.record(outbox, &rows, wanted)?;
        drop(rows);
        let mut locked: Vec<_> = found.events.drain(..).zip(sizes).collect();
        locked.sort_by_cached_key(|(((_, position), _), _)| *position);
        let (locked, sizes): (Vec<_>, Vec<_>) = locked.into_iter().unzip();
        let (cursors, events): (Vec<_>, Vec<_>) = locked.into_iter().unzip();

        let plan = self.plan(&events, &sizes, wanted.orders);
        let is_inserted = !plan.ids.is_empty() && self.insert(&mut session, &plan).await?;
        transaction.commit(&mut session, is_inserted, &outbox.unconfirmed).await?;
        let is_outdated = !plan.ids.is_empty() && !is_inserted;
        let mut moved = self.moved.lock();
        if is_outdated || plan.is_full {
            // The claim must not continue past the events that stay due.
            found.end = None;
            moved.is_full = true;
        }
        if is_outdated {
            self.client.forget_routing_unless(None);
            outbox.moves.known.lock().database = None;
            return Ok(found);
        }
        moved.events += plan.ids.len();
        moved.refused += plan.refused;
        if plan.refused > 0 {
            // Their claim is next, and would have to find them all again.
            found.end = None;
        }
        self.client.notify(&plan.copies.queues);
        let ids: HashSet<&str> = plan.ids.iter().copied().collect();
        let is_moved: Vec<bool> = events.iter().map(|event| ids.contains(event.id.as_str())).collect();
        drop(plan);
        let all = cursors.into_iter().zip(events).zip(is_moved);
        found.events = all.filter(|(_, is_moved)| *is_moved).map(|(event, _)| event).collect();
        Ok(found)
    }
}

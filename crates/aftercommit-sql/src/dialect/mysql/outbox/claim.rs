//! The transaction that claims from one window of due events. [`outbox_claim`](crate::outbox_claim) describes the steps.
//!
//! MySQL can neither lock rows in a recursive query nor return those that it updates. So each step reads without locks, and then locks
//! what it found by primary key, checking again that it is due.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use aftercommit_outbox::Order;
use aftercommit_outbox::driver::{ClaimRequest, Queued, Token, publish_order};
use async_trait::async_trait;
use sqlx::mysql::MySqlRow;
use time::OffsetDateTime;

use super::super::fault;
use super::super::session::MySqlSession;
use super::super::syntax::{DIALECT, NO_OP, NOW, text};
use super::{DUE, MySqlOutbox};
use crate::executor::{Executor as _, Row, list};
use crate::outbox_claim::{Cursor, Found, Window, WindowStore};
use crate::outbox_poll::selected;
use crate::outbox_row::{EventRow as _, measured};
use crate::outbox_size::Sizes;

const CALL: &str = "claiming events";

/// Those besides the columns of [`SIZES`].
const COLUMNS: &str =
    "next_attempt_at, position, event_id, sequence, attempts, claims, aggregate_id, occurred_at";

const SIZES: Sizes = Sizes { payload: "payload_size", zero: "0", json_to_text: "" };

#[derive(Clone)]
struct Queue {
    aggregate: String,
    destination: String,
}

/// Two queries for a queue's first events: those with a sequence, and those without.
///
/// To read in the order of the index, MySQL needs its first columns in ORDER BY, unless they are NULL. MariaDB needs them left out.
fn first_events(
    aggregate: &str,
    destination: &str,
    columns: &str,
    except: &[i64],
    limit: usize,
) -> [String; 2] {
    let in_queue = format!(
        "aggregate_id = {aggregate} AND destination = {destination} AND position NOT IN ({})",
        list(except.iter().chain(&[0]))
    );
    [
        format!(
            "(SELECT {columns} FROM {{events}} FORCE INDEX (by_queue) WHERE queue = 1 AND {in_queue} \
             ORDER BY /*!80000 queue, aggregate_id, destination, */ sequence, position LIMIT {limit})"
        ),
        format!(
            "(SELECT {columns} FROM {{events}} FORCE INDEX (by_publication) WHERE published_at IS NULL AND sequence IS NULL \
             AND {in_queue} AND (claims > 0 OR next_attempt_at <= {NOW}) \
             ORDER BY /*!80000 aggregate_id, destination, */ position LIMIT {limit})"
        ),
    ]
}

/// A queue whose head the claim has taken.
struct OpenQueue {
    queue: Queue,
    /// The positions of its events that the claim has taken.
    taken: Vec<i64>,
}

enum Candidate {
    /// The position of an event that is in no queue.
    Event(i64),
    Queue(Queue),
}

struct Claim<'a> {
    session: MySqlSession,
    wanted: &'a ClaimRequest<'a>,
    /// The positions of the locked events that are within the limits.
    taken: Vec<i64>,
    /// Their size.
    bytes: u64,
}

impl Claim<'_> {
    async fn run(&mut self, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.session.write(CALL, sql, &[]).await
    }

    /// How many more events the limits allow.
    fn remaining(&self) -> usize {
        let is_full = !self.taken.is_empty() && self.bytes >= self.wanted.bytes as u64;
        if is_full { 0 } else { self.wanted.limit.saturating_sub(self.taken.len()) }
    }

    /// Takes an event if it was locked and is within the limits. `locked` is from [`lock`](Self::lock).
    fn take(&mut self, position: i64, locked: &HashMap<i64, u64>) -> bool {
        let Some(size) = locked.get(&position).filter(|_| self.remaining() > 0) else { return false };
        self.taken.push(position);
        self.bytes = self.bytes.saturating_add(*size);
        true
    }

    /// Locks those of the events that match the condition and that no other transaction has locked, and returns their sizes.
    async fn lock(
        &mut self,
        positions: impl IntoIterator<Item = i64>,
        condition: &str,
    ) -> Result<HashMap<i64, u64>, StoreError> {
        let sql = format!(
            "SELECT position, {} FROM {{events}} FORCE INDEX (PRIMARY) WHERE position IN ({}) AND {condition} \
             FOR UPDATE SKIP LOCKED",
            SIZES.total(),
            list(positions)
        );
        Ok(self.run(&sql).await?.iter().filter_map(|row| Some((row.int(0)?, row.count(1)))).collect())
    }

    /// Returns the window's candidates in the order of their first events, and its end. It includes leased events, so that it
    /// reads only the index.
    async fn read_window(
        &mut self,
        window: &Window<OffsetDateTime>,
    ) -> Result<(Vec<Candidate>, Option<Cursor<OffsetDateTime>>), StoreError> {
        let after = window.after.map_or_else(String::new, |(due, position)| {
            format!(
                "AND (next_attempt_at > {0} OR next_attempt_at = {0} AND position > {position})",
                DIALECT.clock.at(due)
            )
        });
        let sql = format!(
            "SELECT position, next_attempt_at, aggregate_id, destination FROM {{events}} FORCE INDEX (by_due) \
             WHERE outcome IS NULL AND next_attempt_at <= {NOW} AND {} {after} ORDER BY next_attempt_at, position LIMIT {}",
            selected(&DIALECT, self.wanted),
            window.size
        );
        let rows = self.run(&sql).await?;
        let is_window_full = i64::try_from(rows.len()) == Ok(window.size);
        let end = match rows.last() {
            Some(last) if is_window_full => last.time(1).zip(last.int(0)),
            _ => None,
        };
        let mut candidates = Vec::new();
        let mut queues = HashSet::new();
        for row in &rows {
            let destination = row.text(3).unwrap_or_default();
            match row.text(2).filter(|_| self.wanted.orders.of(destination) != Order::None) {
                Some(aggregate) if queues.insert((aggregate, destination)) => {
                    candidates.push(Candidate::Queue(Queue {
                        aggregate: aggregate.to_owned(),
                        destination: destination.to_owned(),
                    }))
                }
                Some(_) => {}
                None => candidates.extend(row.int(0).map(Candidate::Event)),
            }
        }
        let limit = usize::try_from(window.min_queues).unwrap_or(0);
        if let Some(last) = candidates
            .iter()
            .rev()
            .find_map(Candidate::queue)
            .filter(|_| end.is_some() && queues.len() < limit)
        {
            let mut others = self.other_queues(last, limit).await?;
            others.retain(|other| !queues.contains(&(other.aggregate.as_str(), other.destination.as_str())));
            candidates.extend(others.into_iter().map(Candidate::Queue));
        }
        Ok((candidates, end))
    }

    /// Returns the queues of the aggregates that follow `start`'s, continuing from the first after the last.
    ///
    /// Each lookup is a statement, because MySQL seeks in an index only with a bound that is constant in its statement. Their number per
    /// round trip doubles, so that few are wasted where there are few aggregates.
    async fn other_queues(&mut self, start: &Queue, limit: usize) -> Result<Vec<Queue>, StoreError> {
        let next = "SELECT coalesce(min(aggregate_id), x'') INTO @aftercommit FROM {events} FORCE INDEX (by_publication) \
             WHERE published_at IS NULL AND aggregate_id > @aftercommit; SELECT @aftercommit; ";
        let mut queues = Vec::new();
        let mut seen = HashSet::from([start.aggregate.clone()]);
        let mut sql = format!("SET @aftercommit = CAST({} AS BINARY); ", text(&start.aggregate));
        while queues.len() < limit {
            sql += &next.repeat((queues.len() + 2).min(limit - queues.len()));
            // An empty name marks the end of the index.
            for aggregate in
                self.run(&(std::mem::take(&mut sql) + NO_OP)).await?.iter().map(|row| row.string(0))
            {
                if !seen.insert(aggregate.clone()) {
                    return Ok(queues);
                }
                queues.extend(
                    (!aggregate.is_empty())
                        .then(|| Queue { aggregate, destination: start.destination.clone() }),
                );
            }
        }
        Ok(queues)
    }

    /// Takes the candidates that are events, and the heads of the others. Returns the queues whose heads it took.
    async fn take_heads(&mut self, mut candidates: &[Candidate]) -> Result<VecDeque<OpenQueue>, StoreError> {
        let mut open = VecDeque::new();
        let condition = format!("{DUE} AND {}", selected(&DIALECT, self.wanted));
        while !candidates.is_empty() && self.remaining() > 0 {
            // If the last events wanted were tried one by one, each blocked queue would cost a round trip.
            let count = self.remaining().max(candidates.len() / 8);
            let (next, rest) = candidates.split_at(count.min(candidates.len()));
            candidates = rest;
            let queues: Vec<_> = next.iter().filter_map(Candidate::queue).collect();
            let mut heads = self.next_events(&queues, &[]).await?.into_iter();
            let positions = Vec::from_iter(next.iter().map(|candidate| match candidate {
                Candidate::Event(position) => Some(*position),
                Candidate::Queue(_) => heads.next().flatten(),
            }));
            let locked = self.lock(positions.iter().flatten().copied(), &condition).await?;
            for (candidate, position) in next.iter().zip(positions) {
                if let Some(position) = position.filter(|position| self.take(*position, &locked)) {
                    open.extend(
                        candidate
                            .queue()
                            .map(|queue| OpenQueue { queue: queue.clone(), taken: vec![position] }),
                    );
                }
            }
        }
        Ok(open)
    }

    /// Returns the position of each queue's first event that is not in `except`.
    async fn next_events(
        &mut self,
        queues: &[&Queue],
        except: &[i64],
    ) -> Result<Vec<Option<i64>>, StoreError> {
        if queues.is_empty() {
            return Ok(Vec::new());
        }
        let queues: Vec<_> = queues
            .iter()
            .enumerate()
            .map(|(n, queue)| format!("{n}, {}, {}", text(&queue.aggregate), text(&queue.destination)))
            .collect();
        let firsts = first_events("q.aggregate", "q.name", "position", except, 1).join(", ");
        let sql = format!(
            "WITH q (n, aggregate, name) AS ({}) SELECT {firsts} FROM q ORDER BY n",
            DIALECT.rows(queues)
        );
        let rows = self.run(&sql).await?;
        Ok(rows.iter().map(|row| row.int(0).into_iter().chain(row.int(1)).min()).collect())
    }

    /// Returns the positions of each queue's next `share` events.
    async fn following(
        &mut self,
        queues: &[OpenQueue],
        share: usize,
    ) -> Result<Vec<VecDeque<i64>>, StoreError> {
        if share == 1 {
            let taken: Vec<_> = queues.iter().flat_map(|open| &open.taken).copied().collect();
            let queues: Vec<_> = queues.iter().map(|open| &open.queue).collect();
            let next = self.next_events(&queues, &taken).await?;
            return Ok(next.into_iter().map(|position| position.into_iter().collect()).collect());
        }
        // Both kinds are read in one statement. Otherwise a commit between two could let an event overtake one of the other kind.
        let queries: Vec<_> = queues
            .iter()
            .enumerate()
            .map(|(n, OpenQueue { queue, taken })| {
                let columns = format!("{n}, position, sequence");
                first_events(&text(&queue.aggregate), &text(&queue.destination), &columns, taken, share)
                    .join(" UNION ALL ")
            })
            .collect();
        let mut found = vec![Vec::new(); queues.len()];
        for row in self.run(&queries.join("; ")).await? {
            let number = row.int(0).and_then(|n| usize::try_from(n).ok());
            if let Some((n, position)) = number.zip(row.int(1)) {
                found[n].push(Queued { position, sequence: row.int(2) });
            }
        }
        Ok(found.into_iter().map(|events| publish_order(events).into_iter().take(share).collect()).collect())
    }

    /// Takes the events behind the heads, one from each queue in turn. An event that cannot be locked ends its queue's share.
    async fn take_following(&mut self, mut open: VecDeque<OpenQueue>) -> Result<(), StoreError> {
        // Most queues have only their head. One statement finds those, whereas a larger share needs one for each queue.
        let mut is_first_round = true;
        while !open.is_empty() && self.remaining() > 0 {
            let share = if is_first_round { 1 } else { (self.remaining() / open.len()).max(1) };
            is_first_round = false;
            let mut queues: Vec<_> = open.drain(..self.remaining().min(open.len())).collect();
            let mut following = self.following(&queues, share).await?;
            let locked = self.lock(following.iter().flatten().copied(), DUE).await?;
            for _ in 0..share {
                let mut following_of = std::mem::take(&mut following).into_iter();
                queues.retain_mut(|OpenQueue { taken, .. }| {
                    let mut positions = following_of.next().unwrap_or_default();
                    let next = positions.pop_front().filter(|position| self.take(*position, &locked));
                    taken.extend(next);
                    following.extend(next.map(|_| positions));
                    next.is_some()
                });
            }
            open.extend(queues);
        }
        Ok(())
    }
}

impl Candidate {
    const fn queue(&self) -> Option<&Queue> {
        match self {
            Self::Event(_) => None,
            Self::Queue(queue) => Some(queue),
        }
    }
}

#[async_trait]
impl WindowStore for MySqlOutbox {
    type Time = OffsetDateTime;

    const WINDOW_HAS_LEASED: bool = true;

    async fn claim_window(
        &self,
        token: &Token,
        lease: Duration,
        wanted: &ClaimRequest<'_>,
        window: &Window<OffsetDateTime>,
    ) -> Result<Found<OffsetDateTime>, StoreError> {
        let mut claim = Claim { session: self.open_to_write().await?, wanted, taken: Vec::new(), bytes: 0 };
        let (candidates, end) = claim.read_window(window).await?;
        let open = claim.take_heads(&candidates).await?;
        claim.take_following(open).await?;
        let events = "{events} FORCE INDEX (PRIMARY)";
        let taken = format!("WHERE position IN ({})", list(&claim.taken));
        let sql = format!(
            "UPDATE {events} SET status = 'processing', claim_token = {}, locked_until = {}, claims = least(claims, 2147483646) + 1 {taken}; \
             SELECT {COLUMNS}, {} FROM {events} {taken}",
            text(token.as_str()),
            DIALECT.clock.after(lease),
            SIZES.columns(&wanted.max_payload.to_string())
        );
        let rows = if claim.taken.is_empty() {
            claim.session.write_and_commit(CALL, NO_OP).await?
        } else {
            self.commit_durably(&mut claim.session, CALL, &sql).await?
        };
        let read = |row: &MySqlRow| {
            let (position, event) = measured(row, wanted.max_payload)?;
            Ok(((row.time("next_attempt_at")?.unwrap_or(OffsetDateTime::UNIX_EPOCH), position), event))
        };
        let events = rows.iter().map(read).collect::<Result<_, _>>();
        Ok(Found { events: events.map_err(|source| fault::with_fault(Fault::Schema, CALL, source))?, end })
    }
}

//! [`FailureAdmin`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::{ConsumerName, FailureClass, MessageId, StoreError};
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::dead_letters::{DeadLetter, FailureEntry, Query, State};
use aftercommit_inbox::driver::dead_letters::{
    Backlog, Cursor, Detail, FailureAdmin, Matches, Objection, Span, Stats, StatsBuilder,
};
use aftercommit_inbox::driver::failures::{Record, Scope, cause};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::moving::{self, NewSource};
use super::{changes, keys, successors, table};
use crate::engine::Engine;
use crate::rows::{FailureRow, message_keys};
use crate::store::Tables;

const READING: &str = "reading stored messages";

fn allows<T: PartialEq + Copy>(wanted: Option<T>, found: Option<T>) -> bool {
    wanted.is_none() || wanted == found
}

fn is_in_scope(query: &Query, row: &FailureRow) -> bool {
    allows(query.consumer.as_deref(), Some(row.consumer.as_str()))
        && allows(query.source.as_deref(), Some(&row.source))
}

fn has_key_or_aggregate(row: &FailureRow, key: &str) -> bool {
    let (message, _) = super::table::message(row);
    let aggregate = message.aggregate_id.as_deref().map(str::as_bytes);
    [row.ordering_key.as_deref(), message.key.as_deref(), aggregate].contains(&Some(key.as_bytes()))
}

/// In the order of their ids.
fn matching<'a>(db: &'a Engine, query: &Query) -> Vec<&'a FailureRow> {
    let contains = |text: &str, part: &str| text.to_ascii_lowercase().contains(&part.to_ascii_lowercase());
    let rows = db.failures.iter().map(|(_, row)| row).filter(|row| {
        let error = row.last_error.as_deref();
        row.state == query.state
            && query.rows.as_ref().is_none_or(|rows| rows.contains(&row.id))
            && is_in_scope(query, row)
            && allows(query.class, row.class)
            && allows(query.event_type.as_deref(), row.event_type.as_deref())
            && allows(query.message_id.as_deref(), row.message_id.as_ref().map(MessageId::as_str))
            && allows(query.key.as_deref(), row.ordering_key.as_deref())
            && query.key_or_aggregate.as_deref().is_none_or(|key| has_key_or_aggregate(row, key))
            && query.position.as_ref().is_none_or(|id| id.parse() == Ok(row.id))
            && query.older_than.is_none_or(|age| row.last_failed_at.is_some_and(|at| at < db.ago(age)))
            && query.newer_than.is_none_or(|age| row.last_failed_at >= Some(db.ago(age)))
            && query.cause.as_ref().is_none_or(|wanted| *wanted == error.map(cause).unwrap_or_default())
            && query.error.as_ref().is_none_or(|text| {
                error.is_some_and(|error| contains(error, text) || contains(&cause(error), text))
            })
    });
    rows.collect()
}

/// The matches in every state, in the order of their ids.
fn matching_in_any_state<'a>(db: &'a Engine, query: &Query) -> Vec<&'a FailureRow> {
    let mut rows: Vec<&FailureRow> =
        State::ALL.iter().flat_map(|state| matching(db, &query.clone().state(*state))).collect();
    rows.sort_by_key(|row| row.id);
    rows
}

fn sources(db: &Engine) -> Vec<(String, String, u64)> {
    let mut counts = BTreeMap::<_, u64>::new();
    for (_, row) in db.failures.iter() {
        *counts.entry((&row.consumer, &row.source)).or_default() += 1;
    }
    counts
        .into_iter()
        .map(|((consumer, source), count)| (consumer.to_string(), source.clone(), count))
        .collect()
}

fn detail(row: &FailureRow) -> Detail {
    let (message, _) = table::message(row);
    // The marks provide the origin, as for a dead letter at a broker.
    let mut letter =
        DeadLetter::of(&Diagnostics::new(row.consumer.clone(), FailureClass::Transient, "").mark(&message));
    (letter.position, letter.ordering_key) =
        (Some(row.id.to_string()), row.ordering_key.clone().map(Vec::from));
    (letter.message_id, letter.event_type) = (row.message_id.clone(), row.event_type.clone());
    (letter.class, letter.error, letter.attempts) =
        (row.class, row.last_error.clone(), Some(row.attempts.into()));
    (letter.first_failed_at, letter.last_failed_at) = (row.first_failed_at, row.last_failed_at);
    let mut entry = FailureEntry::new(letter, &row.source);
    (entry.row, entry.state) = (row.id, row.state);
    (entry.stored_at, entry.due_at) = (Some(row.stored_at), row.is_waiting().then_some(row.due_at));
    Detail::new(entry, Arc::new(message), row.history.clone())
}

fn count(rows: &[&FailureRow]) -> Matches {
    let (mut matches, mut consumers) = (Matches::default(), BTreeMap::new());
    for row in rows {
        *consumers.entry(row.consumer.as_str().to_owned()).or_default() += 1;
        let span = matches.span.get_or_insert(Span::new(row.id, row.id, row.due_at, row.listed_at()));
        *span =
            Span::new(span.first, row.id, span.due_by.max(row.due_at), span.failed_by.max(row.listed_at()));
    }
    matches.consumers = Vec::from_iter(consumers);
    matches
}

fn backlogs(db: &Engine, query: &Query) -> Vec<Backlog> {
    let mut all = BTreeMap::new();
    for (_, row) in db.failures.iter().filter(|(_, row)| row.is_waiting() && is_in_scope(query, row)) {
        let scope = (&row.consumer, &row.source);
        let backlog = all.entry(scope).or_insert_with(|| {
            let mut backlog = Backlog::default();
            (backlog.consumer, backlog.source) = (row.consumer.as_str().to_owned(), row.source.clone());
            backlog.overdue_seconds =
                keys::overdue(db, |key| (&key.consumer, &key.source) == scope).as_secs();
            backlog
        });
        match row.state {
            State::Retrying => backlog.retrying += 1,
            State::Early => backlog.early += 1,
            _ => backlog.waiting += 1,
        }
    }
    all.into_values().collect()
}

#[async_trait]
impl FailureAdmin for Tables {
    async fn search(
        &self,
        query: &Query,
        after: Option<Cursor>,
        limit: usize,
    ) -> Result<Vec<Cursor>, StoreError> {
        let search = |db: &Engine| {
            let cursors = matching(db, query).into_iter().map(|row| Cursor::new(row.listed_at(), row.id));
            BTreeSet::from_iter(cursors.filter(|cursor| Some(*cursor) > after))
                .into_iter()
                .take(limit)
                .collect()
        };
        self.0.read(READING, search).await
    }

    async fn entries(&self, rows: &[i64]) -> Result<Vec<FailureEntry>, StoreError> {
        let entries =
            |db: &Engine| rows.iter().filter_map(|id| Some(detail(db.failures.get(id)?).entry)).collect();
        self.0.read(READING, entries).await
    }

    async fn details(&self, rows: &[i64]) -> Result<Vec<Detail>, StoreError> {
        let ids = BTreeSet::from_iter(rows.iter().copied());
        self.0.read(READING, |db| ids.iter().filter_map(|id| db.failures.get(id)).map(detail).collect()).await
    }

    async fn matches(&self, query: &Query) -> Result<Matches, StoreError> {
        self.0.read(READING, |db| count(&matching(db, query))).await
    }

    async fn scan(&self, query: &Query, span: Span, limit: usize) -> Result<Vec<FailureEntry>, StoreError> {
        let scan = |db: &Engine| {
            let mut rows = matching(db, query);
            rows.retain(|row| {
                (span.first..=span.last).contains(&row.id) && changes::is_unchanged(row, query.state, span)
            });
            rows.into_iter().take(limit).map(|row| detail(row).entry).collect()
        };
        self.0.read(READING, scan).await
    }

    async fn causes(&self, query: &Query, limit: usize) -> Result<Stats, StoreError> {
        let causes = |db: &Engine| {
            let mut stats = StatsBuilder::default();
            for row in matching(db, query) {
                stats.add(row.consumer.as_str(), &detail(row).entry.letter);
            }
            stats.finish(limit)
        };
        self.0.read(READING, causes).await
    }

    async fn backlogs(&self, query: &Query) -> Result<Vec<Backlog>, StoreError> {
        self.0.read(READING, |db| backlogs(db, query)).await
    }

    async fn handled(&self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        let handled = |db: &Engine| {
            let dead = rows.iter().filter_map(|id| db.failures.get(id)).filter(|row| !row.is_waiting());
            dead.filter_map(|row| {
                db.has_record(&row.message_key()?, row.event_type.as_deref()).then_some(row.id)
            })
            .collect()
        };
        self.0.read(READING, handled).await
    }

    async fn partly_applied(&self, handled: &[i64]) -> Result<Vec<i64>, StoreError> {
        let partly_applied = |db: &Engine| {
            let rows = handled.iter().filter_map(|id| db.failures.get(id));
            let earlier = rows.filter_map(|row| {
                (db.records.get(&row.message_key()?)?.processed_at <= row.last_failed_at?).then_some(row.id)
            });
            earlier.collect()
        };
        self.0.read(READING, partly_applied).await
    }

    async fn pruned_through(&self, consumer: &ConsumerName) -> Result<Option<OffsetDateTime>, StoreError> {
        self.0.pruned_through(consumer).await
    }

    async fn apply(
        &self,
        state: State,
        span: Span,
        replay: &[i64],
        discard: &[i64],
    ) -> Result<Vec<i64>, StoreError> {
        changes::apply(&mut self.0.session().await?, state, span, replay, discard).await
    }

    async fn import(&self, scope: &Scope, letters: &[(Record, DeadLetter)]) -> Result<u64, StoreError> {
        let (scope, letters) = (scope.clone(), letters.to_vec());
        self.0.change_durably("importing dead letters", move |db| changes::import(db, &scope, &letters)).await
    }

    async fn check_import(&self) -> Result<(), StoreError> {
        self.0.check_tables().await
    }

    async fn overtaken(&self, query: &Query, limit: usize) -> Result<BTreeMap<i64, Objection>, StoreError> {
        let find = |db: &Engine| {
            let rows = matching(db, query).into_iter().take(limit);
            rows.filter_map(|row| Some((row.id, successors::objection(db, row)?))).collect()
        };
        self.0.read(READING, find).await
    }

    async fn forget_leases(&self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        let keys = message_keys(consumer, ids);
        let delete =
            move |db: &mut Engine| keys.iter().try_for_each(|key| changes::delete_ended_lease(db, key));
        self.0.change_durably("deleting the leases of discarded messages", delete).await
    }

    async fn entries_in_any_state(&self, query: &Query, _: usize) -> Result<Vec<FailureEntry>, StoreError> {
        Ok(self.details_in_any_state(query).await?.into_iter().map(|detail| detail.entry).collect())
    }

    async fn details_in_any_state(&self, query: &Query) -> Result<Vec<Detail>, StoreError> {
        self.0.read(READING, |db| matching_in_any_state(db, query).into_iter().map(detail).collect()).await
    }

    async fn sources(&self) -> Result<Vec<(String, String, u64)>, StoreError> {
        self.0.read(READING, sources).await
    }

    async fn dead_letter(&self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        let rows = rows.to_vec();
        self.0
            .change_durably("dead-lettering stored messages", move |db| changes::dead_letter(db, &rows))
            .await
    }

    async fn move_rows(&self, from: &Scope, to: &Scope, after: i64) -> Result<Vec<i64>, StoreError> {
        moving::next_batch(&self.0, from, to, after, NewSource::MayHaveDelivered).await
    }

    async fn hand_over_rows(&self, from: &Scope, to: &Scope, after: i64) -> Result<Vec<i64>, StoreError> {
        moving::next_batch(&self.0, from, to, after, NewSource::Unread).await
    }
}

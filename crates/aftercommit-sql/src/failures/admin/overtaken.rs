//! Finds the dead letters that a newer message of their key has overtaken, from their [successors](crate::failures::successors).
//!
//! A dead letter is overtaken if its successor, or that of a later dead letter of its key, has an inbox record. A message without an
//! ordering key has no order. Keyless messages that run one at a time share such a key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use aftercommit_core::{MessageId, StoreError};
use aftercommit_inbox::dead_letters::Query;
use aftercommit_inbox::driver::dead_letters::{Objection, Span};
use aftercommit_inbox::driver::failures::KeyId;
use aftercommit_inbox::driver::store::InboxRecord;
use serde_json::Value;

use super::{Admin, changes, rows, stats};
use crate::executor::{Row, list};
use crate::failures::auto_replays::TRAFFIC;
use crate::failures::keys::{IN_ORDER, first_waiting};
use crate::failures::storing::IS_PROVISIONAL;
use crate::failures::successors::{self, FOLLOWED, IS_BLOCKING, IS_TRACKED};

const BATCH_ROWS: usize = 500;

/// The highest ids of a key's dead letters that are overtaken, and that may be.
#[derive(Default)]
struct Highest {
    overtaken: i64,
    maybe: i64,
}

/// What a history shows about the later messages of its key.
struct History {
    /// Where keys block, there is at most one.
    successors: Vec<InboxRecord>,
    /// Whether the next message would have been recorded with its id.
    is_complete: bool,
    /// Whether it has blocked its key since its first failure, so that a successor without a row or a record was discarded.
    has_blocked: bool,
    /// Whether it has only attempts of release 0.2, which recorded no successors.
    predates_tracking: bool,
}

impl History {
    /// `is_provisional`: it still waits for traffic. If all its attempts were provisional, nothing succeeded between them, and its
    /// successors are [known](successors::record_all) even if keys do not block.
    fn of(history: &str, is_provisional: bool) -> Self {
        let items =
            Vec::from_iter(history.lines().map(|line| serde_json::from_str(line).unwrap_or(Value::Null)));
        let is_tracked_attempt =
            |item: &Value| item[IS_TRACKED] == true || (is_provisional && item[IS_PROVISIONAL] == true);
        let is_tracked = |item: &Value| match item["action"].as_str() {
            Some(FOLLOWED) => item["successor"].is_string(),
            Some(changes::REPLAYED | changes::DEAD_LETTERED) => true,
            _ => is_tracked_attempt(item),
        };
        let is_blocking_attempt = |item: &Value| item[IS_TRACKED] == true && item[IS_BLOCKING] == true;
        let keeps_blocking = |item: &Value| match item["action"].as_str() {
            Some(FOLLOWED | changes::REPLAYED | changes::DEAD_LETTERED) => true,
            _ => is_blocking_attempt(item),
        };
        let is_old_attempt = |item: &Value| item["attempt"].is_number() && item[IS_TRACKED].is_null();
        Self {
            has_blocked: items.first().is_some_and(is_blocking_attempt) && items.iter().all(keeps_blocking),
            predates_tracking: items.first().is_some_and(is_old_attempt)
                && items.iter().all(|item| is_old_attempt(item) || item["action"] == FOLLOWED),
            successors: items.iter().filter_map(successor).collect(),
            is_complete: items.first().is_some_and(is_tracked_attempt) && items.iter().all(is_tracked),
        }
    }
}

pub(super) async fn find(
    admin: &Admin,
    query: &Query,
    mut limit: usize,
) -> Result<BTreeMap<i64, Objection>, StoreError> {
    let mut found = BTreeMap::new();
    let mut keys = HashMap::<KeyId, Highest>::new();
    let span = if query.span.is_some() { query.span } else { stats::matches(admin, query).await?.span };
    let Some(mut span) = span else { return Ok(found) };
    loop {
        let batch = admin.scan_columns("id, key_id, message_key", query, span, limit.min(BATCH_ROWS)).await?;
        let Some(last) = batch.last().and_then(|row| row.int(0)) else { return Ok(found) };
        let has_key = |row: &&Row| row.bytes(2).is_some();
        let keyed: Vec<_> = batch.iter().filter(has_key).filter_map(id_and_key).collect();
        let new =
            BTreeSet::from_iter(keyed.iter().map(|(_, key)| *key).filter(|key| !keys.contains_key(key)));
        for ids in dead_letters(admin, &new, span).await?.chunks(BATCH_ROWS) {
            inspect(admin, ids, &mut keys).await?;
        }
        for (id, key) in keyed {
            let highest = keys.entry(key).or_default();
            if id <= highest.overtaken {
                found.insert(id, Objection::Overtaken);
            } else if id <= highest.maybe {
                found.insert(id, Objection::MaybeOvertaken);
            }
        }
        span.first = last + 1;
        limit -= batch.len();
    }
}

fn successor(item: &Value) -> Option<InboxRecord> {
    let id = MessageId::new(item["successor"].as_str()?).ok()?;
    Some(InboxRecord::new(id, item["successorType"].as_str()))
}

fn id_and_key(row: &Row) -> Option<(i64, KeyId)> {
    Some((row.int(0)?, KeyId::parse(row.text(1)?)?))
}

/// The keys' dead letters from the beginning of the span on.
async fn dead_letters(admin: &Admin, keys: &BTreeSet<KeyId>, span: Span) -> Result<Vec<i64>, StoreError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let column = if admin.0.dialect().is_mysql { "dead_key" } else { "state = 'dead' AND key_id" };
    let keys = list(keys.iter().map(|key| format!("'{key}'")));
    // The sum keeps the planner from scanning the primary key.
    let sql = format!("SELECT id FROM {{failures}} WHERE {column} IN ({keys}) AND id + 0 >= {}", span.first);
    Ok(rows::ids(&admin.read_batch(&sql).await?))
}

/// Looks up the successors of these dead letters.
async fn inspect(admin: &Admin, ids: &[i64], keys: &mut HashMap<KeyId, Highest>) -> Result<(), StoreError> {
    let sql = format!(
        "SELECT id, key_id, consumer_name, history, awaits FROM {{failures}} WHERE id IN ({})",
        list(ids)
    );
    let mut consumers = BTreeMap::<_, Vec<_>>::new();
    for row in admin.read_batch(&sql).await? {
        let history = History::of(row.text(3).unwrap_or_default(), row.text(4) == Some(TRAFFIC));
        consumers.entry(row.string(2)).or_default().extend(id_and_key(&row).map(|row| (row, history)));
    }
    for (consumer, dead_letters) in consumers {
        let ids = Vec::from_iter(
            dead_letters.iter().flat_map(|(_, history)| &history.successors).map(|next| next.id.as_str()),
        );
        let Successors { applied, stored } = Successors::read(admin, &consumer, &ids).await?;
        let old: Vec<_> = dead_letters
            .iter()
            .filter(|(_, history)| history.predates_tracking)
            .map(|((id, _), _)| *id)
            .collect();
        let undisturbed = without_later_records(admin, &old).await?;
        for ((id, key), history) in dead_letters {
            let is_overtaken = history.successors.iter().any(|next| {
                applied.get(next.id.as_str()).is_some_and(|recorded| next.matches(recorded.as_deref()))
            });
            // A successor without a row or a record is running, or was discarded or pruned.
            let all_wait = history.is_complete
                && history.successors.into_iter().all(|next| stored.contains(&(next.id.to_string(), key)));
            let is_in_order = all_wait || history.has_blocked || undisturbed.contains(&id);
            let highest = keys.entry(key).or_default();
            if is_overtaken {
                highest.overtaken = highest.overtaken.max(id);
            } else if !is_in_order {
                highest.maybe = highest.maybe.max(id);
            }
        }
    }
    Ok(())
}

/// Selects the dead letters whose consumer has handled no message at all between their first failure and the arrival of one that still
/// waits behind them or, without such a message, since that failure.
async fn without_later_records(admin: &Admin, ids: &[i64]) -> Result<Vec<i64>, StoreError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let dialect = admin.0.dialect();
    let arrival = "CASE WHEN id > f.id AND state = 'waiting' AND history = '' THEN stored_at END";
    let sql = format!(
        "SELECT id FROM {{failures}} AS f WHERE id IN ({}) AND NOT EXISTS (SELECT 1 FROM {{messages}} AS m \
         WHERE m.consumer_name = f.consumer_name AND m.processed_at BETWEEN f.first_failed_at AND coalesce(({}), {}))",
        list(ids),
        first_waiting(dialect, arrival, "f.key_id", IN_ORDER, 1),
        dialect.clock.now,
    );
    Ok(rows::ids(&admin.read_batch(&sql).await?))
}

#[derive(Default)]
struct Successors {
    /// The ids that have an inbox record, each with its event type.
    applied: BTreeMap<String, Option<String>>,
    /// Those that still block their key, and the dead ones, whose own successors are inspected.
    stored: BTreeSet<(String, KeyId)>,
}

impl Successors {
    async fn read(admin: &Admin, consumer: &str, ids: &[&str]) -> Result<Self, StoreError> {
        let dialect = admin.0.dialect();
        let mut found = Self::default();
        if ids.is_empty() {
            return Ok(found);
        }
        let consumer = (dialect.text)(consumer);
        let ids = list(ids.iter().map(|id| dialect.search_text(id)));
        let rows = format!(
            "SELECT message_id, key_id, event_type FROM {{failures}} WHERE message_id IN ({ids}) AND message_id IS NOT NULL"
        );
        // One statement, so that a message that is being handled is seen in one of the tables.
        let sql = format!(
            "{rows} AND state = 'dead' UNION ALL {rows} AND state <> 'dead' AND {} UNION ALL SELECT message_id, NULL, event_type \
             FROM {{messages}} WHERE consumer_name = {consumer} AND message_id IN ({ids}) AND {} IS NOT NULL",
            successors::has_none(),
            dialect.record()
        );
        for row in admin.read_batch(&sql).await? {
            match row.text(1).and_then(KeyId::parse) {
                Some(key) => found.stored.insert((row.string(0), key)),
                None => found.applied.insert(row.string(0), row.text(2).map(str::to_owned)).is_none(),
            };
        }
        Ok(found)
    }
}

//! The SQL of [`changed_keys`](super::changed_keys).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::driver::failures::{KeyId, Scope};
use async_trait::async_trait;

use super::changed_keys::{BlockingRows, Listed, Loaded, Page, blocking_states};
use super::envelope::BEFORE_RULE;
use super::keys::{IN_ORDER, blocking_dead_letter, first_waiting};
use crate::executor::{Dialect, Durability, Executor, Row, list};

const CALL: &str = "checking the keys of stored messages";

/// The query of [`BlockingRows::list`]. It is one statement, so that it cannot miss a row whose state changes.
pub(super) fn listing(dialect: &Dialect, scope: &Scope, Page { ids, limit }: &Page) -> String {
    let [consumer, source] = [scope.consumer.as_str(), &scope.source].map(dialect.text);
    let has_other_rule = has_other_rule(scope);
    let in_order = if dialect.is_mysql {
        format!("consumer_name = {consumer} ORDER BY /*!80000 consumer_name DESC, state DESC, */")
    } else {
        // With an equality, a planner could scan the primary key, past every dead letter.
        format!("consumer_name IN ({consumer}, {consumer}) ORDER BY consumer_name DESC,")
    };
    let select = |index: &str, rows: &str| {
        format!(
            "SELECT * FROM (SELECT id, CASE WHEN source = {source} AND {has_other_rule} THEN size END AS unread \
             FROM {{failures}} {} WHERE {rows} DESC LIMIT {limit}) AS f",
            dialect.using(index)
        )
    };
    let Range { start, end } = ids;
    let mut queries = Vec::new();
    for state in blocking_states(scope) {
        let rows = format!("state = '{}' AND id >= {start} AND id < {end} AND {in_order} id", state.as_str());
        queries.push(select("by_consumer", &rows));
    }
    if !scope.dead_letters_block {
        // Only the index of these few dead letters matches the conditions.
        let rows = format!(
            "blocks_key = true AND key_id >= '' AND consumer_name || '' = {consumer} AND id + 0 >= {start} AND id + 0 < {end} \
             ORDER BY id + 0"
        );
        queries.push(select("blocking", &rows));
    }
    queries.join(" UNION ALL ")
}

/// The condition that a row was not stored under the scope's key rule.
pub(super) fn has_other_rule(scope: &Scope) -> String {
    let rule = scope.key_rule.as_ref().map_or(0, |rule| rule.id());
    format!("substr(envelope, {}, 16) <> '{rule:016x}'", BEFORE_RULE.len() + 1)
}

/// Returns a row if the consumer has any. As in [`listing`], the list and the order select the index.
pub(super) fn any_row(dialect: &Dialect, consumer: &ConsumerName) -> String {
    let consumer = (dialect.text)(consumer.as_str());
    let index = dialect.using("by_consumer");
    format!(
        "SELECT 1 AS found FROM {{failures}} {index} WHERE consumer_name IN ({consumer}, {consumer}) ORDER BY consumer_name LIMIT 1"
    )
}

/// Reads the rows of a [`listing`], and skips any that begin with a text.
pub(super) fn listed(rows: &[Row]) -> Vec<Listed> {
    rows.iter()
        .filter_map(|row| Some((row.int(0)?, row.int(1).map(|size| size.try_into().unwrap_or(0)))))
        .collect()
}

#[async_trait]
impl BlockingRows for dyn Executor + '_ {
    async fn list(&mut self, scope: &Scope, page: &Page) -> Result<Vec<Listed>, StoreError> {
        let sql = listing(self.dialect(), scope, page);
        Ok(listed(&self.read(CALL, &sql).await?))
    }

    async fn load(&mut self, ids: &[i64], with_bodies: bool) -> Result<Vec<Loaded>, StoreError> {
        let sql = format!(
            "SELECT id, key_id, message_key, envelope, {}, (SELECT partition_id FROM {{failure_keys}} AS k WHERE k.key_id = f.key_id) \
             FROM {{failures}} AS f WHERE id IN ({})",
            if with_bodies { "body" } else { "NULL" },
            list(ids)
        );
        let loaded = |row: &Row| {
            Some(Loaded {
                id: row.int(0)?,
                key_id: KeyId::parse(row.text(1)?)?,
                ordering_key: row.bytes(2),
                envelope: row.string(3),
                body: row.bytes(4),
                partition: row.int(5),
            })
        };
        Ok(self.read(CALL, &sql).await?.iter().filter_map(loaded).collect())
    }

    async fn first_ids(
        &mut self,
        scope: &Scope,
        keys: &BTreeSet<KeyId>,
    ) -> Result<BTreeMap<KeyId, i64>, StoreError> {
        let dialect = self.dialect();
        let sql = format!(
            "WITH k (key_id) AS ({}) SELECT k.key_id, ({}), {} FROM k",
            dialect.rows(keys.iter().map(|key| (dialect.text)(&key.to_string()))),
            first_waiting(dialect, "id", "k.key_id", IN_ORDER, 1),
            blocking_dead_letter(dialect, scope, "k.key_id")
        );
        let first =
            |row: &Row| Some((KeyId::parse(row.text(0)?)?, row.int(1).into_iter().chain(row.int(2)).min()?));
        Ok(self.read(CALL, &sql).await?.iter().filter_map(first).collect())
    }

    async fn postpone(&mut self, owner: &str, keys: BTreeMap<KeyId, Duration>) -> Result<(), StoreError> {
        let dialect = self.dialect();
        let by_key = dialect.using("PRIMARY");
        let owner = (dialect.text)(owner);
        let sql = Vec::from_iter(keys.into_iter().map(|(key, delay)| {
            let due = dialect.clock.after(delay);
            format!("UPDATE {{failure_keys}} {by_key} SET owner = NULL, due_at = {due} WHERE key_id = '{key}' AND owner = {owner}")
        }));
        self.write(CALL, &sql.join("; "), &[]).await?;
        self.commit(CALL, Durability::Unsynced).await
    }
}

//! The SQL of `FailureAdmin`.

pub(super) mod changes;
mod conditions;
mod moving;
mod overtaken;
mod rows;
mod search;
mod stats;

use std::collections::{BTreeMap, HashMap};

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::dead_letters::{DeadLetter, FailureEntry, Query, State};
use aftercommit_inbox::driver::dead_letters::{
    Backlog, Cursor, Detail, FailureAdmin, Matches, Objection, Span, Stats,
};
use aftercommit_inbox::driver::failures::{Record, Scope};
use async_trait::async_trait;
use time::OffsetDateTime;

use self::moving::NewSource;
use crate::executor::{Database, Row, list};
use crate::records::IS_RECORD_OF_FAILURE;

pub(crate) struct Admin(pub(crate) Box<dyn Database>);

#[async_trait]
impl FailureAdmin for Admin {
    async fn search(
        &self,
        query: &Query,
        after: Option<Cursor>,
        limit: usize,
    ) -> Result<Vec<Cursor>, StoreError> {
        search::search(self, query, after, bounded(limit)).await
    }

    async fn entries(&self, ids: &[i64]) -> Result<Vec<FailureEntry>, StoreError> {
        let sql = format!(
            "SELECT {} FROM {{failures}} WHERE id IN ({})",
            rows::columns(self.0.dialect()),
            list(ids)
        );
        let mut found: HashMap<_, _> =
            self.read(&sql).await?.iter().map(rows::entry).map(|entry| (entry.row, entry)).collect();
        Ok(ids.iter().filter_map(|id| found.remove(id)).collect())
    }

    async fn details(&self, ids: &[i64]) -> Result<Vec<Detail>, StoreError> {
        let columns = rows::columns(self.0.dialect());
        let sql = format!(
            "SELECT {columns}, body, history FROM {{failures}} WHERE id IN ({}) ORDER BY id",
            list(ids)
        );
        Ok(self.read(&sql).await?.iter().map(rows::detail).collect())
    }

    async fn entries_in_any_state(
        &self,
        query: &Query,
        limit: usize,
    ) -> Result<Vec<FailureEntry>, StoreError> {
        let newest =
            format!("ORDER BY {} DESC, id DESC LIMIT {}", conditions::time(self.0.dialect()), bounded(limit));
        Ok(self
            .in_any_state(&rows::columns(self.0.dialect()), query, &newest)
            .await?
            .iter()
            .map(rows::entry)
            .collect())
    }

    async fn details_in_any_state(&self, query: &Query) -> Result<Vec<Detail>, StoreError> {
        let columns = format!("{}, body, history", rows::columns(self.0.dialect()));
        let mut details =
            Vec::from_iter(self.in_any_state(&columns, query, "").await?.iter().map(rows::detail));
        details.sort_by_key(|detail| detail.entry.row);
        Ok(details)
    }

    async fn matches(&self, query: &Query) -> Result<Matches, StoreError> {
        stats::matches(self, query).await
    }

    async fn scan(&self, query: &Query, span: Span, limit: usize) -> Result<Vec<FailureEntry>, StoreError> {
        let columns = rows::columns(self.0.dialect());
        Ok(self.scan_columns(&columns, query, span, limit).await?.iter().map(rows::entry).collect())
    }

    async fn causes(&self, query: &Query, limit: usize) -> Result<Stats, StoreError> {
        stats::causes(self, query, bounded(limit)).await
    }

    async fn backlogs(&self, query: &Query) -> Result<Vec<Backlog>, StoreError> {
        stats::backlogs(self, query).await
    }

    async fn handled(&self, ids: &[i64]) -> Result<Vec<i64>, StoreError> {
        let sql = format!(
            "SELECT id FROM {{failures}} AS f WHERE id IN ({}) AND state || '' = 'dead' AND (SELECT {} FROM {{messages}} AS m \
             WHERE {IS_RECORD_OF_FAILURE}) IS NOT NULL",
            list(ids),
            self.0.dialect().record()
        );
        Ok(rows::ids(&self.read(&sql).await?))
    }

    async fn partly_applied(&self, handled: &[i64]) -> Result<Vec<i64>, StoreError> {
        let sql = format!(
            "SELECT id FROM {{failures}} AS f WHERE id IN ({}) AND last_failed_at >= (SELECT processed_at FROM {{messages}} AS m \
             WHERE {IS_RECORD_OF_FAILURE})",
            list(handled)
        );
        Ok(rows::ids(&self.read(&sql).await?))
    }

    async fn pruned_through(&self, consumer: &ConsumerName) -> Result<Option<OffsetDateTime>, StoreError> {
        crate::retention::pruned_through(&*self.0, consumer).await
    }

    async fn apply(
        &self,
        state: State,
        span: Span,
        replay: &[i64],
        discard: &[i64],
    ) -> Result<Vec<i64>, StoreError> {
        changes::apply(&*self.0, state, span, replay, discard).await
    }

    async fn import(&self, scope: &Scope, letters: &[(Record, DeadLetter)]) -> Result<u64, StoreError> {
        changes::import(&mut *self.0.executor().await?, scope, letters).await
    }

    async fn check_import(&self) -> Result<(), StoreError> {
        self.0.check_as_worker().await
    }

    async fn forget_leases(&self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        changes::forget_leases(&*self.0, consumer, ids).await
    }

    async fn overtaken(&self, query: &Query, limit: usize) -> Result<BTreeMap<i64, Objection>, StoreError> {
        overtaken::find(self, query, limit).await
    }

    async fn sources(&self) -> Result<Vec<(String, String, u64)>, StoreError> {
        let sql = "SELECT consumer_name || '', source, count(*) FROM {failures} GROUP BY 1, 2 ORDER BY 1, 2";
        Ok(self.read(sql).await?.iter().map(|row| (row.string(0), row.string(1), row.count(2))).collect())
    }

    async fn dead_letter(&self, ids: &[i64]) -> Result<Vec<i64>, StoreError> {
        changes::dead_letter(&mut *self.0.executor().await?, ids).await
    }

    async fn move_rows(&self, from: &Scope, to: &Scope, after: i64) -> Result<Vec<i64>, StoreError> {
        moving::next_batch(self, from, to, after, NewSource::MayHaveDelivered).await
    }

    async fn hand_over_rows(&self, from: &Scope, to: &Scope, after: i64) -> Result<Vec<i64>, StoreError> {
        moving::next_batch(self, from, to, after, NewSource::Unread).await
    }
}

impl Admin {
    async fn read(&self, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.0.select("reading stored messages", sql).await
    }

    async fn read_batch(&self, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.0.select_batch("reading stored messages", sql).await
    }

    /// Dead letters and the other rows have separate indexes. One statement reads both, so that a row that changes is seen once.
    async fn in_any_state(&self, columns: &str, query: &Query, order: &str) -> Result<Vec<Row>, StoreError> {
        let filters = conditions::filters(&*self.0, query);
        let parts = ["=", "<>"].map(|is| {
            format!("SELECT {columns} FROM (SELECT * FROM {{failures}} WHERE state {is} 'dead' AND {filters} {order}) AS part")
        });
        self.0.scan("reading stored messages", &parts.join(" UNION ALL ")).await
    }

    async fn scan_columns(
        &self,
        columns: &str,
        query: &Query,
        span: Span,
        limit: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let sql = format!(
            "SELECT {columns} FROM {{failures}} WHERE id BETWEEN {} AND {} AND {} AND {} ORDER BY id LIMIT {}",
            span.first,
            span.last,
            conditions::is_unchanged(self.0.dialect(), query.state, span),
            conditions::filters(&*self.0, query),
            bounded(limit),
        );
        self.read_batch(&sql).await
    }
}

/// LIMIT takes a signed number.
fn bounded(limit: usize) -> usize {
    limit.min(isize::MAX.unsigned_abs())
}

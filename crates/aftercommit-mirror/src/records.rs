//! The table `inbox_mirror`, in which each mirror keeps named records.

mod stores;
#[cfg(test)]
mod tests;

use std::time::Duration;

use aftercommit::core::ConsumerName;
use aftercommit::inbox::InboxStore;
use aftercommit::sql::sqlx;
use async_trait::async_trait;

use self::stores::Syntax;

/// The records that are saved or deleted in one round trip.
pub(super) const MAX_RECORDS: usize = 500;

/// Identifies one mirror's records.
#[derive(Clone)]
pub(crate) struct Scope {
    /// `inbox_mirror`, as SQL writes it.
    pub(crate) table: String,
    pub(crate) consumer: ConsumerName,
    pub(crate) source: String,
}

/// A record's name, of at most 200 bytes, and its value.
pub(crate) type Record = (String, String);

#[async_trait]
pub(crate) trait Records: InboxStore {
    const SQL: Syntax;

    /// The name of `inbox_mirror`, with the store's schema and prefix.
    async fn records_table(&self) -> Result<String, aftercommit::core::StoreError>;

    /// Runs SQL in the caller's transaction. Its rows, if any, are records.
    async fn fetch_in(db: &mut Self::Connection, sql: String) -> Result<Vec<Record>, sqlx::Error>;

    /// Like [`fetch_in`](Self::fetch_in), outside a transaction.
    async fn fetch_records(&self, sql: String) -> Result<Vec<Record>, sqlx::Error>;

    /// Locks the records until the transaction ends, and returns their latest values. A missing one is created empty.
    /// The names are distinct and sorted.
    async fn lock(
        db: &mut Self::Connection,
        scope: &Scope,
        names: &[String],
    ) -> Result<Vec<Record>, sqlx::Error> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut records = Self::fetch_in(db, Self::SQL.lock(scope, names)).await?;
        records.sort_unstable();
        Ok(records)
    }

    /// Replaces locked records.
    async fn save(db: &mut Self::Connection, scope: &Scope, records: &[Record]) -> Result<(), sqlx::Error>;

    /// Reads the records whose names have this prefix, without locking them.
    async fn list(&self, scope: &Scope, prefix: &str) -> Result<Vec<Record>, sqlx::Error> {
        self.fetch_records(Self::SQL.select(scope, "value", &Self::SQL.has_prefix(prefix), None)).await
    }

    /// Like [`list`](Self::list), but only the next `limit` records after the one with this name.
    async fn page(
        &self,
        scope: &Scope,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<Record>, sqlx::Error> {
        let condition = format!("{} AND name > {}", Self::SQL.has_prefix(prefix), Self::SQL.text(after));
        self.fetch_records(Self::SQL.select(scope, "value", &condition, Some(limit))).await
    }

    /// The names with this prefix of the records that were last saved longer ago than `age`.
    async fn expired(&self, scope: &Scope, prefix: &str, age: Duration) -> Result<Vec<String>, sqlx::Error> {
        let condition = format!("{} AND {}", Self::SQL.has_prefix(prefix), Self::SQL.is_older(age));
        let records = self.fetch_records(Self::SQL.select(scope, "''", &condition, None)).await?;
        Ok(records.into_iter().map(|(name, _)| name).collect())
    }

    /// Deletes these records, or only those that are older than `age`.
    async fn remove(
        db: &mut Self::Connection,
        scope: &Scope,
        names: &[String],
        age: Option<Duration>,
    ) -> Result<(), sqlx::Error> {
        Self::fetch_in(db, Self::SQL.delete(scope, names, age)).await.map(drop)
    }

    /// Deletes the records whose names have this prefix.
    async fn remove_all(db: &mut Self::Connection, scope: &Scope, prefix: &str) -> Result<(), sqlx::Error> {
        let sql = format!("DELETE {} {}", Self::SQL.within(scope), Self::SQL.has_prefix(prefix));
        Self::fetch_in(db, sql).await.map(drop)
    }
}

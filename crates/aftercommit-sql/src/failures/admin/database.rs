//! What the operator's queries need from a database.

use aftercommit_core::{ConsumerName, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use crate::executor::{Database, Row};

/// The SQL for searches in which the databases differ.
pub(crate) struct Syntax {
    /// The function that returns the character of a code point.
    pub(crate) character: &'static str,
    /// An expression for any bytes.
    pub(crate) bytes: fn(&[u8]) -> String,
    /// Whether a column contains a lower-case expression, ignoring ASCII case.
    pub(crate) contains: fn(&str, &str) -> String,
}

#[async_trait]
pub(crate) trait AdminDatabase: Database {
    fn syntax(&self) -> &'static Syntax;

    async fn newest_pruned_record(
        &self,
        consumer: &ConsumerName,
    ) -> Result<Option<OffsetDateTime>, StoreError>;
}

pub(crate) struct Admin(pub(crate) Box<dyn AdminDatabase>);

impl Admin {
    pub(super) async fn read(&self, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.0.select("reading stored messages", sql, &[]).await
    }
}

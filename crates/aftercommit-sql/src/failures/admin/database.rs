//! What the operator's queries need from a database.

use aftercommit_core::StoreError;

use crate::executor::{Database, Row};

pub(crate) struct Admin(pub(crate) Box<dyn Database>);

impl Admin {
    pub(super) async fn read(&self, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.0.select("reading stored messages", sql, &[]).await
    }

    pub(super) async fn read_batch(&self, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.0.select_batch("reading stored messages", sql).await
    }
}

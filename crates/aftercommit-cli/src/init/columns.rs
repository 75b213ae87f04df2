//! Reads a table's columns.

use aftercommit::sql::sqlx;
use aftercommit_diagnostics::DatabaseKind;

use crate::database::{Database, with_store};

pub(super) struct Table {
    /// As SQL writes it.
    pub(super) name: String,
    /// Without those that the database computes.
    pub(super) columns: Vec<Column>,
    pub(super) kind: DatabaseKind,
}

pub(super) struct Column {
    pub(super) name: String,
    /// As SQL writes it.
    pub(super) quoted: String,
    /// In lower case, such as `numeric(12,2)`.
    pub(super) data_type: String,
    pub(super) is_nullable: bool,
    pub(super) has_default: bool,
    pub(super) is_key: bool,
    /// `GENERATED ALWAYS AS IDENTITY`, which the statement leaves to the database.
    pub(super) is_identity: bool,
    /// MySQL's `AUTO_INCREMENT`.
    pub(super) is_auto_increment: bool,
}

impl Column {
    /// The type without its length or qualifiers, such as `numeric`.
    pub(super) fn base_type(&self) -> &str {
        self.data_type.split(['(', ' ']).next().unwrap_or_default()
    }
}

/// The table's name, and the fields of a [`Column`].
type Row = (String, String, String, String, bool, bool, bool, bool);

/// `None` if the table does not exist.
pub(super) async fn read(database: &Database, table: &str) -> Result<Option<Table>, sqlx::Error> {
    let facts = database.backend().facts();
    let rows: Vec<Row> = with_store!(database, |store| {
        // A pooler keeps the round trips of one statement on one server connection only in a transaction.
        let mut tx = store.pool().begin().await?;
        sqlx::query_as(facts.columns).persistent(false).bind(table).fetch_all(&mut *tx).await?
    });
    let name = rows.first().map(|(name, ..)| name.clone());
    let column = |(_, name, quoted, data_type, is_nullable, has_default, is_key, is_counter): Row| Column {
        name,
        quoted,
        data_type,
        is_nullable,
        has_default,
        is_key,
        is_identity: is_counter && facts.kind != DatabaseKind::MySql,
        is_auto_increment: is_counter && facts.kind == DatabaseKind::MySql,
    };
    Ok(name.map(|name| Table { name, columns: rows.into_iter().map(column).collect(), kind: facts.kind }))
}

//! The statements that read and write the copy. Values are text, as [`encode`](super::encode) writes it.

#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
pub(super) mod reader;
#[cfg(feature = "sqlite")]
mod sqlite;
#[cfg(test)]
mod tests;

use aftercommit::inbox::InboxStore;
use aftercommit::sql::sqlx;
use async_trait::async_trait;

use super::table::{Column, Table};

/// Rows with distinct keys, in log order.
pub(crate) struct Rows<'a> {
    /// They include the primary key, and may be nothing else.
    pub(crate) columns: Vec<&'a Column>,
    /// Each row's value for each column; `None` is NULL.
    pub(crate) values: Vec<Vec<Option<&'a str>>>,
}

type Row<'a> = Vec<Option<&'a str>>;

impl<'a> Rows<'a> {
    fn of_key(table: &'a Table, key: &'a [String]) -> Self {
        Self {
            columns: table.key().collect(),
            values: vec![key.iter().map(|it| Some(it.as_str())).collect()],
        }
    }

    /// Divides the rows among statements. A row that exceeds `max_bytes` is alone.
    fn chunks(&self, max_rows: usize, max_bytes: usize) -> Vec<&[Row<'a>]> {
        let (mut chunks, mut start, mut bytes) = (Vec::new(), 0, 0);
        for (index, row) in self.values.iter().enumerate() {
            let size = row.len() + row.iter().flatten().map(|value| value.len()).sum::<usize>();
            if index > start && (index - start == max_rows || bytes + size > max_bytes) {
                chunks.push(&self.values[start..index]);
                (start, bytes) = (index, 0);
            }
            bytes += size;
        }
        chunks.extend(self.values.get(start..).filter(|rest| !rest.is_empty()));
        chunks
    }
}

/// Joins the SQL of each column that has some. Statements call the table `t`, the bound rows `v`, and their values `c0`, `c1`, ….
fn list(columns: &[&Column], separator: &str, sql: impl Fn(usize, &Column) -> Option<String>) -> String {
    Vec::from_iter(columns.iter().enumerate().filter_map(|(n, column)| sql(n, column))).join(separator)
}

fn names(columns: &[&Column]) -> String {
    list(columns, ", ", |_, column| Some(column.quoted.clone()))
}

pub(crate) struct Dependencies {
    /// Whether a foreign key refers to the table.
    pub(crate) is_referenced: bool,
    /// Names one of the table's own that deletes or changes its rows when their parent changes.
    pub(crate) cascading: Option<String>,
    /// Names a trigger that can change a row as it is written.
    pub(crate) trigger: Option<String>,
    pub(crate) has_deferrable_key: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Savepoint {
    /// Also makes deferred constraints immediate, where the database can.
    Set,
    Release,
    /// Also releases it.
    RollBack,
    /// Encloses writes that only show what the table would accept.
    BeginTrial,
    /// Rolls those writes back.
    EndTrial,
}

impl Savepoint {
    const fn sql(self) -> &'static str {
        match self {
            Self::Set => "SAVEPOINT aftercommit_mirror",
            Self::Release => "RELEASE SAVEPOINT aftercommit_mirror",
            Self::RollBack => {
                "ROLLBACK TO SAVEPOINT aftercommit_mirror; RELEASE SAVEPOINT aftercommit_mirror"
            }
            Self::BeginTrial => "SAVEPOINT aftercommit_trial",
            Self::EndTrial => "ROLLBACK TO SAVEPOINT aftercommit_trial; RELEASE SAVEPOINT aftercommit_trial",
        }
    }
}

/// Every method runs in the caller's transaction. A key selects only the row that has exactly that key, whatever the collation.
///
/// A failed write may have changed some rows, so the caller rolls back. [`sqlx::Error::InvalidArgument`] means that the table or
/// the server must be changed, and names the fix.
#[async_trait]
pub(crate) trait Target: InboxStore + Clone {
    /// Reads the definition, which then cannot change until the transaction ends. Fails if the table does not exist.
    async fn describe(db: &mut Self::Connection, name: &str) -> Result<Table, sqlx::Error>;

    async fn dependencies(db: &mut Self::Connection, table: &Table) -> Result<Dependencies, sqlx::Error>;

    /// Updates the rows with these keys, and inserts the others. It changes no row with another key.
    async fn upsert(db: &mut Self::Connection, table: &Table, rows: &Rows<'_>) -> Result<(), sqlx::Error>;

    /// Updates the rows with these keys, and returns whether all of them exist.
    async fn update(db: &mut Self::Connection, table: &Table, rows: &Rows<'_>) -> Result<bool, sqlx::Error>;

    /// Deletes those that exist. `keys` has only the primary key's columns.
    async fn delete(db: &mut Self::Connection, table: &Table, keys: &Rows<'_>) -> Result<(), sqlx::Error>;

    async fn delete_all(db: &mut Self::Connection, table: &Table) -> Result<(), sqlx::Error>;

    /// Locks a row and returns its value for each of the table's columns, as text that writes the same value again.
    async fn read(
        db: &mut Self::Connection,
        table: &Table,
        key: &[String],
    ) -> Result<Option<Vec<Option<String>>>, sqlx::Error>;

    /// Savepoints are nested only in a trial.
    async fn savepoint(db: &mut Self::Connection, action: Savepoint) -> Result<(), sqlx::Error>;

    /// Whether other rows caused the error: it is from a unique, exclusion or foreign key constraint.
    fn is_conflict(error: &sqlx::Error) -> bool;

    /// Whether a query failed because its table, or the table's schema, does not exist.
    fn is_missing_table(error: &sqlx::Error) -> bool;
}

//! Reads a table's columns.

use aftercommit::sql::sqlx;

use crate::database::Database;

pub(super) struct Table {
    /// As SQL writes it.
    pub(super) name: String,
    /// Without those that the database computes.
    pub(super) columns: Vec<Column>,
    pub(super) is_postgres: bool,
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
    /// `GENERATED ALWAYS AS IDENTITY`, which only a mirror writes.
    pub(super) is_identity: bool,
}

impl Column {
    /// The type without its length or qualifiers, such as `numeric`.
    pub(super) fn base_type(&self) -> &str {
        self.data_type.split(['(', ' ']).next().unwrap_or_default()
    }
}

/// The table's name, and the fields of a [`Column`].
type Row = (String, String, String, String, bool, bool, bool, bool);

#[cfg(feature = "postgres")]
const POSTGRES: &str = "SELECT attrelid::regclass::text, attname::text, quote_ident(attname), \
    CASE WHEN typtype = 'd' THEN format_type(typbasetype, typtypmod) ELSE format_type(atttypid, atttypmod) END, \
    NOT attnotnull, atthasdef OR attidentity <> '', \
    EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indisprimary AND attnum = ANY (indkey)), attidentity = 'a' \
    FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid \
    WHERE attrelid = coalesce(to_regclass(quote_ident($1)), to_regclass($1)) AND attnum > 0 AND attgenerated = '' \
    ORDER BY attnum";

/// An integer primary key gets the row id.
#[cfg(feature = "sqlite")]
const SQLITE: &str = "SELECT printf('\"%w\"', $1), name, printf('\"%w\"', name), lower(type), NOT \"notnull\" AND NOT pk, \
    dflt_value IS NOT NULL OR pk AND upper(type) = 'INTEGER', pk > 0, false FROM pragma_table_info($1)";

/// `None` if the table does not exist.
pub(super) async fn read(database: &Database, table: &str) -> Result<Option<Table>, sqlx::Error> {
    let (rows, is_postgres): (Vec<Row>, _) = match database {
        #[cfg(feature = "postgres")]
        Database::Postgres(store) => {
            // A pooler keeps the round trips of one statement on one server connection only in a transaction.
            let mut tx = store.pool().begin().await?;
            (sqlx::query_as(POSTGRES).persistent(false).bind(table).fetch_all(&mut *tx).await?, true)
        }
        #[cfg(feature = "sqlite")]
        Database::Sqlite(store) => (sqlx::query_as(SQLITE).bind(table).fetch_all(store.pool()).await?, false),
    };
    let name = rows.first().map(|(name, ..)| name.clone());
    let column = |(_, name, quoted, data_type, is_nullable, has_default, is_key, is_identity): Row| Column {
        name,
        quoted,
        data_type,
        is_nullable,
        has_default,
        is_key,
        is_identity,
    };
    Ok(name.map(|name| Table { name, columns: rows.into_iter().map(column).collect(), is_postgres }))
}

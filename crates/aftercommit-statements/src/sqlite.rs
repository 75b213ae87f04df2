//! Runs statements on SQLite.

mod decimal;

use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Executor as _, SqliteConnection, Statement as _};
use aftercommit_diagnostics::command::error_code;
use aftercommit_mapping::Value;
use aftercommit_mapping::parameter::{Kind, Parameter};
use async_trait::async_trait;
use futures_util::TryStreamExt as _;

use super::dialect::{Cause, Dialect, Prepared};
use super::handler::BuildConsumer;
use super::insert::Insert;
use crate::statement::Statement;
use crate::syntax::Syntax;

/// The result codes TOOBIG, MISMATCH and CONSTRAINT_DATATYPE.
const INVALID_VALUE: [&str; 3] = ["18", "20", "3091"];
const CONSTRAINT_NOTNULL: &str = "1299";
/// The code of a statement that does not compile, and also of a function that refuses its argument.
const ERROR: &str = "1";

/// The columns of a table that an insert must supply. An integer primary key gets the row id.
const REQUIRED: &str = "SELECT name, cid FROM pragma_table_info(?) \
    WHERE \"notnull\" AND dflt_value IS NULL AND NOT (pk AND upper(type) = 'INTEGER')";

impl BuildConsumer for SqliteInbox {}

#[async_trait]
impl Dialect for SqliteInbox {
    type Setup = ();
    type Context = ();

    async fn prepare(
        &self,
        statement: &Statement,
        parameters: &[Parameter],
    ) -> Result<Prepared, sqlx::Error> {
        let sql = statement.render(|occurrence| {
            let is_decimal = parameters[statement.parameters[occurrence]].kind == Kind::Decimal;
            if is_decimal && !decimal::stays_text(statement, occurrence) { decimal::AS_NUMBER } else { "?" }
                .to_owned()
        });
        let prepared = Prepared::new(sql, statement.parameters.clone());
        let described = self.pool().prepare(prepared.sql.clone()).await?;
        // SQLite would bind NULL to a parameter in one of its other forms.
        if described.parameters().and_then(|count| count.right()) != Some(statement.parameters.len()) {
            return Err(sqlx::Error::InvalidArgument(
                "write each parameter as :name, not with ?, @ or $".to_owned(),
            ));
        }
        Ok(Prepared { returns_rows: !described.columns().is_empty(), ..prepared })
    }

    async fn execute(
        db: &mut SqliteConnection,
        prepared: &Prepared,
        values: Vec<&Value>,
        (): &mut (),
    ) -> Result<u64, sqlx::Error> {
        let query = values.into_iter().fold(sqlx::query(prepared.sql.clone()), |query, value| match value {
            Value::Text(text) => query.bind(text),
            Value::Integer(integer) => query.bind(integer),
            Value::Boolean(boolean) => query.bind(boolean),
            Value::Bytes(bytes) => query.bind(bytes),
        });
        if prepared.returns_rows {
            return query.fetch(db).try_fold(0, |rows, _| std::future::ready(Ok(rows + 1))).await;
        }
        Ok(query.execute(db).await?.rows_affected())
    }

    async fn diagnose(
        &self,
        db: &mut SqliteConnection,
        sql: &str,
        error: &sqlx::Error,
    ) -> Result<Cause, sqlx::Error> {
        match error_code(error).as_deref() {
            Some(ERROR) => {
                match sqlx::query(AssertSqlSafe(format!("EXPLAIN {sql}"))).persistent(false).execute(db).await
                {
                    Err(error) if error_code(&error).as_deref() == Some(ERROR) => Ok(Cause::Statement),
                    compiled => compiled.map(|_| Cause::Other),
                }
            }
            Some(CONSTRAINT_NOTNULL) => {
                for insert in Insert::find_all(sql, Syntax::Standard) {
                    let required: Vec<(String, u16)> =
                        sqlx::query_as(REQUIRED).bind(insert.table).fetch_all(&mut *db).await?;
                    if required.iter().any(|(column, index)| insert.omits(column, (*index).into())) {
                        return Ok(Cause::Statement);
                    }
                }
                Ok(Cause::Value)
            }
            Some(code) if INVALID_VALUE.contains(&code) => Ok(Cause::Value),
            _ => Ok(Cause::Other),
        }
    }
}

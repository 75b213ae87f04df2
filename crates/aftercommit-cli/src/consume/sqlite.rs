//! Runs statements on SQLite.

use aftercommit::core::StoreError;
use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::{
    self, AssertSqlSafe, Executor as _, SqlSafeStr as _, SqlStr, SqliteConnection, Statement as _,
};
use async_trait::async_trait;

use super::handler::{Cause, Dialect};
use super::insert::Insert;
use super::value::Value;
use crate::config::parameter::{Kind, Parameter};
use crate::config::statement::Statement;

/// The result codes TOOBIG, MISMATCH and CONSTRAINT_DATATYPE.
const INVALID_VALUE: [&str; 3] = ["18", "20", "3091"];
const CONSTRAINT_NOTNULL: &str = "1299";
/// The code of a statement that does not compile, and also of a function that refuses its argument.
const ERROR: &str = "1";

/// The columns of a table that an insert must supply. An integer primary key gets the row id.
const REQUIRED: &str = "SELECT name, cid FROM pragma_table_info(?) \
    WHERE \"notnull\" AND dflt_value IS NULL AND NOT (pk AND upper(type) = 'INTEGER')";

#[async_trait]
impl Dialect for SqliteInbox {
    async fn create_tables(&self) -> Result<(), StoreError> {
        self.migrate().await
    }

    async fn prepare(&self, statement: &Statement, parameters: &[&Parameter]) -> Result<String, sqlx::Error> {
        // It is bound as text to keep its digits, and in SQLite any text is greater than any number.
        if parameters
            .iter()
            .enumerate()
            .any(|(index, it)| it.kind == Kind::Decimal && statement.is_compared(index))
        {
            let fix = "SQLite would compare a decimal as text; write CAST(:name AS NUMERIC)";
            return Err(sqlx::Error::InvalidArgument(fix.to_owned()));
        }
        let sql = statement.render(|_| "?".to_owned());
        let prepared = self.pool().prepare(AssertSqlSafe(sql.clone()).into_sql_str()).await?;
        // SQLite would bind NULL to a parameter in one of its other forms.
        if prepared.parameters().and_then(|count| count.right()) != Some(parameters.len()) {
            return Err(sqlx::Error::InvalidArgument(
                "write each parameter as :name, not with ?, @ or $".to_owned(),
            ));
        }
        Ok(sql)
    }

    async fn execute(db: &mut SqliteConnection, sql: SqlStr, values: Vec<&Value>) -> Result<(), sqlx::Error> {
        let query = values.into_iter().fold(sqlx::query(sql), |query, value| match value {
            Value::Text(text) => query.bind(text),
            Value::Integer(integer) => query.bind(integer),
            Value::Boolean(boolean) => query.bind(boolean),
            Value::Bytes(bytes) => query.bind(bytes),
        });
        query.execute(db).await.map(drop)
    }

    async fn diagnose(
        &self,
        db: &mut SqliteConnection,
        sql: &str,
        error: &sqlx::Error,
    ) -> Result<Cause, sqlx::Error> {
        match code(error).as_deref() {
            Some(ERROR) => {
                match sqlx::query(AssertSqlSafe(format!("EXPLAIN {sql}"))).persistent(false).execute(db).await
                {
                    Err(error) if code(&error).as_deref() == Some(ERROR) => Ok(Cause::Statement),
                    compiled => compiled.map(|_| Cause::Other),
                }
            }
            Some(CONSTRAINT_NOTNULL) => {
                for insert in Insert::find_all(sql) {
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

fn code(error: &sqlx::Error) -> Option<std::borrow::Cow<'_, str>> {
    error.as_database_error()?.code()
}

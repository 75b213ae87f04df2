//! Runs statements on SQLite.

use aftercommit::core::StoreError;
use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::{
    self, AssertSqlSafe, Executor as _, SqlSafeStr as _, SqlStr, SqliteConnection, Statement as _,
};
use async_trait::async_trait;

use super::handler::Dialect;
use super::value::Value;
use crate::config::parameter::{Kind, Parameter};
use crate::config::statement::Statement;

/// The result codes TOOBIG, MISMATCH, CONSTRAINT_NOTNULL and CONSTRAINT_DATATYPE.
const INVALID_VALUE: [&str; 4] = ["18", "20", "1299", "3091"];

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

    fn is_invalid_value(error: &sqlx::Error) -> bool {
        error
            .as_database_error()
            .and_then(|error| error.code())
            .is_some_and(|code| INVALID_VALUE.contains(&&*code))
    }
}

//! Runs statements on MySQL and MariaDB, whose connections are in strict mode.

mod decimal;
mod targets;

use aftercommit::core::StoreError;
use aftercommit::inbox::InboxStore as _;
use aftercommit::sql::MySqlInbox;
use aftercommit::sql::sqlx::mysql::{MySqlConnection, MySqlDatabaseError};
use aftercommit::sql::sqlx::{
    self, AssertSqlSafe, Connection as _, Either, Executor as _, Row as _, SqlSafeStr as _, Statement as _,
};
use async_trait::async_trait;
use futures_util::TryStreamExt as _;

use self::decimal::Decimal;
use super::dialect::{Cause, Dialect, Prepared};
use super::handler::BuildConsumer;
use super::insert::Insert;
use crate::config::parameter::{Encoding, Kind, Parameter};
use crate::config::statement::Statement;
use crate::config::syntax::Syntax;
use crate::mapping::Value;

/// Errors about a value that are outside SQLSTATE class 22 on one of the servers: NULL for a required column, truncation, and
/// text that is invalid for a type, function or character set.
const INVALID_VALUE: [u16; 9] = [1048, 1265, 1267, 1270, 1300, 1366, 1411, 3854, 3988];
const TRUNCATED: u32 = 1292;
const NO_DEFAULT: u16 = 1364;
/// Errors of a trigger, view or routine that are outside SQLSTATE class 42: a statement that would end the transaction, an invalid
/// view, a missing definer, and an exhausted AUTO_INCREMENT.
const BROKEN_OBJECT: [u16; 5] = [1399, 1356, 1449, 1467, 167];

/// The columns of a table that an insert must supply. An enum defaults to its first value.
const REQUIRED: &str = "SELECT CAST(column_name AS char) FROM information_schema.columns \
    WHERE table_schema = database() AND table_name = ? AND is_nullable = 'NO' AND column_default IS NULL AND extra = '' \
    AND data_type <> 'enum'";

impl BuildConsumer for MySqlInbox {}

#[async_trait]
impl Dialect for MySqlInbox {
    async fn create_tables(&self) -> Result<(), StoreError> {
        self.migrate().await
    }

    async fn prepare(
        &self,
        statement: &Statement,
        parameters: &[Parameter],
    ) -> Result<Prepared, sqlx::Error> {
        let sql = statement.render(|occurrence| {
            match parameters[statement.parameters[occurrence]].encoding {
                // The server refuses the `Z`, and the session's time zone is UTC.
                Some(Encoding::Epoch(_) | Encoding::Rfc3339) => "TRIM(TRAILING 'Z' FROM ?)",
                _ => "?",
            }
            .to_owned()
        });
        let prepared = Prepared::new(sql, statement.parameters.clone());
        let mut db = self.pool().acquire().await?;
        if count_placeholders(&mut db, prepared.sql.as_str()).await? != Some(statement.parameters.len()) {
            return Err(sqlx::Error::InvalidArgument("write each parameter as :name, not with ?".to_owned()));
        }
        targets::check(&mut db, prepared.sql.as_str()).await?;
        let decimal = decimal::type_info(&mut db).await?;
        let decimals = statement
            .parameters
            .iter()
            .map(|index| decimal.clone().filter(|_| parameters[*index].kind == Kind::Decimal));
        let is_text =
            |index: &usize| parameters[*index].kind == Kind::Text && parameters[*index].encoding.is_none();
        let is_condition =
            |token: &&str| ["WHERE", "JOIN"].iter().any(|word| word.eq_ignore_ascii_case(token));
        let compares_text = statement.parameters.iter().any(is_text)
            && Syntax::MySql.tokens(prepared.sql.as_str()).iter().any(is_condition);
        Ok(Prepared { decimals: decimals.collect(), compares_text, ..prepared })
    }

    async fn execute(
        db: &mut MySqlConnection,
        prepared: &Prepared,
        values: Vec<&Value>,
    ) -> Result<u64, sqlx::Error> {
        let values = values.into_iter().zip(&prepared.decimals);
        let query = values.fold(sqlx::query(prepared.sql.clone()), |query, value| match value {
            (Value::Text(Some(digits)), Some(decimal)) => query.bind(Decimal { digits, decimal }),
            (Value::Text(text), _) => query.bind(text),
            (Value::Integer(integer), _) => query.bind(integer),
            (Value::Boolean(boolean), _) => query.bind(boolean),
            (Value::Bytes(bytes), _) => query.bind(bytes),
        });
        // A statement that returns rows reports none as affected.
        let count = |rows, step: Either<sqlx::mysql::MySqlQueryResult, _>| {
            std::future::ready(Ok(rows + step.left().map_or(1, |done| done.rows_affected())))
        };
        let rows = db.fetch_many(query).try_fold(0, count).await?;
        if prepared.compares_text {
            refuse_truncation(db).await?;
        }
        Ok(rows)
    }

    async fn diagnose(
        &self,
        db: &mut MySqlConnection,
        sql: &str,
        error: &sqlx::Error,
    ) -> Result<Cause, sqlx::Error> {
        if matches!(error, sqlx::Error::InvalidArgument(_)) {
            return Ok(Cause::Value);
        }
        let Some(error) =
            error.as_database_error().and_then(|it| it.try_downcast_ref::<MySqlDatabaseError>())
        else {
            return Ok(Cause::Other);
        };
        let (number, class) = (error.number(), error.code().and_then(|state| state.get(..2)));
        Ok(match class {
            _ if number == NO_DEFAULT => missing_column_cause(db, sql).await?,
            // A constraint, or SIGNAL's usual state.
            Some("23" | "45") if !INVALID_VALUE.contains(&number) => Cause::Other,
            _ => match count_placeholders(db, sql).await {
                // An error does not show whether it arose in the statement or in a trigger or routine, but preparing does.
                Err(error) if self.classify(&error).is_none() => Cause::Statement,
                Err(error) => return Err(error),
                Ok(_) if class == Some("42") || BROKEN_OBJECT.contains(&number) => Cause::Schema,
                Ok(_) if class == Some("22") || INVALID_VALUE.contains(&number) => Cause::Value,
                Ok(_) => Cause::Other,
            },
        })
    }
}

/// Even in strict mode, `WHERE id = '12abc'` selects row 12 with only a warning: in a query, and on MariaDB also in a write.
/// The driver does not report whether there are warnings, so this costs a round trip.
async fn refuse_truncation(db: &mut MySqlConnection) -> Result<(), sqlx::Error> {
    for row in db.fetch_all("SHOW WARNINGS").await? {
        if row.try_get_unchecked::<&str, _>(0)? == "Warning"
            && row.try_get_unchecked::<u32, _>(1)? == TRUNCATED
        {
            return Err(sqlx::Error::InvalidArgument(String::from_utf8_lossy(row.try_get(2)?).into_owned()));
        }
    }
    Ok(())
}

/// Prepares a statement on the server, whatever the driver has cached.
async fn count_placeholders(db: &mut MySqlConnection, sql: &str) -> Result<Option<usize>, sqlx::Error> {
    db.clear_cached_statements().await?;
    let described = db.prepare(AssertSqlSafe(sql.to_owned()).into_sql_str()).await?;
    Ok(described.parameters().and_then(Either::right))
}

/// Whether the statement itself omits a required column, or a trigger or routine does.
async fn missing_column_cause(db: &mut MySqlConnection, sql: &str) -> Result<Cause, sqlx::Error> {
    for insert in Insert::find_all(sql, Syntax::MySql) {
        let required: Vec<String> =
            sqlx::query_scalar(REQUIRED).bind(insert.table).fetch_all(&mut *db).await?;
        // An insert without a list of columns must supply them all, so their position does not matter.
        if required.iter().any(|column| insert.omits(column, 0)) {
            return Ok(Cause::Statement);
        }
    }
    Ok(Cause::Schema)
}

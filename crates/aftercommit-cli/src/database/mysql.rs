//! MySQL and MariaDB.

use aftercommit::core::StoreError;
use aftercommit::sql::MySqlInbox;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Executor as _};
use aftercommit_diagnostics::DatabaseKind;
use async_trait::async_trait;

use super::Purpose;
use super::backend::{Backend, Facts};
use crate::args::StoreArgs;
use crate::error::CliError;

const FACTS: Facts = Facts {
    kind: DatabaseKind::MySql,
    // The casts are for catalogue columns that some versions report as binary. MariaDB's `json` is a `longtext` with a constraint.
    columns: "SELECT CAST(concat(IF(table_schema = database(), '', concat('`', replace(table_schema, '`', '``'), '`.')), \
        '`', replace(table_name, '`', '``'), '`') AS char), \
        CAST(column_name AS char), CAST(concat('`', replace(column_name, '`', '``'), '`') AS char), \
        CAST(/*M! IF(EXISTS (SELECT 1 FROM information_schema.check_constraints AS k WHERE k.constraint_schema = c.table_schema \
        AND k.table_name = c.table_name AND k.check_clause = concat('json_valid(`', column_name, '`)')), 'json', */ \
        lower(column_type) /*M! ) */ AS char), \
        is_nullable = 'YES', column_default IS NOT NULL OR extra LIKE '%auto_increment%', column_key = 'PRI', false \
        FROM information_schema.columns AS c \
        WHERE CAST(? AS binary) IN (IF(table_schema = database(), table_name, NULL), concat(table_schema, '.', table_name)) \
        AND coalesce(generation_expression, '') = '' ORDER BY ordinal_position",
    // By default, MariaDB sorts by only the first 1,024 bytes of a key.
    read_only: "SET SESSION max_sort_length = 8192; START TRANSACTION READ ONLY",
    key_bytes: "IF(charset(k) = 'binary', CAST(k AS binary), CAST(CONVERT(k USING utf8mb4) AS binary))",
    failover: Some([
        "a promoted asynchronous replica lacks the latest commits, whose messages are already acknowledged",
        "if there are replicas, use semi-synchronous replication and promote only a replica that has every commit",
    ]),
};

/// Without these modes, the server truncates or replaces a value that does not fit, with only a warning.
const STRICT: &str = "SET SESSION sql_mode = \
    concat_ws(',', nullif(@@sql_mode, ''), 'STRICT_ALL_TABLES,NO_ZERO_IN_DATE,ERROR_FOR_DIVISION_BY_ZERO')";

pub(super) async fn connect(
    purpose: Purpose,
    url: &str,
    store: &StoreArgs,
) -> Result<Result<MySqlInbox, StoreError>, CliError> {
    let options = store.mysql(purpose)?;
    let mut keys = url.split(['?', '&']).skip(1).filter_map(|pair| Some(pair.split_once('=')?.0));
    if let Some(key) = keys.find(|key| store.runs_statements && matches!(*key, "timezone" | "time-zone")) {
        return Err(CliError::Usage(format!(
            "statements get their times in UTC, which another time zone would shift; remove {key} from the database's URL, \
             and use CONVERT_TZ where a column holds local time"
        )));
    }
    let inbox = match MySqlInbox::connect_with(url, options.clone()).await {
        Ok(inbox) if store.runs_statements => inbox,
        other => return Ok(other),
    };
    // The store leaves sql_mode to the application, which sets it on its own pool.
    let (pool, server) = (inbox.pool().options().clone(), inbox.pool().connect_options());
    let pool =
        pool.after_connect(|connection, _| Box::pin(async { connection.execute(STRICT).await.map(drop) }));
    inbox.pool().close().await;
    Ok(Ok(MySqlInbox::with_options(pool.connect_lazy_with((*server).clone()), options)))
}

#[async_trait]
impl Backend for MySqlInbox {
    fn facts(&self) -> &'static Facts {
        &FACTS
    }

    fn address(&self) -> String {
        let options = self.pool().connect_options();
        let socket = options.get_socket().map(|path| path.display().to_string());
        let server = socket.unwrap_or_else(|| format!("{}:{}", options.get_host(), options.get_port()));
        format!("{} on {server}", options.get_database().unwrap_or("MySQL"))
    }

    async fn location(&self) -> Result<String, StoreError> {
        Ok(format!("the database {}", self.schema().await?))
    }

    async fn version(&self, table: &str) -> Result<Option<i32>, sqlx::Error> {
        let schema = self.schema().await.map_err(std::io::Error::other)?;
        let exists =
            "SELECT count(*) > 0 FROM information_schema.tables WHERE table_schema = ? AND table_name = ?";
        if !sqlx::query_scalar(exists).bind(&schema).bind(table).fetch_one(self.pool()).await? {
            return Ok(None);
        }
        let sql = format!("SELECT max(version) FROM `{}`.`{table}`", schema.replace('`', "``"));
        sqlx::query_scalar(AssertSqlSafe(sql)).fetch_one(self.pool()).await
    }

    /// Only `performance_schema` names the holder of a metadata lock, and an application's user cannot read it.
    async fn lock_holders(&self) -> String {
        "another session may be migrating, or have a transaction open on the inbox tables; `SHOW PROCESSLIST` shows whether this \
         one waits, and `KILL ID` ends the other"
            .to_owned()
    }
}

//! MySQL and MariaDB.

use std::error::Error;

use aftercommit::core::StoreError;
use aftercommit::sql::MySqlInbox;
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::{CommandError, error_number};
use aftercommit_statements::mysql::reconnect_for;
use async_trait::async_trait;

use super::Purpose;
use super::backend::{Backend, Facts};
use crate::args::StoreArgs;

const FACTS: Facts = Facts {
    kind: DatabaseKind::MySql,
    // The casts are for catalogue columns that some versions report as binary. MariaDB's `json` is a `longtext` with a constraint.
    columns: "SELECT CAST(concat(IF(table_schema = database(), '', concat('`', replace(table_schema, '`', '``'), '`.')), \
        '`', replace(table_name, '`', '``'), '`') AS char), \
        CAST(column_name AS char), CAST(concat('`', replace(column_name, '`', '``'), '`') AS char), \
        CAST(/*M! IF(EXISTS (SELECT 1 FROM information_schema.check_constraints AS k WHERE k.constraint_schema = c.table_schema \
        AND k.table_name = c.table_name AND k.check_clause = concat('json_valid(`', column_name, '`)')), 'json', */ \
        lower(column_type) /*M! ) */ AS char), \
        is_nullable = 'YES', column_default IS NOT NULL OR extra LIKE '%auto_increment%', column_key = 'PRI', \
        extra LIKE '%auto_increment%' \
        FROM information_schema.columns AS c \
        WHERE CAST(? AS binary) IN (IF(table_schema = database(), table_name, NULL), concat(table_schema, '.', table_name)) \
        AND coalesce(generation_expression, '') = '' ORDER BY ordinal_position",
    has_table: "SELECT count(*) > 0 FROM information_schema.tables WHERE table_schema = ? AND table_name = ?",
    // By default, MariaDB sorts by only the first 1,024 bytes of a key.
    read_only: "SET SESSION max_sort_length = 8192; START TRANSACTION READ ONLY",
    key_bytes: "IF(charset(k) = 'binary', CAST(k AS binary), CAST(CONVERT(k USING utf8mb4) AS binary))",
    failover: Some([
        "a promoted asynchronous replica lacks the latest commits, whose messages are already acknowledged",
        "if there are replicas, use semi-synchronous replication and promote only a replica that has every commit",
    ]),
};

const UNKNOWN_TIME_ZONE: u16 = 1298;

pub(super) async fn connect(
    purpose: Purpose,
    url: &str,
    store: &StoreArgs,
) -> Result<Result<MySqlInbox, StoreError>, CommandError> {
    let options = store.mysql(purpose)?;
    let inbox = match MySqlInbox::connect_with(url, options.clone()).await {
        Ok(inbox) if store.runs_statements => inbox,
        Err(error) if is_unknown_time_zone(&error) => {
            return Err(CommandError::Usage(
                "the server does not know the timezone in the database's URL; write server, an offset such as +08:00, or a name \
                 such as Europe/Berlin after loading the server's time zone tables with mysql_tzinfo_to_sql"
                    .to_owned(),
            ));
        }
        other => return Ok(other),
    };
    reconnect_for(&store.statements, inbox, options, has_time_zone(url)).await
}

fn has_time_zone(url: &str) -> bool {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    query
        .split('&')
        .filter_map(|pair| pair.split_once('='))
        .any(|(key, _)| matches!(key, "timezone" | "time-zone"))
}

fn is_unknown_time_zone(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&link| link.source())
        .any(|link| link.downcast_ref().and_then(error_number) == Some(UNKNOWN_TIME_ZONE))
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

    fn host(&self) -> Option<(String, u16)> {
        let options = self.pool().connect_options();
        Some((options.get_host().to_owned(), options.get_port()))
    }

    async fn schema_name(&self) -> Result<String, StoreError> {
        self.schema().await
    }

    /// Only `performance_schema` names the holder of a metadata lock, and an application's user cannot read it.
    async fn lock_holders(&self) -> String {
        "another session may be migrating, or have a transaction open on the inbox tables; `SHOW PROCESSLIST` shows whether this \
         one waits, and `KILL ID` ends the other"
            .to_owned()
    }
}

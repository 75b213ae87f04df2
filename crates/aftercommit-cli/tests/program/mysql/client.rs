//! A session like the `mysql` client's, and a consumer to compare it with.

use sqlx::mysql::{MySqlConnectOptions, MySqlDatabaseError};
use sqlx::{AssertSqlSafe, ConnectOptions as _, MySqlConnection, Row as _};
use tokio::runtime::Runtime;

use crate::job::Job;

/// It uses the text protocol, and none of the settings that sqlx adds.
pub(super) struct Client {
    db: MySqlConnection,
    runtime: Runtime,
}

impl Client {
    pub(super) fn new(url: &str, setup: &str) -> Self {
        let server: MySqlConnectOptions = url.split('?').next().unwrap().parse().unwrap();
        let server =
            server.pipes_as_concat(false).no_engine_substitution(false).found_rows(false).timezone(None);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let mut client = Self { db: runtime.block_on(server.connect()).unwrap(), runtime };
        client.rows(setup).unwrap();
        client
    }

    /// The first column of each row, with its bytes escaped.
    pub(super) fn rows(&mut self, sql: &str) -> Result<Vec<String>, sqlx::Error> {
        let rows =
            self.runtime.block_on(sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).fetch_all(&mut self.db))?;
        let text = |bytes: Option<&[u8]>| bytes.unwrap_or(b"NULL").escape_ascii().to_string();
        Ok(rows.iter().map(|row| text(row.get_unchecked(0))).collect())
    }

    /// Runs a message's statements in a transaction. Returns whether the last one had no warning, or the number of the error.
    pub(super) fn apply(&mut self, sql: &str) -> Result<bool, u16> {
        let warnings = self.rows(&format!("BEGIN; {sql}\n; SHOW WARNINGS"));
        self.rows(if warnings.is_ok() { "COMMIT" } else { "ROLLBACK" }).unwrap();
        let number = |error: sqlx::Error| {
            error.into_database_error().unwrap().downcast::<MySqlDatabaseError>().number()
        };
        warnings.map(|levels| levels.is_empty()).map_err(number)
    }
}

/// The keys that make a message's outcome final and visible in the database.
pub(super) const SETTLING: &str = "failures = 'database'\nretry = []\nblocking_keys = false\n";

/// Consumes until each line is applied or dead-lettered. Returns the log.
pub(super) fn consume(job: &Job, lines: Vec<String>) -> String {
    let count = lines.len().to_string();
    job.publish(lines, &[]);
    let mut consumer = job.start(&[]);
    let settled =
        "SELECT CAST((SELECT count(*) FROM inbox_messages) + (SELECT count(*) FROM inbox_failures) AS char)";
    consumer.until("all messages", |_| job.rows(settled) == [count.as_str()]);
    consumer.stop()
}

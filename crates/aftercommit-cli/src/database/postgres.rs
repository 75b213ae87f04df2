//! PostgreSQL.

use aftercommit::core::StoreError;
use aftercommit::sql::PgInbox;
use aftercommit::sql::sqlx;
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;

use super::Purpose;
use super::backend::{Backend, Facts};
use crate::args::StoreArgs;

const FACTS: Facts = Facts {
    kind: DatabaseKind::Postgres,
    columns: "SELECT attrelid::regclass::text, attname::text, quote_ident(attname), \
        CASE WHEN typtype = 'd' THEN format_type(typbasetype, typtypmod) ELSE format_type(atttypid, atttypmod) END, \
        NOT attnotnull, atthasdef OR attidentity <> '', \
        EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indisprimary AND attnum = ANY (indkey)), attidentity = 'a' \
        FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid \
        WHERE attrelid = coalesce(to_regclass(quote_ident($1)), to_regclass($1)) AND attnum > 0 AND attgenerated = '' \
        ORDER BY attnum",
    has_table: "SELECT to_regclass(format('%I.%I', $1, $2)) IS NOT NULL",
    read_only: "BEGIN READ ONLY",
    key_bytes: "convert_to(k::text, 'UTF8')",
    failover: Some([
        "a promoted asynchronous standby lacks the latest commits, whose messages are already acknowledged",
        "if there are standbys, promote only a synchronous one",
    ]),
};

/// The sessions that block this role's sessions.
const HOLDERS: &str = "SELECT DISTINCT h.pid, coalesce(h.application_name, ''), coalesce(h.state, '')
    FROM pg_stat_activity w CROSS JOIN unnest(pg_blocking_pids(w.pid)) AS b (pid) JOIN pg_stat_activity h ON h.pid = b.pid
    WHERE w.datname = current_database() AND w.usename = current_user";

pub(super) async fn connect(
    purpose: Purpose,
    url: &str,
    store: &StoreArgs,
) -> Result<Result<PgInbox, StoreError>, CommandError> {
    Ok(PgInbox::connect_with(url, store.postgres(purpose)?).await)
}

#[async_trait]
impl Backend for PgInbox {
    fn facts(&self) -> &'static Facts {
        &FACTS
    }

    fn address(&self) -> String {
        let options = self.pool().connect_options();
        let database = options.get_database().unwrap_or_else(|| options.get_username());
        format!("{database} on {}:{}", options.get_host(), options.get_port())
    }

    fn host(&self) -> Option<(String, u16)> {
        let options = self.pool().connect_options();
        Some((options.get_host().to_owned(), options.get_port()))
    }

    async fn schema_name(&self) -> Result<String, StoreError> {
        self.schema().await
    }

    async fn lock_holders(&self) -> String {
        let query = async {
            let mut tx = self.pool().begin().await.ok()?;
            sqlx::query_as::<_, (i32, String, String)>(HOLDERS).fetch_all(&mut *tx).await.ok()
        };
        let found = query.await.unwrap_or_default();
        if found.is_empty() {
            return "another session has locked the inbox tables; `SELECT * FROM pg_locks` shows which"
                .to_owned();
        }
        let found = found.iter().map(|(pid, name, state)| {
            format!("session {pid} ({name:?}, {state}) holds it; end its transaction, or run SELECT pg_terminate_backend({pid})")
        });
        found.collect::<Vec<_>>().join("; ")
    }
}

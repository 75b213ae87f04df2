//! Inspects and drops the schema of a run's broker in PostgreSQL.

use aftercommit::sql::PgInbox;
use aftercommit::sql::sqlx::postgres::PgRow;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Row as _};
use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;

use super::{BrokerAdmin, QueueState};
use crate::context::{RunContext, queue_schema};
use crate::database::postgres::schema_resource;
use crate::error::doing;
use crate::resource::Resource;

pub(super) struct Tables {
    /// Only its pool is used.
    connections: PgInbox,
    schema: String,
}

impl Tables {
    pub(super) async fn open(ctx: &RunContext) -> Result<Self, CommandError> {
        let what = "connecting to the broker";
        let config = aftercommit::pgqueue::Config::new(&ctx.broker).map_err(doing(what))?;
        let connections = PgInbox::connect(config.server_url()).await.map_err(doing(what))?;
        Ok(Self { connections, schema: queue_schema(&ctx.run) })
    }

    async fn row(&self, sql: String) -> Result<PgRow, sqlx::Error> {
        sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(self.connections.pool()).await
    }
}

#[async_trait]
impl BrokerAdmin for Tables {
    async fn version(&self) -> String {
        let row = self.row("SELECT 'PostgreSQL ' || current_setting('server_version')".to_owned()).await;
        row.and_then(|row| row.try_get(0)).unwrap_or_else(|_| "unknown".to_owned())
    }

    async fn inspect(&self) -> Result<QueueState, CommandError> {
        let sql = format!(
            "SELECT count(*) FILTER (WHERE visible_at <= now()), count(*) FILTER (WHERE visible_at > now()) > 0 \
             FROM {}.aftercommit_queue_messages",
            self.schema
        );
        let state = |row: PgRow| {
            Ok(QueueState { ready: row.try_get::<i64, _>(0)?.unsigned_abs(), held: row.try_get(1)? })
        };
        self.row(sql).await.and_then(state).map_err(doing("reading the depth of the run's queue"))
    }

    async fn remove(&self) -> Result<(), CommandError> {
        let removed = self.row(format!("DROP SCHEMA IF EXISTS {} CASCADE; SELECT", self.schema)).await;
        removed.map(drop).map_err(doing(format!("removing the schema {}", self.schema)))
    }

    fn resources(&self) -> Vec<Resource> {
        vec![schema_resource(&self.connections.pool().connect_options(), &self.schema)]
    }
}

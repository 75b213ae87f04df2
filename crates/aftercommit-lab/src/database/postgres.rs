//! PostgreSQL: each run has its own schema, which is its connections' `search_path`.

use aftercommit::sql::driver::postgres_server;
use aftercommit::sql::sqlx::postgres::{PgConnectOptions, PgConnection, PgPoolOptions};
use aftercommit::sql::sqlx::{self, AssertSqlSafe};
use aftercommit::sql::{PgInbox, PgInboxOptions};
use aftercommit::{Consumer, Failure, Handled, Handler, Message};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;

use super::common::{RECORD, impl_run_database};
use super::server::{CONNECT_TIMEOUT, probe};
use crate::context::{CONSUMER, RunContext};
use crate::error::doing;
use crate::order::id_of;
use crate::resource::Resource;

pub(super) struct Postgres {
    store: PgInbox,
    schema: String,
    server: PgConnectOptions,
    location: String,
}

pub(super) async fn open(ctx: &RunContext) -> Result<Postgres, CommandError> {
    let schema = ctx.schema();
    let server = postgres_server(&ctx.database)?;
    let server = server.application_name("aftercommit-lab").options([("search_path", &schema)]);
    let location = format!("PostgreSQL at {}", address(&server));
    probe(&server, &location).await?;
    let pool = PgPoolOptions::new().max_connections(5).acquire_timeout(CONNECT_TIMEOUT);
    let options = PgInboxOptions::default().schema(&*schema);
    let options = options.map_err(doing("validating the schema name"))?;
    let store = PgInbox::with_options(pool.connect_lazy_with(server.clone()), options);
    Ok(Postgres { store, schema, server, location })
}

impl Postgres {
    const VERSION: &str = "SHOW server_version";

    async fn create_storage(&self) -> Result<(), CommandError> {
        let sql = format!("CREATE SCHEMA {}", self.schema);
        let created = sqlx::query(AssertSqlSafe(sql)).execute(self.store.pool()).await;
        let what = format!("creating the schema {} on {}", self.schema, self.location);
        created.map(drop).map_err(doing(what))
    }

    async fn remove_storage(&self) -> Result<(), CommandError> {
        let sql = format!("DROP SCHEMA IF EXISTS {} CASCADE", self.schema);
        let removed = sqlx::query(AssertSqlSafe(sql)).execute(self.store.pool()).await;
        self.store.pool().close().await;
        let what = format!("removing the schema {} from {}", self.schema, self.location);
        removed.map(drop).map_err(doing(what))
    }

    fn storage_resources(&self) -> Vec<Resource> {
        vec![schema_resource(&self.server, &self.schema)]
    }
}

pub(crate) fn schema_resource(server: &PgConnectOptions, schema: &str) -> Resource {
    let host = server.get_socket().map_or_else(|| server.get_host().into(), |path| path.to_string_lossy());
    let mut command = format!(
        "psql -h {} -p {} -U {}",
        shell_quote(&host),
        server.get_port(),
        shell_quote(server.get_username())
    );
    if let Some(database) = server.get_database() {
        command.push_str(&format!(" -d {}", shell_quote(database)));
    }
    command.push_str(&format!(" -c 'DROP SCHEMA {schema} CASCADE'"));
    Resource { what: format!("the schema {schema} on PostgreSQL at {}", address(server)), command }
}

/// The host and port, or the Unix socket's path.
fn address(server: &PgConnectOptions) -> String {
    let socket = server.get_socket().map(|path| path.display().to_string());
    socket.unwrap_or_else(|| format!("{}:{}", server.get_host(), server.get_port()))
}

impl_run_database!(Postgres, PgInbox, PgConnection, ["$1", "$2"], "bigint", RECORD);

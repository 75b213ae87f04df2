//! MySQL and MariaDB: each run has its own database, which is its connections' default.

use aftercommit::sql::MySqlInbox;
use aftercommit::sql::driver::mysql_server;
use aftercommit::sql::sqlx::mysql::{MySqlConnectOptions, MySqlConnection, MySqlPoolOptions};
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Connection as _, Executor as _};
use aftercommit::{Consumer, Failure, Handled, Handler, Message};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::shell_quote;

use super::common::impl_run_database;
use super::server::{CONNECT_TIMEOUT, probe};
use crate::context::{CONSUMER, RunContext};
use crate::error::doing;
use crate::order::id_of;
use crate::resource::Resource;

/// `ON DUPLICATE KEY UPDATE` would report a row for a duplicate too. The run's ids are too short for `IGNORE` to truncate them.
const RECORD: &str = "INSERT IGNORE INTO inbox_messages (consumer_name, message_id) VALUES (?, ?)";

pub(super) struct MySql {
    store: MySqlInbox,
    database: String,
    server: MySqlConnectOptions,
    location: String,
}

pub(super) async fn open(ctx: &RunContext) -> Result<MySql, CommandError> {
    let (database, server) = (ctx.schema(), mysql_server(&ctx.database)?);
    let socket = server.get_socket().map(|path| path.display().to_string());
    let address = socket.unwrap_or_else(|| format!("{}:{}", server.get_host(), server.get_port()));
    let location = format!("MySQL at {address}");
    // The store may succeed without TLS where the probe fails, and the probe has the better error.
    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, MySqlInbox::connect(&ctx.database));
    let server = match tokio::join!(connecting, probe(&server, &location)) {
        (Ok(Ok(store)), _) => MySqlConnectOptions::clone(&store.pool().connect_options()),
        (_, probed) => probed.map(|()| server)?,
    };
    let pool = MySqlPoolOptions::new().max_connections(5).acquire_timeout(CONNECT_TIMEOUT);
    let store = MySqlInbox::new(pool.connect_lazy_with(server.clone().database(&database)));
    Ok(MySql { store, database, server, location })
}

impl MySql {
    const VERSION: &str = "SELECT version()";

    /// The pool cannot connect while the run's database is missing.
    async fn execute_outside(&self, sql: String) -> Result<(), sqlx::Error> {
        let mut connection = MySqlConnection::connect_with(&self.server).await?;
        connection.execute(AssertSqlSafe(sql)).await?;
        connection.close().await
    }

    async fn create_storage(&self) -> Result<(), CommandError> {
        let created = self.execute_outside(format!("CREATE DATABASE {}", self.database)).await;
        created.map_err(doing(format!("creating the database {} on {}", self.database, self.location)))
    }

    async fn remove_storage(&self) -> Result<(), CommandError> {
        let removed = self.execute_outside(format!("DROP DATABASE IF EXISTS {}", self.database)).await;
        self.store.pool().close().await;
        removed.map_err(doing(format!("removing the database {} from {}", self.database, self.location)))
    }

    fn storage_resources(&self) -> Vec<Resource> {
        let (server, database) = (&self.server, &self.database);
        let address = server.get_socket().map_or_else(
            || format!("--protocol=tcp -h {} -P {}", shell_quote(server.get_host()), server.get_port()),
            |path| format!("-S {}", shell_quote(&path.to_string_lossy())),
        );
        let command = format!(
            "mysql {address} -u {} -p -e 'DROP DATABASE {database}'",
            shell_quote(server.get_username())
        );
        vec![Resource { what: format!("the database {database} on {}", self.location), command }]
    }
}

impl_run_database!(MySql, MySqlInbox, MySqlConnection, ["?", "?"], "SIGNED", RECORD);

//! The store options, which every command that opens an inbox or outbox accepts.

use std::time::Duration;

#[cfg(feature = "mysql")]
use aftercommit::sql::MySqlInboxOptions;
#[cfg(feature = "postgres")]
use aftercommit::sql::PgInboxOptions;
#[cfg(feature = "sqlite")]
use aftercommit::sql::SqliteInboxOptions;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::Statement;

use super::duration::parse_duration;
use crate::config::Config;
use crate::database::Purpose;

/// The library's default. Connections are opened only when needed.
#[cfg(any(feature = "postgres", feature = "mysql"))]
const MIN_POOL_SIZE: u32 = 10;

/// Generous, because a query may scan millions of rows and the operator can interrupt it.
#[cfg(any(feature = "postgres", feature = "mysql"))]
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(600);

/// The connections that consumers and a relay need beside those of their lanes.
const CONSUMER_SPARE: usize = 2;
const RELAY_SPARE: usize = 4;

/// The library's default.
const DEFAULT_RELAY_LANES: usize = 2;

const HEADING: &str = "Database options";

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct StoreArgs {
    /// PostgreSQL schema or MySQL database of the inbox and outbox tables (default: the config file's `schema`, else the URL's, else from the `search_path`; on MySQL, the URL's database)
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub(crate) schema: Option<String>,
    /// Prefix of the tables' names
    #[arg(long, value_name = "PREFIX", help_heading = HEADING)]
    pub(crate) table_prefix: Option<String>,
    /// Accept this unsafe setting, such as `innodb_doublewrite`, with a warning. A crash can then lose messages, unless the storage makes it safe
    #[arg(long, value_name = "NAME", value_delimiter = ',', help_heading = HEADING)]
    allow_unsafe_setting: Vec<String>,
    /// Accept every unsafe setting
    #[arg(long, help_heading = HEADING)]
    pub(crate) allow_unsafe_commit: bool,
    /// MySQL: the kind of transaction in which `consume` runs a message's statements (default: `xa` if one is a CALL, else `plain`)
    #[arg(long, value_name = "KIND", help_heading = HEADING)]
    mysql_transactions: Option<MySqlTransactions>,
    /// PostgreSQL: do not name prepared statements, as behind PgBouncer before 1.21. Only `relay`, `consume`, `doctor` and `dlq import` name them
    #[arg(long, help_heading = HEADING)]
    no_named_statements: bool,
    /// PostgreSQL and MySQL: timeout for a statement (default: 10m for `console`, `inbox`, `outbox` and `dlq` except `import`, else 30s)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    pub(crate) statement_timeout: Option<Duration>,
    /// PostgreSQL and MySQL: how long a statement may wait for a lock (default: 10s)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    lock_timeout: Option<Duration>,
    /// PostgreSQL and MySQL: how long a transaction may be idle (default: 60s)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    idle_in_transaction_timeout: Option<Duration>,
    /// SQLite: how long to wait for another process's write lock (default: 5s)
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    busy_timeout: Option<Duration>,
    /// The number of connections that the command's lanes need.
    #[arg(skip)]
    #[cfg_attr(not(any(feature = "postgres", feature = "mysql")), expect(dead_code))]
    connections: Option<usize>,
    /// Whether the store runs a config file's statements.
    #[arg(skip)]
    #[cfg_attr(not(any(feature = "postgres", feature = "mysql")), expect(dead_code))]
    pub(crate) runs_statements: bool,
    /// Those statements, of all routes.
    #[arg(skip)]
    pub(crate) statements: Vec<Statement>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum MySqlTransactions {
    Plain,
    Xa,
}

/// The options that the database servers have in common. Their types share no trait.
#[cfg(any(feature = "postgres", feature = "mysql"))]
macro_rules! server_options {
    ($args:ident, $purpose:ident, $options:ident) => {{
        if $args.busy_timeout.is_some() {
            return Err(CommandError::Usage("--busy-timeout is for SQLite; use --lock-timeout".to_owned()));
        }
        let options = $options::default().allow_unsafe_commit($args.allows_unsafe_commit($purpose));
        let options =
            $args.allow_unsafe_setting.iter().try_fold(options, |it, name| it.allow_unsafe_setting(name))?;
        let options = $args.schema.iter().try_fold(options, $options::schema)?;
        let options = $args.table_prefix.iter().try_fold(options, $options::table_prefix)?;
        let timeout = $args.statement_timeout.or(($purpose == Purpose::Operator).then_some(OPERATOR_TIMEOUT));
        let options = timeout.into_iter().try_fold(options, $options::statement_timeout)?;
        let options = $args.lock_timeout.into_iter().try_fold(options, $options::lock_timeout)?;
        let timeout = $args.idle_in_transaction_timeout;
        let options = timeout.into_iter().try_fold(options, $options::idle_in_transaction_timeout)?;
        let size = $args.connections.map(|it| u32::try_from(it).unwrap_or(u32::MAX).max(MIN_POOL_SIZE));
        size.into_iter().try_fold(options, $options::pool_size)?
    }};
}

impl StoreArgs {
    /// Adds a config file's `schema`, unless the flag is given. A command that takes `--config` opens its store with the result.
    pub(crate) fn with_config(&self, config: Option<&Config>) -> Self {
        Self {
            schema: self.schema.clone().or_else(|| Some(config?.schema.as_ref()?.name.clone())),
            ..self.clone()
        }
    }

    /// The options of a store that runs these config files' statements, with a connection for each of their lanes.
    pub(crate) fn for_statements(&self, configs: &[&Config]) -> Self {
        let routes = configs.iter().flat_map(|config| &config.mapping.routes);
        let lanes: usize = configs.iter().map(|config| config.total_lanes()).sum();
        let relay = configs.iter().find_map(|config| config.relay_settings());
        let for_relay = relay.map_or(0, |relay| relay.lanes.unwrap_or(DEFAULT_RELAY_LANES) + RELAY_SPARE);
        Self {
            connections: Some(lanes + CONSUMER_SPARE + for_relay),
            runs_statements: true,
            statements: routes.flat_map(|route| route.statements.clone()).collect(),
            ..self.clone()
        }
    }

    /// The statement because of which MySQL uses XA transactions, unless the flag has chosen.
    pub(crate) fn cause_of_xa(&self) -> Option<&Statement> {
        self.may_commit().filter(|_| self.mysql_transactions.is_none())
    }

    /// Of the statements that a config file may have, only a procedure can commit. MySQL refuses that in triggers and functions.
    fn may_commit(&self) -> Option<&Statement> {
        self.statements.iter().find(|statement| statement.is_call())
    }

    /// The options of a relay's store.
    pub(crate) fn for_relay(&self, lanes: Option<usize>) -> Self {
        Self { connections: lanes.map(|lanes| lanes + RELAY_SPARE), ..self.clone() }
    }

    fn allows_unsafe_commit(&self, purpose: Purpose) -> bool {
        self.allow_unsafe_commit || matches!(purpose, Purpose::Check | Purpose::Operator)
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn postgres(&self, purpose: Purpose) -> Result<PgInboxOptions, CommandError> {
        if self.mysql_transactions.is_some() {
            return Err(CommandError::Usage("--mysql-transactions is for MySQL; omit it".to_owned()));
        }
        let is_named = !self.no_named_statements && matches!(purpose, Purpose::Service | Purpose::Check);
        let options = server_options!(self, purpose, PgInboxOptions);
        Ok(options.named_statements(is_named).server_time_settings(self.runs_statements))
    }

    #[cfg(feature = "mysql")]
    pub(crate) fn mysql(&self, purpose: Purpose) -> Result<MySqlInboxOptions, CommandError> {
        if self.no_named_statements {
            return Err(CommandError::Usage("--no-named-statements is for PostgreSQL; omit it".to_owned()));
        }
        let has_call = self.may_commit().is_some();
        let never_commits = self.runs_statements && !has_call;
        let is_plain = self.mysql_transactions.map_or(!has_call, |kind| kind == MySqlTransactions::Plain);
        let options = server_options!(self, purpose, MySqlInboxOptions).plain_transactions(is_plain);
        Ok(if never_commits { options.handlers_never_commit() } else { options })
    }

    #[cfg(feature = "sqlite")]
    pub(crate) fn sqlite(&self, purpose: Purpose) -> Result<SqliteInboxOptions, CommandError> {
        if self.schema.is_some() {
            return Err(CommandError::Usage(
                "SQLite has no schemas; omit --schema, and `schema` in a config file".to_owned(),
            ));
        }
        let for_servers = [
            ("--no-named-statements", self.no_named_statements),
            ("--mysql-transactions", self.mysql_transactions.is_some()),
            ("--statement-timeout", self.statement_timeout.is_some()),
            ("--lock-timeout", self.lock_timeout.is_some()),
            ("--idle-in-transaction-timeout", self.idle_in_transaction_timeout.is_some()),
        ];
        if let Some((option, _)) = for_servers.iter().find(|(_, is_given)| *is_given) {
            return Err(CommandError::Usage(format!("{option} is for a database server; omit it")));
        }
        let options = SqliteInboxOptions::default().allow_unsafe_commit(self.allows_unsafe_commit(purpose));
        let options =
            self.allow_unsafe_setting.iter().try_fold(options, |it, name| it.allow_unsafe_setting(name))?;
        let options = self.busy_timeout.into_iter().fold(options, SqliteInboxOptions::busy_timeout);
        Ok(self.table_prefix.iter().try_fold(options, SqliteInboxOptions::table_prefix)?)
    }

    /// The options of a store in this schema.
    #[cfg(test)]
    pub(crate) fn in_schema(schema: &str) -> Self {
        Self { schema: Some(schema.to_owned()), ..Self::default() }
    }
}

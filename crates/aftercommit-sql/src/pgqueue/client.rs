//! Runs the broker's statements on its own connections, so that handlers cannot delay a lease's renewal.
//!
//! Each transaction is one query with its arguments as literals. It therefore needs no session state or prepared statement behind a
//! pooler, and a frozen client cannot keep a lock.

use aftercommit_core::{BrokerError, Fault, StoreError};
use futures_util::TryStreamExt as _;
use scopeguard::ScopeGuard;
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{AssertSqlSafe, FromRow, Row as _};

use super::wake_ups::WakeUps;
use super::{Config, error, schema};
use crate::PgInbox;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::prepared::Literal;
use crate::dialect::postgres::proof::HAS_STANDBYS;
use crate::dialect::postgres::servers::address;
use crate::dialect::postgres::statements::timeouts;
use crate::dialect::postgres::store::closed_on_drop;
use crate::dialect::postgres::warnings::{self, Warned};
use crate::names::quoted;
use crate::url::PgUrl;

/// The statistics of a queue are always out of date. These leave the planner only the primary key, in its order.
const PLANNER: [&str; 4] = ["enable_seqscan", "enable_bitmapscan", "enable_sort", "jit"];

/// Makes the commit durable whatever the server's default.
const DURABLE: &str = "set_config('synchronous_commit', \
    CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true)";

/// Writes WAL but changes nothing. Its commit waits until the standbys have all earlier ones.
const BARRIER: &str = "SAVEPOINT aftercommit_wal; \
    INSERT INTO aftercommit_queue_exchanges (name) VALUES (gen_random_uuid()); ROLLBACK TO aftercommit_wal";

const UNCONFIRMED: &str = "the synchronous standby has not confirmed a change of the queue; restore the standby, or remove it from \
    synchronous_standby_names";

pub(super) struct Client {
    /// Only its pool is used, which follows a failover. It has no tables.
    pub(super) connections: PgInbox,
    pub(super) schema: String,
    /// An expression that applies the settings of a transaction. It is never null.
    settings: String,
    pub(super) wake_ups: WakeUps,
}

impl Client {
    pub(super) async fn connect(config: &Config) -> Result<Self, BrokerError> {
        let url = config.url.expose();
        let first_server = PgUrl::parse(url)?.servers.first().map(address).unwrap_or_default();
        let failed = |error| error::of_broker(first_server.clone(), error);
        let connections = PgInbox::connect_with(url, config.options.clone()).await.map_err(failed)?;
        let schema = match &config.options.schema {
            Some(name) => name.as_str().to_owned(),
            None => schema::locate(&connections).await.map_err(failed)?,
        };
        let timeouts = timeouts(&config.options).map(|(name, millis)| (name, format!("'{millis}'")));
        let planner = PLANNER.map(|name| (name, "'off'".to_owned()));
        let all = timeouts.into_iter().chain(planner).chain([("search_path", text(&quoted(&schema)))]);
        let settings =
            Vec::from_iter(all.map(|(name, value)| format!("set_config('{name}', {value}, true)")));
        let wake_ups = WakeUps::new(connections.pool().clone(), &schema);
        Ok(Self { connections, schema, settings: settings.join(" || "), wake_ups })
    }

    /// The server, database and schema.
    pub(super) fn address(&self) -> String {
        let server = self.connections.pool().connect_options();
        let database = server.get_database().unwrap_or(server.get_username());
        format!("{}/{database}/{}", address(&server), self.schema)
    }

    pub(super) fn failed(&self, error: StoreError) -> BrokerError {
        error::of_broker(self.address(), error)
    }

    /// A statement that waits for a lock of this broker, and holds it until the transaction ends.
    pub(super) fn lock(&self, name: &str) -> String {
        format!("SELECT WHERE {} IS NULL", self.lock_call(&text(name)))
    }

    fn lock_call(&self, name: &str) -> String {
        format!("pg_advisory_xact_lock({})", self.lock_key(name))
    }

    /// The key of one of this broker's advisory locks. `name` is an expression.
    pub(super) fn lock_key(&self, name: &str) -> String {
        format!("hashtextextended({name}, hashtextextended({}, 0))", text(&self.schema))
    }

    pub(super) async fn read<T: Decoded>(&self, call: &str, sql: &str) -> Result<Vec<T>, StoreError> {
        let sql = format!("SELECT WHERE {} IS NULL; {sql}", self.settings);
        decode(call, &self.run(call, sql).await?.0)
    }

    /// Runs statements in one transaction, and returns their rows once it is durable, on the synchronous standbys too.
    pub(super) async fn write<T: Decoded>(&self, call: &str, sql: &str) -> Result<Vec<T>, StoreError> {
        let (rows, warned) = self.run(call, self.transaction(sql)).await?;
        // A cancelled wait for the standbys is only a warning.
        if warned != Warned::No && self.run(call, self.transaction(BARRIER)).await?.1 == Warned::Yes {
            return Err(StoreError::new(Fault::Unavailable, UNCONFIRMED));
        }
        decode(call, &rows)
    }

    pub(super) async fn probe_write(&self) -> Result<(), StoreError> {
        self.write::<()>("writing to the queue", BARRIER).await.map(drop)
    }

    /// A server process keeps waiting for the standbys after its client has timed out, so a lock limits their number.
    fn transaction(&self, sql: &str) -> String {
        format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT WHERE {} || {DURABLE} IS NULL; {sql}; \
             SELECT WHERE CASE WHEN {HAS_STANDBYS} THEN {} IS NOT NULL END; COMMIT",
            self.settings,
            self.lock_call("'standby ' || pg_backend_pid() % 8"),
        )
    }

    async fn run(&self, call: &str, sql: String) -> Result<(Vec<PgRow>, Warned), StoreError> {
        let mut conn = closed_on_drop(self.connections.acquire().await?);
        let response =
            with_timeout(self.connections.options().response_timeout(), query(&mut conn, sql)).await;
        let response = response.map_err(|source| error::of_statement(call, source))?;
        drop(ScopeGuard::into_inner(conn));
        Ok(response)
    }
}

/// A row without columns means that the commit which follows waits for standbys.
async fn query(conn: &mut PgConnection, sql: String) -> Result<(Vec<PgRow>, Warned), sqlx::Error> {
    let mut response = sqlx::raw_sql(AssertSqlSafe(sql)).fetch(conn);
    let mut rows = Vec::new();
    while let Some(row) = response.try_next().await? {
        if row.is_empty() {
            let commit = response.try_for_each(|_| std::future::ready(Ok(())));
            return Ok((rows, warnings::detect(commit).await?));
        }
        rows.push(row);
    }
    Ok((rows, Warned::No))
}

/// A tuple with a field for each column.
pub(super) trait Decoded: for<'r> FromRow<'r, PgRow> {}

impl<T: for<'r> FromRow<'r, PgRow>> Decoded for T {}

fn decode<T: Decoded>(call: &str, rows: &[PgRow]) -> Result<Vec<T>, StoreError> {
    rows.iter().map(T::from_row).collect::<Result<_, _>>().map_err(|source| error::of_statement(call, source))
}

/// The SQL of any text.
pub(super) fn text(value: &str) -> String {
    Literal::text(value).into_sql()
}

/// The SQL of an array of numbers or hexadecimal digits, which need no escaping.
pub(super) fn array(kind: &str, items: impl IntoIterator<Item = impl ToString>) -> String {
    format!("'{{{}}}'::{kind}[]", Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(","))
}

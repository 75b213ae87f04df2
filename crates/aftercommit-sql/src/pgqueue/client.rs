//! Runs the broker's statements on its own connections, so that handlers cannot delay a lease's renewal.
//!
//! Each call is one round trip, so a frozen client keeps no lock. Only a [`fetch`](Client::fetch) behind a transaction pooler needs
//! three, and the server ends such a transaction after [`MAX_IDLE_IN_TRANSACTION`].

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxFuture, BrokerError, Fault, StoreError};
use futures_util::TryStreamExt as _;
use sqlx::postgres::{PgArguments, PgConnection, PgRow, Postgres};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, FromRow, Row as _};

use super::connections::{Connection, Connections};
use super::idle_polls::IdlePolls;
use super::routing::{Routing, RoutingCache};
use super::wake_ups::WakeUps;
use super::{Config, error, schema};
use crate::PgInbox;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::prepared::{Literal, with_arguments};
use crate::dialect::postgres::proof::HAS_STANDBYS;
use crate::dialect::postgres::servers::address;
use crate::dialect::postgres::statements::timeouts;
use crate::dialect::postgres::warnings::{self, Warned};
use crate::names::quoted;
use crate::url::PgUrl;

/// The statistics of a queue are always out of date. These leave the planner only the primary key, in its order, so that a plan for an
/// empty table stays right. A discouraged plan node raises the estimated cost, which would turn JIT compilation on.
const PLANNER: [&str; 4] = ["enable_seqscan", "enable_bitmapscan", "enable_sort", "jit"];

/// For how long a frozen client can keep a lock of the broker.
pub(crate) const MAX_IDLE_IN_TRANSACTION: Duration = Duration::from_secs(10);

/// Makes the commit durable whatever the server's default.
pub(crate) const DURABLE: &str = "set_config('synchronous_commit', \
    CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true)";

/// Writes WAL but changes nothing. Its commit waits until all earlier ones are durable, on the standbys too.
pub(super) const BARRIER: &str = "SAVEPOINT aftercommit_wal; \
    INSERT INTO aftercommit_queue_exchanges (name) VALUES (gen_random_uuid()); ROLLBACK TO aftercommit_wal";

const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

const UNCONFIRMED: &str = "the synchronous standby has not confirmed a change of the queue; restore the standby, or remove it from \
    synchronous_standby_names";

/// Publishers take turns with this lock, so positions commit in their order, and a closed broker gets no further message.
pub(crate) const PUBLISHERS_LOCK: &str = "publishers";

pub(crate) struct Client {
    pub(super) connections: Arc<Connections>,
    pub(super) schema: String,
    pub(super) wake_ups: WakeUps,
    pub(super) idle_polls: IdlePolls,
    routing: RoutingCache,
    pub(crate) max_message_size: usize,
}

impl Client {
    pub(super) async fn connect(config: &Config) -> Result<Self, BrokerError> {
        let url = config.url.expose();
        let first_server = PgUrl::parse(url)?.servers.first().map(address).unwrap_or_default();
        let failed = |error| error::of_broker(first_server.clone(), error);
        let server = PgInbox::connect_with(url, config.options.clone()).await.map_err(failed)?;
        let schema = match &config.options.schema {
            Some(name) => name.as_str().to_owned(),
            None => schema::locate(&server).await.map_err(failed)?,
        };
        let mut settings: Vec<_> =
            timeouts(&config.options).map(|(name, millis)| (name, format!("'{millis}'"))).into();
        settings.extend(PLANNER.map(|name| (name, "'off'".to_owned())));
        settings.extend([
            ("plan_cache_mode", "'force_generic_plan'".to_owned()),
            ("default_transaction_isolation", "'read committed'".to_owned()),
            // It ends the statement of a frozen client that has stopped reading its rows.
            ("tcp_user_timeout", format!("'{}'", config.options.response_timeout().as_millis())),
            ("search_path", text(&quoted(&schema))),
        ]);
        let connections = Arc::new(Connections::new(server, settings));
        let wake_ups = WakeUps::new(Arc::clone(&connections), &schema);
        let max_message_size = config.settings.max_message_size;
        Ok(Self {
            connections,
            schema,
            wake_ups,
            idle_polls: IdlePolls::default(),
            routing: RoutingCache::default(),
            max_message_size,
        })
    }

    /// The server, database and schema.
    pub(super) fn address(&self) -> String {
        let server = self.connections.server.pool().connect_options();
        let database = server.get_database().unwrap_or(server.get_username());
        format!("{}/{database}/{}", address(&server), self.schema)
    }

    pub(super) fn failed(&self, error: StoreError) -> BrokerError {
        error::of_broker(self.address(), error)
    }

    /// Replaces the placeholder `{schema}`.
    pub(crate) fn fill(&self, sql: &str) -> String {
        sql.replace("{schema}", &quoted(&self.schema))
    }

    /// It may be outdated.
    pub(crate) async fn routing(&self) -> Result<Arc<Routing>, StoreError> {
        self.routing.get(self).await
    }

    /// `current` is the database's fingerprint, if that is known.
    pub(crate) fn forget_routing_unless(&self, current: Option<&str>) {
        self.routing.forget_unless(current);
    }

    /// Follows a commit that has made messages ready.
    pub(crate) fn notify(&self, queues: &[&str]) {
        self.wake_ups.notify(queues);
    }

    /// A statement that waits for a lock of this broker, and holds it until the transaction ends.
    pub(crate) fn lock(&self, name: &str) -> String {
        format!("SELECT WHERE {} IS NULL", self.lock_call(&text(name)))
    }

    fn lock_call(&self, name: &str) -> String {
        format!("pg_advisory_xact_lock({})", self.lock_key(name))
    }

    /// The key of one of this broker's advisory locks. `name` is an expression.
    pub(super) fn lock_key(&self, name: &str) -> String {
        format!("hashtextextended({name}, hashtextextended({}, 0))", text(&self.schema))
    }

    /// Runs a statement of the frequent kind, with binary rows. Its commit is as durable as the statement asks for.
    pub(super) async fn fetch<T: Decoded>(
        &self,
        call: &str,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<Vec<T>, StoreError> {
        let mut lent = self.connections.lend().await?;
        let Connection { conn, keeps_session, .. } = &mut lent.connection;
        let response = with_timeout(self.response_timeout(), async {
            if *keeps_session {
                return query.persistent(true).fetch_all(conn).await;
            }
            let begin = format!("{BEGIN}; {}", self.connections.local_settings());
            sqlx::raw_sql(AssertSqlSafe(begin)).execute(&mut *conn).await?;
            let rows = query.persistent(false).fetch_all(&mut *conn).await?;
            sqlx::raw_sql("COMMIT").execute(conn).await?;
            Ok(rows)
        })
        .await;
        decode(call, &self.connections.finish(lent, call, response)?)
    }

    /// Runs an occasional query, with its arguments as literals.
    pub(super) async fn read<T: Decoded>(&self, call: &str, sql: &str) -> Result<Vec<T>, StoreError> {
        let _turn = self.connections.take_turn().await;
        let mut lent = self.connections.lend().await?;
        let sql = self.settings_of(&lent.connection) + sql;
        let response = with_timeout(self.response_timeout(), query(&mut lent.connection.conn, sql)).await;
        decode(call, &self.connections.finish(lent, call, response)?.0)
    }

    /// Runs occasional statements in one transaction, and returns their rows once it is durable, on the synchronous standbys too.
    pub(super) async fn write<T: Decoded>(&self, call: &str, sql: &str) -> Result<Vec<T>, StoreError> {
        let _turn = self.connections.take_turn().await;
        let written = self.commit(call, sql).await?;
        self.confirmed(call, written).await
    }

    /// [`write`](Self::write) for the publisher's statement, which still has `{schema}`. `extra_time` is added to the timeouts.
    pub(super) async fn publish<T: Decoded>(
        &self,
        statement: &str,
        arguments: &[Literal],
        extra_time: Duration,
    ) -> Result<Vec<T>, StoreError> {
        const CALL: &str = "publishing";
        let mut lent = self.connections.lend().await?;
        let connection = &mut lent.connection;
        let response = with_timeout(self.response_timeout().saturating_add(extra_time), async {
            if connection.keeps_session && !connection.can_publish {
                let prepare = format!("PREPARE aftercommit_publish AS {}", self.fill(statement));
                sqlx::raw_sql(AssertSqlSafe(prepare)).execute(&mut connection.conn).await?;
                connection.can_publish = true;
            }
            let mut sql = self.lock(PUBLISHERS_LOCK);
            if !extra_time.is_zero() {
                let limit = self.connections.server.options().statement_timeout.saturating_add(extra_time);
                sql +=
                    &format!("; SET LOCAL statement_timeout = {}", limit.as_millis().min(i32::MAX as u128));
            }
            let insert = if connection.can_publish {
                format!("EXECUTE aftercommit_publish({})", Literal::list(arguments))
            } else {
                self.fill(&with_arguments(statement, arguments))
            };
            let sql = self.transaction(connection, &format!("{sql}; {insert}"));
            query(&mut connection.conn, sql).await
        })
        .await;
        let written = self.connections.finish(lent, CALL, response)?;
        self.confirmed(CALL, written).await
    }

    pub(super) async fn probe_write(&self) -> Result<(), StoreError> {
        self.write::<()>("writing to the queue", BARRIER).await.map(drop)
    }

    /// Runs an occasional check that needs the connection itself.
    pub(super) async fn with_connection<T>(
        &self,
        call: &str,
        check: impl for<'c> FnOnce(&'c mut PgConnection, &'c Self) -> BoxFuture<'c, Result<T, sqlx::Error>> + Send,
    ) -> Result<T, StoreError> {
        let _turn = self.connections.take_turn().await;
        let mut lent = self.connections.lend().await?;
        let response = with_timeout(self.response_timeout(), check(&mut lent.connection.conn, self)).await;
        self.connections.finish(lent, call, response)
    }

    fn response_timeout(&self) -> Duration {
        self.connections.server.options().response_timeout()
    }

    /// What precedes the statements of a transaction on this connection.
    fn settings_of(&self, connection: &Connection) -> String {
        if connection.keeps_session { String::new() } else { self.connections.local_settings() + "; " }
    }

    /// A server process keeps waiting for the standbys after its client has timed out, so a lock limits their number.
    fn transaction(&self, connection: &Connection, sql: &str) -> String {
        format!(
            "{BEGIN}; {}{sql}; SELECT WHERE CASE WHEN {DURABLE} IS NULL THEN false WHEN {HAS_STANDBYS} THEN {} IS NOT NULL END; COMMIT",
            self.settings_of(connection),
            self.lock_call("'standby ' || pg_backend_pid() % 8"),
        )
    }

    async fn commit(&self, call: &str, sql: &str) -> Result<(Vec<PgRow>, Warned), StoreError> {
        let mut lent = self.connections.lend().await?;
        let sql = self.transaction(&lent.connection, sql);
        let response = with_timeout(self.response_timeout(), query(&mut lent.connection.conn, sql)).await;
        self.connections.finish(lent, call, response)
    }

    /// A cancelled wait for the standbys is only a warning.
    async fn confirmed<T: Decoded>(
        &self,
        call: &str,
        (rows, warned): (Vec<PgRow>, Warned),
    ) -> Result<Vec<T>, StoreError> {
        if warned != Warned::No && self.commit(call, BARRIER).await?.1 == Warned::Yes {
            return Err(StoreError::new(Fault::Unavailable, UNCONFIRMED));
        }
        decode(call, &rows)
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

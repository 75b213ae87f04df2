//! The conformance sandbox of the broker in PostgreSQL: a schema and a proxy for each test.
//!
//! A lease outlives its connection, so **cut** also ends all leases externally. **stall** locks the table of messages.

use std::net::ToSocketAddrs as _;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox, Depth, Part};
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{BoxError, Broker, Destination, HeaderValue, Headers, Subscription};
use aftercommit_sql::driver::postgres_server;
use aftercommit_sql::pgqueue::{Config, connect};
use async_trait::async_trait;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgRow};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _, Row as _};
use test_servers::services::postgres::{self, Node, NodeOptions, Shutdown};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

const KEY: &str = "key";
const MAX_MESSAGE_SIZE: usize = 4 << 20;
/// Longer than a busy machine takes for an ordinary publish.
const DEADLINE: Duration = Duration::from_secs(60);
/// The deadline for publishes that get no response.
const SHORT_DEADLINE: Duration = Duration::from_secs(5);

const END_LEASES: &str = "UPDATE aftercommit_queue_messages SET visible_at = DEFAULT, token = NULL WHERE token IS NOT NULL; \
    UPDATE aftercommit_queue_queues SET owner = gen_random_uuid(), owned_until = now() WHERE owner IS NOT NULL";

/// Uses the shared server, or a private one for a test that restarts it.
#[derive(Debug)]
pub struct Fixture;

#[async_trait]
impl BrokerFixture for Fixture {
    fn product(&self) -> &'static str {
        "pgqueue"
    }

    async fn sandbox(&self, _trial: &str, needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        let mut node = None;
        if needs.contains(&Ability::Restart) {
            node = Some(Arc::new(spawn_blocking(|| Node::start(NodeOptions::default())).await??));
        }
        let server = postgres_server(&node.as_ref().map_or_else(postgres::url, |node| Ok(node.url()))?)?;
        let address = (server.get_host(), server.get_port()).to_socket_addrs()?.next().ok_or("no address")?;
        let schema = format!("queue_{}", crate::sql::name());
        let sandbox = Sandbox {
            server,
            schema,
            proxy: Proxy::start(address)?,
            deadline: if Ability::silence_publishes(needs) { SHORT_DEADLINE } else { DEADLINE },
            stalled: Mutex::default(),
            node,
        };
        // An earlier process with the same id may have left it.
        sandbox.tear_down().await?;
        sandbox.run(&aftercommit_sql::pgqueue::migration_sql(Some(&sandbox.schema))?).await?;
        Ok(Arc::new(sandbox))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        const IN_DATABASE: &str = "its consumers keep their failures in the database";
        vec![
            (Ability::FailuresAtBroker, IN_DATABASE),
            (Ability::RemovedDeadLetter, IN_DATABASE),
            (Ability::Full, "a queue has no limit"),
            (Ability::OtherSettings, "a queue has no settings"),
            (Ability::DroppingLimit, "a queue has no limit"),
        ]
    }
}

struct Sandbox {
    server: PgConnectOptions,
    schema: String,
    proxy: Proxy,
    deadline: Duration,
    /// Holds the lock while publishers are stalled.
    stalled: Mutex<Option<PgConnection>>,
    node: Option<Arc<Node>>,
}

impl Sandbox {
    /// It bypasses the proxy.
    async fn operator(&self) -> Result<PgConnection, BoxError> {
        Ok(self.server.clone().options([("search_path", &self.schema)]).connect().await?)
    }

    async fn run(&self, sql: &str) -> Result<Vec<PgRow>, BoxError> {
        let sql = sqlx::raw_sql(AssertSqlSafe(sql));
        // Nothing else can write while the lock is held.
        if let Some(holder) = self.stalled.lock().await.as_mut() {
            return Ok(sql.fetch_all(holder).await?);
        }
        let mut operator = self.operator().await?;
        let rows = sql.fetch_all(&mut operator).await?;
        operator.close().await?;
        Ok(rows)
    }

    fn exchange(topic: &str) -> String {
        format!("events.{topic}")
    }
}

#[async_trait]
impl BrokerSandbox for Sandbox {
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError> {
        let mut url = self.server.clone().host("127.0.0.1").port(self.proxy.addr().port()).to_url_lossy();
        let deadline = self.deadline.as_millis();
        url.set_query(Some(&format!(
            "schema={}&visibility=10&publish_deadline={deadline}&pool_timeout=3",
            self.schema
        )));
        Ok(connect(Config::new(url.as_str())?).await?)
    }

    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        let subscription = Subscription::new(consumer, format!("{topic}.{consumer}"))?;
        Ok(subscription.with_binding(Self::exchange(topic), KEY))
    }

    fn destination(&self, topic: &str) -> Destination {
        Destination::new(Self::exchange(topic)).with_routing_key(KEY)
    }

    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError> {
        let sql = format!(
            "SELECT count(position), count(token) FROM aftercommit_queue_queues LEFT JOIN aftercommit_queue_messages ON queue = name \
             WHERE name = '{}' GROUP BY name",
            subscription.source
        );
        let row = self.run(&sql).await?.pop().ok_or("there is no such queue")?;
        let [all, unsettled] = [0, 1].map(|column| row.get::<i64, _>(column).unsigned_abs());
        Ok(Depth { ready: all - unsettled, unsettled })
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        drop(self.stalled.lock().await.take());
        self.run(&format!("DROP SCHEMA IF EXISTS {} CASCADE", self.schema)).await.map(drop)
    }

    fn publish_deadline(&self) -> Duration {
        self.deadline
    }

    fn native(&self) -> Headers {
        [("content_type".to_owned(), HeaderValue::ShortText("application/json".into()))].into_iter().collect()
    }

    fn too_large(&self) -> usize {
        MAX_MESSAGE_SIZE + 1
    }

    async fn unroutable(&self) -> Result<Destination, BoxError> {
        self.run("INSERT INTO aftercommit_queue_exchanges (name) VALUES ('unroutable')").await?;
        Ok(Destination::new("unroutable").with_routing_key(KEY))
    }

    async fn cut(&self) -> Result<(), BoxError> {
        self.proxy.cut();
        self.expire_leases().await
    }

    async fn expire_leases(&self) -> Result<(), BoxError> {
        self.run(END_LEASES).await.map(drop)
    }

    async fn take_down(&self) -> Result<(), BoxError> {
        self.proxy.refuse();
        self.proxy.cut();
        Ok(())
    }

    async fn bring_up(&self) -> Result<(), BoxError> {
        Ok(self.proxy.accept()?)
    }

    async fn restart(&self) -> Result<(), BoxError> {
        let node = self.node.clone().ok_or("the test has no private server")?;
        spawn_blocking(move || node.restart(Shutdown::Immediate)).await??;
        self.expire_leases().await
    }

    async fn stall(&self) -> Result<(), BoxError> {
        let mut holder = self.operator().await?;
        sqlx::raw_sql("BEGIN; LOCK aftercommit_queue_messages IN EXCLUSIVE MODE")
            .execute(&mut holder)
            .await?;
        *self.stalled.lock().await = Some(holder);
        Ok(())
    }

    async fn go_on(&self) -> Result<(), BoxError> {
        let mut holder = self.stalled.lock().await.take().ok_or("the queue is not stalled")?;
        sqlx::raw_sql("COMMIT").execute(&mut holder).await?;
        Ok(holder.close().await?)
    }

    async fn remove(&self, part: Part, subscription: &Subscription) -> Result<(), BoxError> {
        let queue = &subscription.source;
        let sql = match part {
            Part::Source => format!(
                "DELETE FROM aftercommit_queue_queues WHERE name = '{queue}'; DELETE FROM aftercommit_queue_messages WHERE queue = '{queue}'"
            ),
            Part::Route => format!("DELETE FROM aftercommit_queue_routes WHERE queue = '{queue}'"),
            Part::DeadLetter => return Err("there is no dead-letter queue".into()),
        };
        self.run(&sql).await.map(drop)
    }
}

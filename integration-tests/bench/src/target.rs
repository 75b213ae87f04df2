//! The servers to measure on, and their durability settings.

use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{Connection, MySqlConnection, Row};

use crate::error::{Error, Result};
use crate::mysql;
use crate::proxy::Proxy;
use crate::report::Figure;

/// The variable with PostgreSQL's URL.
const POSTGRES_URL: &str = "AFTERCOMMIT_POSTGRES_URL";

/// What a remote database adds to each round trip.
const DELAY: Duration = Duration::from_millis(2);

/// A broker that can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
#[value(rename_all = "lower")]
pub(crate) enum Product {
    /// A durable RabbitMQ quorum queue.
    RabbitMq,
    /// A Kafka topic with one partition.
    Kafka,
    /// A non-partitioned Pulsar topic with a shared subscription.
    Pulsar,
    /// A NORMAL RocketMQ topic with four queues.
    RocketMq,
    /// A queue in PostgreSQL. It has its own benchmark, so `--broker` does not accept it.
    #[value(skip)]
    Postgres,
}

impl Product {
    /// The brokers that `--broker` accepts.
    pub(crate) const ALL: [Self; 4] = [Self::RabbitMq, Self::Kafka, Self::Pulsar, Self::RocketMq];

    /// The name on the command line.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::RabbitMq => "rabbitmq",
            Self::Kafka => "kafka",
            Self::Pulsar => "pulsar",
            Self::RocketMq => "rocketmq",
            Self::Postgres => "postgres",
        }
    }

    /// The name in prose.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::RabbitMq => "RabbitMQ",
            Self::Kafka => "Kafka",
            Self::Pulsar => "Pulsar",
            Self::RocketMq => "RocketMQ",
            Self::Postgres => "PostgreSQL",
        }
    }

    const fn variable(self) -> &'static str {
        match self {
            Self::RabbitMq => "AFTERCOMMIT_RABBITMQ_URL",
            Self::Kafka => "AFTERCOMMIT_KAFKA_URL",
            Self::Pulsar => "AFTERCOMMIT_PULSAR_URL",
            Self::RocketMq => "AFTERCOMMIT_ROCKETMQ_URL",
            Self::Postgres => POSTGRES_URL,
        }
    }
}

/// Where the servers are. It has no `Debug`, because the URLs hold passwords.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) postgres: PgConnectOptions,
    /// If set, runs use this server instead of PostgreSQL.
    pub(crate) mysql: Option<mysql::Server>,
    pub(crate) product: Product,
    pub(crate) url: String,
    /// The number of distinct Kafka keys; 0 for none.
    pub(crate) keys: u32,
    /// The type of RabbitMQ's queues.
    pub(crate) queue_type: String,
    /// Settings of aftercommit's broker client, as a URL query.
    query: String,
    /// Delays the database connections of the measured sides.
    proxy: Option<Arc<Proxy>>,
    /// The median duration of `SELECT 1` through the proxy.
    pub(crate) round_trip_ms: Option<f64>,
}

/// The environment of a run, for the report.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub(crate) struct Settings {
    pub(crate) postgres: String,
    pub(crate) fsync: String,
    pub(crate) synchronous_commit: String,
    pub(crate) shared_buffers: String,
    pub(crate) cpus: usize,
    /// The number of distinct keys, on Kafka.
    pub(crate) keys: Option<u32>,
}

impl std::fmt::Display for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { postgres, fsync, synchronous_commit, shared_buffers, cpus, keys } = self;
        write!(f, "PostgreSQL {postgres}; fsync={fsync}; synchronous_commit={synchronous_commit}; ")?;
        write!(f, "shared_buffers={shared_buffers}; {cpus} CPUs")?;
        keys.map_or(Ok(()), |keys| write!(f, "; {keys} keys"))
    }
}

impl Target {
    /// Reads `AFTERCOMMIT_POSTGRES_URL` and the broker's variable. `keys` is the number of distinct Kafka keys, or 0.
    ///
    /// # Errors
    /// If a variable is missing or its URL is unsupported.
    pub(crate) fn from_env(product: Product, keys: u32) -> Result<Self> {
        let postgres = PgConnectOptions::from_str(&variable(POSTGRES_URL)?)
            .map_err(|_| Error::new("AFTERCOMMIT_POSTGRES_URL is not a PostgreSQL URL"))?;
        let url = variable(product.variable())?;
        if product == Product::Kafka && !is_plain(&url) {
            // The baseline and the verifying client support no other settings.
            return Err(Error::new("AFTERCOMMIT_KAFKA_URL must have the form kafka://HOST:PORT,…"));
        }
        if product == Product::Pulsar && pulsar(&url).is_none() {
            return Err(Error::new(
                "AFTERCOMMIT_PULSAR_URL must have the form pulsar://HOST:PORT?admin=http://HOST:PORT",
            ));
        }
        let target = Self {
            postgres,
            mysql: None,
            product,
            url,
            keys,
            queue_type: "quorum".to_owned(),
            query: String::new(),
            proxy: None,
            round_trip_ms: None,
        };
        Ok(target.with_query(Product::Kafka, "partitions=1"))
    }

    /// Replaces the settings of aftercommit's client, if the broker is `product`.
    pub(crate) fn with_query(&self, product: Product, query: &str) -> Self {
        let query = if self.product == product { query } else { &self.query };
        Self { query: query.to_owned(), ..self.clone() }
    }

    /// Sets the type of RabbitMQ's queues, for both sides.
    pub(crate) fn with_queue_type(&self, queue_type: &str) -> Self {
        let target = self.with_query(Product::RabbitMq, &format!("queue_type={queue_type}"));
        Self { queue_type: queue_type.to_owned(), ..target }
    }

    /// The URL for aftercommit's client.
    pub(crate) fn broker_url(&self) -> String {
        match self.query.as_str() {
            "" => self.url.clone(),
            query => format!("{}{}{query}", self.url, if self.url.contains('?') { '&' } else { '?' }),
        }
    }

    /// The same broker with MySQL, and a description of that server.
    pub(crate) async fn on_mysql(&self) -> Result<(Self, String)> {
        let server = mysql::Server::from_env()?;
        let setup = server.setup().await?;
        Ok((Self { mysql: Some(server), ..self.clone() }, setup))
    }

    /// The same servers, with the database 2 ms away from the measured sides.
    pub(crate) async fn remote(&self) -> Result<Self> {
        self.delayed(DELAY).await
    }

    /// The same with another delay.
    pub(crate) async fn delayed(&self, delay: Duration) -> Result<Self> {
        let (host, port) = match &self.mysql {
            Some(server) => (server.direct.get_host(), server.direct.get_port()),
            None => (self.postgres.get_host(), self.postgres.get_port()),
        };
        let proxy = Proxy::start((host, port), delay).map_err(|error| {
            Error::new(format!("failed to start a TCP proxy for the database at {host}:{port}: {error}"))
        })?;
        let mysql = self.mysql.as_ref().map(|server| server.behind(proxy.address()));
        let remote = Self { mysql, proxy: Some(Arc::new(proxy)), ..self.clone() };
        let millis = match &remote.mysql {
            Some(server) => round_trip(MySqlConnection::connect_with(&server.measured).await?).await?,
            None => round_trip(PgConnection::connect_with(&remote.measured_within("public")).await?).await?,
        };
        Ok(Self { round_trip_ms: Some(millis), ..remote })
    }

    /// Like [`Self::within`] for a measured side: through the proxy, if there is one.
    pub(crate) fn measured_within(&self, schema: &str) -> PgConnectOptions {
        match self.proxy.as_deref().map(Proxy::address) {
            Some(address) => self.within(schema).host(&address.ip().to_string()).port(address.port()),
            None => self.within(schema),
        }
    }

    /// The database's URL for a measured process: through the proxy, if there is one.
    pub(crate) fn measured_url(&self) -> Result<String> {
        let name = if self.mysql.is_some() { mysql::URL } else { POSTGRES_URL };
        let direct = variable(name)?;
        let Some(address) = self.proxy.as_deref().map(Proxy::address) else { return Ok(direct) };
        let mut url = url::Url::parse(&direct)?;
        url.set_ip_host(address.ip())
            .and_then(|()| url.set_port(Some(address.port())))
            .map_err(|()| Error::new(format!("{name} has no host")))?;
        Ok(url.into())
    }

    /// Kafka's hosts and ports.
    pub(crate) fn bootstrap(&self) -> &str {
        self.url.trim_start_matches(KAFKA)
    }

    /// The URLs of Pulsar's binary protocol and of its REST API.
    pub(crate) fn pulsar(&self) -> Result<(&str, &str)> {
        pulsar(&self.url).ok_or_else(|| Error::new("not a Pulsar URL"))
    }

    /// Options for a direct connection with this schema as the search path.
    pub(crate) fn within(&self, schema: &str) -> PgConnectOptions {
        self.postgres.clone().options([("search_path", schema)])
    }

    pub(crate) async fn connect(&self) -> Result<PgConnection> {
        let target = format!("PostgreSQL at {}:{}", self.postgres.get_host(), self.postgres.get_port());
        PgConnection::connect_with(&self.postgres).await.map_err(|error| {
            Error::new(format!("{target}: {error}; start it with `cargo xtask services up postgres`"))
        })
    }

    /// Reads the settings, and fails unless commits are durable.
    pub(crate) async fn settings(&self) -> Result<Settings> {
        let mut conn = self.connect().await?;
        let row = sqlx::query(
            "SELECT current_setting('server_version'), current_setting('fsync'), \
             current_setting('synchronous_commit'), current_setting('shared_buffers')",
        )
        .fetch_one(&mut conn)
        .await?;
        let settings = Settings {
            postgres: row.try_get(0)?,
            fsync: row.try_get(1)?,
            synchronous_commit: row.try_get(2)?,
            shared_buffers: row.try_get(3)?,
            cpus: std::thread::available_parallelism().map_or(0, usize::from),
            keys: (self.product == Product::Kafka).then_some(self.keys),
        };
        for (name, value) in
            [("fsync", &settings.fsync), ("synchronous_commit", &settings.synchronous_commit)]
        {
            if value != "on" {
                return Err(Error::new(format!(
                    "PostgreSQL has {name} = {value}; benchmarks require {name} = on"
                )));
            }
        }
        Ok(settings)
    }
}

/// The median, in milliseconds.
async fn round_trip<C: Connection>(mut connection: C) -> Result<f64>
where
    for<'c> &'c mut C: sqlx::Executor<'c, Database = C::Database>,
{
    let mut samples = Vec::new();
    for _ in 0..101 {
        let began = Instant::now();
        sqlx::raw_sql("SELECT 1").execute(&mut connection).await?;
        samples.push(began.elapsed().as_secs_f64() * 1e3);
    }
    connection.close().await?;
    Ok(Figure::of(samples).median)
}

const KAFKA: &str = "kafka://";

fn is_plain(url: &str) -> bool {
    url.strip_prefix(KAFKA).is_some_and(|hosts| !hosts.is_empty() && !hosts.contains(['@', '?', '/']))
}

fn pulsar(url: &str) -> Option<(&str, &str)> {
    let (broker, admin) = url.split_once("?admin=")?;
    let is_plain = |url: &str, scheme: &str| {
        url.strip_prefix(scheme).is_some_and(|host| !host.is_empty() && !host.contains(['@', '?', '/', '&']))
    };
    (is_plain(broker, "pulsar://") && is_plain(admin, "http://")).then_some((broker, admin))
}

pub(crate) fn variable(name: &str) -> Result<String> {
    std::env::var(name).map_err(|_| {
        Error::new(format!("{name} is not set: run `cargo xtask bench`, which starts the servers"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pulsar_has_two_plain_urls() {
        let urls = pulsar("pulsar://127.0.0.1:6650?admin=http://127.0.0.1:8080");
        assert_eq!(urls, Some(("pulsar://127.0.0.1:6650", "http://127.0.0.1:8080")));
        for url in
            ["pulsar://a:1", "pulsar://a:1/t/n?admin=http://a:2", "pulsar://a:1?admin=http://a:2&token=x"]
        {
            assert_eq!(pulsar(url), None, "{url}");
        }
    }

    #[test]
    fn only_hosts_and_ports_are_a_plain_url() {
        assert!(is_plain("kafka://127.0.0.1:9092,b:9093"));
        for url in ["kafka://", "kafkas://a:1", "kafka://u:p@a:1", "kafka://a:1?sasl=plain"] {
            assert!(!is_plain(url), "{url}");
        }
    }
}

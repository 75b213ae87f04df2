//! A transactional inbox and outbox for RabbitMQ, Kafka, Pulsar and RocketMQ, with PostgreSQL, MySQL or SQLite.
//!
//! A [`Consumer`] commits your handler's writes and the inbox record in one database transaction, and only then
//! acknowledges the message. A crash causes a redelivery, which is skipped as a duplicate. An [`outbox::Relay`] publishes
//! the events that your transactions append to the outbox. `docs/guarantees.md` states the guarantees and their limits.
//!
//! # Examples
//!
#![cfg_attr(feature = "sqlx-sqlite", doc = "```no_run")]
#![cfg_attr(not(feature = "sqlx-sqlite"), doc = "```ignore")]
//! use aftercommit::sql::{SqliteInbox, sqlx};
//! use aftercommit::{Consumer, Failure, Handled, Subscription, shutdown_signal, typed_fn};
//!
//! #[derive(serde::Deserialize)]
//! struct Order {
//!     id: String,
//! }
//!
//! async fn ship(db: &mut sqlx::SqliteConnection, order: &Order) -> Result<Handled, Failure> {
//!     sqlx::query("INSERT INTO parcels VALUES ($1)").bind(&order.id).execute(db).await?;
//!     Ok(Handled::Applied)
//! }
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let inbox = SqliteInbox::open("shipping.db", Default::default()).await?;
//! inbox.migrate().await?;
//! let broker = aftercommit::connect("amqp://localhost").await?;
//! let orders = Subscription::new("shipping", "shipping.orders")?.with_binding("orders", "order.created").failures_in_database();
//! broker.declare(&orders).await?;
//! let consumer = Consumer::new(inbox, typed_fn(ship));
//! consumer.run(broker, orders, shutdown_signal()).await?;
//! # Ok(()) }
//! ```
//!
//! # Features
//!
//! None is enabled by default, and each compiles only its own client.
//!
//! | Feature | Provides |
//! |---|---|
//! | `rabbitmq` | [`rabbitmq`](mod@rabbitmq), on lapin |
//! | `kafka` | [`kafka`](mod@kafka), on rdkafka |
//! | `kafka-oauth` | OAUTHBEARER authentication for Kafka |
//! | `pulsar` | [`pulsar`](mod@pulsar), on the pulsar crate |
//! | `pulsar-oauth` | OAuth 2 authentication for Pulsar |
//! | `rocketmq` | [`rocketmq`](mod@rocketmq), on tonic |
//! | `sqlqueue` | [`sqlqueue`](mod@sqlqueue): a durable queue in an SQLite file, shared by processes on one machine |
//! | `memory` | [`memory`](mod@memory): an in-memory broker for tests |
//! | `postgres` | [`sql::PgInbox`] and [`sql::PgOutbox`], on sqlx |
//! | `postgres-tls` | TLS for PostgreSQL, with rustls and the system's root certificates |
//! | `mysql` | [`sql::MySqlInbox`] and [`sql::MySqlOutbox`] for MySQL and MariaDB, on sqlx, with TLS |
//! | `mysql-rsa` | Logins to a MySQL server without TLS, by encrypting the password with its RSA key |
//! | `sqlite` | [`sql::SqliteInbox`] and [`sql::SqliteOutbox`], on sqlx |
//! | `sea-orm` | [`sql::SeaOrmConnection`]: SeaORM 2 in handlers, with `postgres`, `mysql` or `sqlite` |
//! | `outbox-sql` | Only [`sql::OutboxSql`], to append events with any driver; each database and `sea-orm` include it |
//! | `avro` | [`avro`](mod@avro): Avro bodies as JSON, with schemas from a Schema Registry |
//! | `otel` | [W3C trace context](aftercommit_core::trace) from the producer to the handler, with tracing-opentelemetry |
//! | `testing` | [`testing`]: runs a [`Service`] in a test, without a broker |
//! | `endpoints` | [`endpoints`]: an axum router for `/metrics`, `/healthz` and `/readyz` |
//! | `console` | [`console`](mod@console): the web console as an axum router |
//! | `admin` | [`admin`](mod@admin): the audited operations and reports behind the console and the CLI; `console` includes it |
#![cfg_attr(
    not(all(
        feature = "rabbitmq",
        feature = "kafka",
        feature = "pulsar",
        feature = "rocketmq",
        feature = "sqlqueue",
        feature = "memory",
        feature = "sqlx-postgres",
        feature = "sqlx-mysql",
        feature = "sqlx-sqlite",
        feature = "sea-orm",
        feature = "avro",
        feature = "endpoints",
        feature = "testing",
        feature = "console"
    )),
    allow(rustdoc::broken_intra_doc_links)
)]

mod connect;
#[cfg(feature = "endpoints")]
pub mod endpoints;
mod service;
#[cfg(feature = "testing")]
pub mod testing;

#[cfg(feature = "admin")]
pub use aftercommit_admin as admin;
#[cfg(feature = "avro")]
pub use aftercommit_avro as avro;
#[cfg(feature = "console")]
pub use aftercommit_console as console;
pub use aftercommit_core as core;
pub use aftercommit_inbox as inbox;
#[cfg(feature = "kafka")]
pub use aftercommit_kafka as kafka;
#[cfg(feature = "memory")]
pub use aftercommit_memory as memory;
pub use aftercommit_outbox as outbox;
#[cfg(feature = "pulsar")]
pub use aftercommit_pulsar as pulsar;
#[cfg(feature = "rabbitmq")]
pub use aftercommit_rabbitmq as rabbitmq;
#[cfg(feature = "rocketmq")]
pub use aftercommit_rocketmq as rocketmq;
#[cfg(any(
    feature = "sqlx-postgres",
    feature = "sqlx-mysql",
    feature = "sqlx-sqlite",
    feature = "outbox-sql"
))]
pub use aftercommit_sql as sql;
#[cfg(feature = "sqlqueue")]
pub use aftercommit_sqlqueue as sqlqueue;

pub use aftercommit_core::{
    Broker, Converter, Destination, EventType, Failure, FailureClass, FailureStorage, IdPolicy, IdSource,
    Message, MissingId, Outgoing, Publisher, RetryPolicy, Subscription,
};
pub use aftercommit_inbox::{
    AnyResult, BatchHandler, Consumer, ConsumerError, DeadLetters, Deduplicator, Handled, Handler, Health,
    Lease, LeaseHandler, OnceError, Outcome, Retention, Router, Running, SequenceStore, batch_fn, handler_fn,
    lease_fn, leased, leased_with_state, raw_batch_fn, raw_fn, sequenced, shutdown_signal, typed,
    typed_batch_fn, typed_fn, typed_with, typed_with_fn,
};
pub use aftercommit_outbox::Event;
pub use connect::{ConnectError, PRODUCTS, Product, connect, product_of};
pub use service::{Service, ServiceError, ServiceHandle};

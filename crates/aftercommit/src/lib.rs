//! A transactional inbox and outbox for RabbitMQ, Kafka, Pulsar and RocketMQ, with PostgreSQL, MySQL or SQLite.
//!
//! **Start with [`Service`]**, which runs a process's consumers and relay. A consumer keeps each key's order. It commits
//! your handler's writes and the inbox record in one database transaction, and only then acknowledges the message. A crash causes a
//! redelivery, which is skipped as a duplicate. The relay publishes the events that your transactions append to the outbox.
//!
#![cfg_attr(feature = "sqlx-sqlite", doc = "```no_run")]
#![cfg_attr(not(feature = "sqlx-sqlite"), doc = "```ignore")]
//! use aftercommit::sql::{SqliteInbox, sqlx};
//! use aftercommit::{EventType, Router, Service, Subscription, event_type};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct OrderPlaced {
//!     order_id: i64,
//! }
//! event_type!(OrderPlaced, topic: "orders", type: "order.placed", aggregate: |order| order.order_id);
//!
//! // The producer: the order and its event commit together.
//! async fn place(store: &SqliteInbox, order_id: i64) -> anyhow::Result<()> {
//!     let mut tx = store.begin().await?;
//!     sqlx::query("INSERT INTO orders VALUES ($1)").bind(order_id).execute(&mut *tx).await?;
//!     store.outbox().append(&mut tx, OrderPlaced { order_id }).await?;
//!     Ok(tx.commit().await?)
//! }
//!
//! // The handler: the parcel and the inbox record commit together.
//! async fn ship(db: &mut sqlx::SqliteConnection, order: &OrderPlaced) -> anyhow::Result<()> {
//!     sqlx::query("INSERT INTO parcels VALUES ($1)").bind(order.order_id).execute(db).await?;
//!     Ok(())
//! }
//!
//! # async fn run() -> anyhow::Result<()> {
//! let store = SqliteInbox::open("shop.db", Default::default()).await?;
//! let orders = Subscription::topic("shipping", OrderPlaced::TOPIC)?;
//! let router = Router::new().event(ship);
//! Service::new(store, "amqp://localhost").consumer(orders, router).relay().run().await?;
//! # Ok(()) }
//! ```
//!
//! In the repository, `docs/tutorial/getting-started.md` is a tutorial, and `docs/concepts/guarantees.md` states the guarantees and their limits.
//!
//! # For application developers
//!
//! | To | Use |
//! |---|---|
//! | Run a service | [`Service`], [`ServiceHandle`], [`Subscription`] |
//! | Open the database | [`sql::PgInbox`], [`sql::MySqlInbox`], [`sql::SqliteInbox`] |
//! | Write events | [`event_type!`], [`Event`], [`append`](outbox::OutboxStore::append), [`schedule`](outbox::OutboxStore::schedule), [`Recurring`] |
//! | Handle events | [`Router`], [`Message`], [`Handled`] |
//! | Control retries and order | [`Failure`], [`RetryPolicy`], [`Subscription::unordered`] |
//! | Test a service | [`testing::TestService`] |
//! | Call another system from a handler | [`LeaseRouter`], [`Lease`], [`Decision`] |
//! | Post messages to an application in another language | [`http::Endpoint`], [`Consumer::verified`] |
//! | Choose what identifies a message | [`IdPolicy`], [`IdSource`], [`MissingId`] |
//! | Deduplicate webhooks | [`Deduplicator`] |
//! | Tune the parts, or run them without a service | [`Consumer`], [`outbox::Relay`], [`connect()`] |
//!
//! ## Choosing a handler constructor
//!
//! Most services need only [`Router::event`]. Use one of these for messages without an event type, for another body format, or
//! for batches. [`inbox::function`] lists the signatures of the `async fn`s. A `typed` one selects no event type, so it needs a router or
//! [`Consumer::accept_mixed_types`].
//!
//! | The handler receives | From an `async fn` | From a closure that returns a boxed future |
//! |---|---|---|
//! | A JSON body | [`typed_fn`] | [`typed`] |
//! | A body that you decode | [`typed_with_fn`] | [`typed_with`] |
//! | The undecoded message | [`raw_fn`] | [`handler_fn`] |
//! | A batch of JSON bodies | [`event_batch_fn`], [`typed_batch_fn`] | |
//! | A batch of undecoded messages | [`raw_batch_fn`] | [`batch_fn`] |
//!
//! A handler that calls another system runs under a lease instead of in a transaction. Create it with [`LeaseRouter::event`].
//!
//! [`sequenced`] wraps a transactional handler so that it applies each aggregate's events in sequence.
//!
//! # For operators
//!
//! | To | Use |
//! |---|---|
//! | Serve health and metrics | [`Service::endpoints`], [`Service::listen`], [`endpoints`] |
//! | Inspect and replay failures | [`console`](mod@console), [`admin`](mod@admin), [`outbox::OutboxAdmin`]; at the broker, [`DeadLetters`] |
//! | Limit the inbox's size | [`Retention`] |
//!
//! # For implementers
//!
//! An application needs to implement none of these traits. The crate `aftercommit-conformance` tests a new broker or store.
//!
//! | To add | Implement |
//! |---|---|
//! | A kind of handler | [`Handler`], [`BatchHandler`], [`LeaseHandler`] |
//! | A body format | [`Converter`] |
//! | A broker | [`Broker`], [`Publisher`], [`Source`](aftercommit_core::Source), [`Acker`](aftercommit_core::Acker) |
//! | A wrapper around a broker | [`BrokerWrapper`](aftercommit_core::BrokerWrapper) |
//!
//! The interface of a store is in the [`driver`] modules, which are exempt from semver.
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
//! | `pgqueue` | [`pgqueue`](mod@pgqueue): PostgreSQL as the broker, with `sqlx-postgres` |
//! | `sqlqueue` | [`sqlqueue`](mod@sqlqueue): a durable queue in an SQLite file, shared by processes on one machine |
//! | `memory` | [`memory`](mod@memory): an in-memory broker for tests |
//! | `sqlx-postgres` | [`sql::PgInbox`] and [`sql::PgOutbox`], on sqlx |
//! | `sqlx-postgres-tls` | TLS for PostgreSQL, with rustls and the system's root certificates |
//! | `sqlx-mysql` | [`sql::MySqlInbox`] and [`sql::MySqlOutbox`] for MySQL and MariaDB, on sqlx, with TLS |
//! | `sqlx-mysql-rsa` | Logins to a MySQL server without TLS, by encrypting the password with its RSA key |
//! | `sqlx-sqlite` | [`sql::SqliteInbox`] and [`sql::SqliteOutbox`], on sqlx |
//! | `sea-orm` | [`sql::SeaOrmConnection`]: SeaORM 2 in handlers, with a database's feature |
//! | `outbox-sql` | Only [`sql::OutboxSql`], to append events with any driver; each database and `sea-orm` include it |
//! | `avro` | [`avro`](mod@avro): Avro bodies as JSON, with schemas from a Schema Registry |
//! | `otel` | [W3C trace context](aftercommit_core::driver::trace) from the producer to the handler, with tracing-opentelemetry |
//! | `testing` | [`testing`]: runs a [`Service`] in a test, without a broker |
//! | `endpoints` | [`endpoints`]: an axum router for `/metrics`, `/healthz` and `/readyz` |
//! | `console` | [`console`](mod@console): the web console as an axum router |
//! | `admin` | [`admin`](mod@admin): the audited operations and reports behind the console and the CLI; `console` and `endpoints` include it |
#![cfg_attr(
    not(all(
        feature = "rabbitmq",
        feature = "kafka",
        feature = "pulsar",
        feature = "rocketmq",
        feature = "pgqueue",
        feature = "sqlqueue",
        feature = "memory",
        feature = "sqlx-postgres",
        feature = "sqlx-mysql",
        feature = "sqlx-sqlite",
        feature = "sea-orm",
        feature = "avro",
        feature = "http",
        feature = "endpoints",
        feature = "testing",
        feature = "console"
    )),
    allow(rustdoc::broken_intra_doc_links)
)]

mod connect;
pub mod driver;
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
#[cfg(feature = "http")]
pub use aftercommit_http as http;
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
#[cfg(feature = "pgqueue")]
pub use aftercommit_sql::pgqueue;
#[cfg(feature = "sqlqueue")]
pub use aftercommit_sqlqueue as sqlqueue;

pub use aftercommit_core::{
    Broker, Converter, Destination, Duplicate, EventType, Failure, FailureClass, FailureStorage, IdPolicy,
    IdSource, KeyOrder, Message, MissingId, Outgoing, Publisher, RetryPolicy, Subscription, event_type,
};
pub use aftercommit_inbox::{
    AnyResult, BatchHandler, Consumer, ConsumerError, DeadLetters, Decision, Deduplicator, Handled, Handler,
    Health, Lease, LeaseHandler, LeaseRouter, OnceError, Outcome, Retention, Router, Running, SequenceStore,
    batch_fn, event_batch_fn, handler_fn, leased, raw_batch_fn, raw_fn, sequenced, shutdown_signal, typed,
    typed_batch_fn, typed_fn, typed_with, typed_with_fn,
};
pub use aftercommit_outbox::{Event, Recurring};
pub use connect::{ConnectError, connect};
pub use service::{Service, ServiceError, ServiceHandle};

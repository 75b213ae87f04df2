//! End-to-end tests of the `aftercommit` executable. They need its default features, and the others decide
//! which servers they use.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]
#![cfg_attr(
    not(feature = "full"),
    allow(dead_code, unused_imports, reason = "with fewer features there are fewer tests")
)]

#[cfg(all(feature = "kafka", feature = "postgres"))]
mod alerts;
mod audit;
#[cfg(feature = "postgres")]
mod batches;
#[cfg(all(feature = "kafka", feature = "mysql", feature = "postgres"))]
mod changes;
mod collector;
mod console;
mod consume;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod consumer_crash;
mod crash;
#[cfg(feature = "postgres")]
mod database;
mod dead_letters;
mod defaults;
mod demo;
mod dlq;
mod doctor;
mod each_database;
mod endpoints;
mod erase;
mod errors;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod frozen;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod hints;
mod inbox;
mod init;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod interrupted;
mod job;
#[cfg(all(feature = "kafka", feature = "rabbitmq", feature = "postgres"))]
mod kafka;
mod lease_takeover;
mod migrate;
#[cfg(all(feature = "avro", feature = "kafka", feature = "postgres"))]
mod mirror;
#[cfg(all(feature = "mysql", feature = "postgres"))]
mod mirror_commands;
mod mirror_operation;
#[cfg(all(feature = "mysql", feature = "postgres"))]
mod mirror_values;
#[cfg(feature = "mysql")]
mod mysql;
mod operators;
mod order;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod outages;
mod outbox;
#[cfg(feature = "full")]
mod packages;
mod pauses;
#[cfg(feature = "pgqueue")]
mod pgqueue;
#[cfg(feature = "postgres")]
mod pooler;
#[cfg(feature = "full")]
mod post;
#[cfg(feature = "kafka")]
mod prometheus;
#[cfg(feature = "full")]
mod proxy;
mod publish;
mod publish_size;
#[cfg(all(feature = "pulsar", feature = "rabbitmq", feature = "postgres"))]
mod pulsar;
mod read_only;
mod reconcile;
mod recurring;
mod relay;
mod relay_crash;
mod retire;
#[cfg(all(feature = "rocketmq", feature = "rabbitmq", feature = "postgres"))]
mod rocketmq;
mod role;
mod run;
mod secrets;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod servers;
mod service;
mod sqlqueue;
mod statements;
mod stock;
#[cfg(feature = "postgres")]
mod store_options;
mod stored;
#[cfg(all(
    any(feature = "kafka", feature = "pulsar", feature = "rocketmq"),
    feature = "rabbitmq",
    feature = "postgres"
))]
mod suite;
mod table_defaults;
mod telemetry;
mod topics;
#[cfg(feature = "full")]
mod upgrade;
mod variables;

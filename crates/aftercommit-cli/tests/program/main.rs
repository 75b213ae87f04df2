//! End-to-end tests of the `aftercommit` executable. Features decide which servers they use.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]
#![cfg_attr(
    not(all(
        feature = "rabbitmq",
        feature = "kafka",
        feature = "pulsar",
        feature = "rocketmq",
        feature = "postgres",
        feature = "mysql",
        feature = "sqlqueue",
        feature = "sqlite"
    )),
    allow(dead_code, unused_imports, reason = "with fewer features there are fewer tests")
)]

#[cfg(all(
    feature = "config",
    feature = "endpoints",
    feature = "kafka",
    feature = "postgres",
    feature = "sqlite",
    feature = "sqlqueue"
))]
mod alerts;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod audit;
#[cfg(all(feature = "config", feature = "postgres", feature = "sqlqueue", feature = "sqlite"))]
mod batches;
#[cfg(all(
    feature = "config",
    feature = "console",
    feature = "endpoints",
    feature = "kafka",
    feature = "mysql",
    feature = "postgres",
    feature = "sqlqueue",
    feature = "sqlite"
))]
mod changes;
#[cfg(all(feature = "config", feature = "otel", feature = "sqlqueue", feature = "sqlite"))]
mod collector;
#[cfg(all(feature = "config", feature = "console", feature = "sqlqueue", feature = "sqlite"))]
mod console;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod consume;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod consumer_crash;
mod crash;
#[cfg(feature = "postgres")]
mod database;
#[cfg(any(feature = "sqlqueue", feature = "rabbitmq"))]
mod dead_letters;
mod demo;
mod dlq;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod doctor;
#[cfg(all(
    feature = "config",
    feature = "endpoints",
    feature = "json-logs",
    feature = "sqlqueue",
    feature = "sqlite"
))]
mod endpoints;
mod errors;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod frozen;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod hints;
mod inbox;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod init;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod interrupted;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod job;
#[cfg(all(feature = "kafka", feature = "rabbitmq", feature = "postgres", feature = "sqlite"))]
mod kafka;
mod lease_takeover;
mod migrate;
#[cfg(all(
    feature = "avro",
    feature = "config",
    feature = "endpoints",
    feature = "kafka",
    feature = "postgres"
))]
mod mirror;
#[cfg(all(
    feature = "config",
    feature = "console",
    feature = "endpoints",
    feature = "mysql",
    feature = "postgres",
    feature = "sqlqueue",
    feature = "sqlite"
))]
mod mirror_commands;
#[cfg(all(feature = "config", feature = "endpoints", feature = "sqlqueue", feature = "sqlite"))]
mod mirror_operation;
#[cfg(all(
    feature = "config",
    feature = "console",
    feature = "endpoints",
    feature = "mysql",
    feature = "postgres",
    feature = "sqlqueue",
    feature = "sqlite"
))]
mod mirror_values;
#[cfg(all(
    feature = "config",
    feature = "console",
    feature = "endpoints",
    feature = "mysql",
    feature = "sqlqueue",
    feature = "sqlite"
))]
mod mysql;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod operators;
#[cfg(all(feature = "config", feature = "endpoints", feature = "sqlqueue", feature = "sqlite"))]
mod order;
#[cfg(all(feature = "config", feature = "endpoints", feature = "rabbitmq", feature = "postgres"))]
mod outages;
mod outbox;
#[cfg(all(feature = "config", feature = "endpoints", feature = "sqlqueue", feature = "sqlite"))]
mod pauses;
#[cfg(all(
    feature = "config",
    feature = "endpoints",
    feature = "pgqueue",
    feature = "sqlqueue",
    feature = "sqlite"
))]
mod pgqueue;
#[cfg(all(feature = "config", feature = "postgres", feature = "sqlqueue"))]
mod pooler;
#[cfg(feature = "full")]
mod post;
#[cfg(all(feature = "config", feature = "endpoints", feature = "kafka", feature = "sqlite"))]
mod prometheus;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod publish;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod publish_size;
#[cfg(all(feature = "pulsar", feature = "rabbitmq", feature = "postgres", feature = "sqlite"))]
mod pulsar;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod read_only;
mod reconcile;
mod relay;
mod relay_crash;
#[cfg(all(feature = "rocketmq", feature = "rabbitmq", feature = "postgres", feature = "sqlite"))]
mod rocketmq;
mod role;
mod run;
mod secrets;
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
mod servers;
mod service;
mod sqlqueue;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod statements;
mod stock;
#[cfg(all(feature = "postgres", feature = "sqlqueue", feature = "sqlite"))]
mod store_options;
#[cfg(all(feature = "config", feature = "sqlqueue", feature = "sqlite"))]
mod stored;
#[cfg(all(
    any(feature = "kafka", feature = "pulsar", feature = "rocketmq"),
    feature = "rabbitmq",
    feature = "postgres",
    feature = "sqlite"
))]
mod suite;
#[cfg(all(feature = "config", feature = "otel", feature = "sqlqueue", feature = "sqlite"))]
mod telemetry;
#[cfg(feature = "full")]
mod upgrade;
mod variables;

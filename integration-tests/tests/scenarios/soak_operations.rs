//! One seed of `cargo xtask soak --operations` on each broker, with each storage of failures.
//!
//! That is with PostgreSQL. MySQL runs once on each broker, and MariaDB once with each storage.

use std::sync::LazyLock;
use std::thread::available_parallelism;

use aftercommit_core::FailureStorage;
use aftercommit_integration_tests::soak::operations::DatabaseKind;
use aftercommit_integration_tests::soak::{Product, operations};
use tokio::sync::Semaphore;

/// Each test has a broker, a database server and several instances, and needs most of a core. With more tests than cores, the
/// handlers run at a fraction of their rate, which the progress check reports as a stall.
static CORES: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from)));

macro_rules! on_brokers {
    ($database:ident, $failures:ident; $($name:ident: $product:ident),*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let _core = CORES.acquire().await.unwrap();
            let program = env!("CARGO_BIN_EXE_soak").into();
            let failed = operations::run(Product::$product, DatabaseKind::$database, FailureStorage::$failures, [1], program).await;
            assert!(failed.is_empty(), "seeds {failed:?} violated a guarantee");
        }
    )*};
}

on_brokers!(Postgres, Broker; rabbitmq: RabbitMq, kafka: Kafka, pulsar: Pulsar, rocketmq: RocketMq);
on_brokers!(MySql, Broker; rabbitmq_mysql: RabbitMq, pulsar_mysql: Pulsar);
on_brokers!(MariaDb, Broker; kafka_mariadb: Kafka);

mod stored {
    use super::*;

    on_brokers!(Postgres, Database; rabbitmq: RabbitMq, kafka: Kafka, pulsar: Pulsar, rocketmq: RocketMq);
    on_brokers!(MySql, Database; kafka_mysql: Kafka, rocketmq_mysql: RocketMq);
    on_brokers!(MariaDb, Database; rabbitmq_mariadb: RabbitMq);
}

//! One seed of `cargo xtask soak --operations` on each broker, with each storage of failures.
//!
//! That is with PostgreSQL. MySQL runs once on each broker, and MariaDB once with each storage.

use std::sync::LazyLock;
use std::thread::available_parallelism;

use aftercommit_end_to_end::soak_process::run;
use tokio::sync::Semaphore;

/// Each test has a broker, a database server and several instances, and needs most of a core. With more tests than cores, the
/// handlers run at a fraction of their rate, which the progress check reports as a stall.
static CORES: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from)));

macro_rules! on_brokers {
    ($flags:literal; $($name:ident: $product:literal),*) => {$(
        #[tokio::test]
        async fn $name() {
            let _core = CORES.acquire().await.unwrap();
            run(env!("CARGO_BIN_EXE_soak"), concat!("--operations --seed 1 --product ", $product, " ", $flags)).await;
        }
    )*};
}

on_brokers!(""; rabbitmq: "rabbitmq", kafka: "kafka", pulsar: "pulsar", rocketmq: "rocketmq");
on_brokers!("--database mysql"; rabbitmq_mysql: "rabbitmq", pulsar_mysql: "pulsar");
on_brokers!("--database mariadb"; kafka_mariadb: "kafka");

mod stored {
    use super::*;

    on_brokers!("--stored-failures"; rabbitmq: "rabbitmq", kafka: "kafka", pulsar: "pulsar", rocketmq: "rocketmq");
    on_brokers!("--stored-failures"; pgqueue: "pgqueue");
    on_brokers!("--stored-failures --database mysql"; kafka_mysql: "kafka", rocketmq_mysql: "rocketmq");
    on_brokers!("--stored-failures --database mariadb"; rabbitmq_mariadb: "rabbitmq");
}

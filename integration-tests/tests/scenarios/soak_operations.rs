//! One seed of `cargo xtask soak --operations` on each broker, with each storage of failures.

use aftercommit_core::FailureStorage;
use aftercommit_integration_tests::soak::{Product, operations};

macro_rules! on_brokers {
    ($failures:ident; $($name:ident: $product:ident),*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let failed = operations::run(Product::$product, FailureStorage::$failures, [1], env!("CARGO_BIN_EXE_soak").into()).await;
            assert!(failed.is_empty(), "seeds {failed:?} violated a guarantee");
        }
    )*};
}

on_brokers!(Broker; rabbitmq: RabbitMq, kafka: Kafka, pulsar: Pulsar, rocketmq: RocketMq);

mod stored {
    use super::*;

    on_brokers!(Database; rabbitmq: RabbitMq, kafka: Kafka, pulsar: Pulsar, rocketmq: RocketMq);
}

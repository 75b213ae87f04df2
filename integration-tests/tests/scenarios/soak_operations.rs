//! One seed of `cargo xtask soak --operations` on each broker.

use aftercommit_integration_tests::soak::{Product, operations};

macro_rules! on_brokers {
    ($($name:ident: $product:ident),*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let failed = operations::run(Product::$product, [1], env!("CARGO_BIN_EXE_soak").into()).await;
            assert!(failed.is_empty(), "seeds {failed:?} violated a guarantee");
        }
    )*};
}

on_brokers!(rabbitmq: RabbitMq, kafka: Kafka, pulsar: Pulsar, rocketmq: RocketMq);

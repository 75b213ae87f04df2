//! What a consumer assumes about its source, with one test body for all brokers.

/// Defines a module of tests for each broker.
macro_rules! on_each_broker {
    ($($test:ident),+ $(,)?) => {
        on_each_broker!(@ rabbitmq RabbitMq: $($test),+);
        on_each_broker!(@ kafka Kafka: $($test),+);
        on_each_broker!(@ pulsar Pulsar: $($test),+);
        on_each_broker!(@ rocketmq RocketMq: $($test),+);
    };
    (@ $module:ident $product:ident: $($test:ident),+) => {
        mod $module {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                super::$test(super::Product::$product).await;
            })+
        }
    };
}

mod counts;
mod fixture;
mod proxies;
mod refusals;
mod replacement;
mod window;

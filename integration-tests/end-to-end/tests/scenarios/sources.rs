//! What a consumer assumes about its source, with one test body for all brokers.

/// Defines a module of tests for each broker.
macro_rules! on_each_broker {
    ($($test:ident),+ $(,)?) => {
        test_support::test_modules!(#[tokio::test(flavor = "multi_thread")] [$($test),+] in {
            rabbitmq: super::Product::RabbitMq,
            kafka: super::Product::Kafka,
            pulsar: super::Product::Pulsar,
            rocketmq: super::Product::RocketMq,
        } |test, product| { test(product).await });
    };
}

mod counts;
pub(crate) mod fixture;
mod proxies;
mod refusals;
mod replacement;
mod window;

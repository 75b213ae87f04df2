use rdkafka::config::{ClientConfig, FromClientConfigAndContext as _};

use super::*;
use crate::config::Config;
use crate::source::topics::Topics;
use crate::source::unparker::Unparkers;

/// A client with a fixed number of queued log events: it warns about each producer setting while it is created, and
/// without brokers it logs nothing later.
fn client_with_queued_events() -> BaseConsumer<Context> {
    let unparkers = Unparkers::default();
    let buffer = Arc::new(DeliveryBuffer::new(1, Duration::ZERO, 1, None, unparkers.clone()));
    let settings = SourceSettings {
        config: Config::new("kafka://127.0.0.1").unwrap(),
        topics: Topics::new("t", Vec::new()),
        group: "g".to_owned(),
        prefetch: 1,
        memory_budget: None,
        orders_keyless: false,
        recorder: None,
    };
    let health = SourceHealth::new(aftercommit_core::Signal::new("source", "new"));
    let context = Context::new(settings, buffer, unparkers.poller, health, StopSignal::default());
    let mut config = ClientConfig::new();
    config.set("group.id", "g").set("acks", "1").set("retries", "1").set("linger.ms", "1");
    BaseConsumer::from_config_and_context(&config, context).unwrap()
}

/// Polls until the queue is empty.
fn count_events(client: &BaseConsumer<Context>) -> usize {
    let served = &client.context().served;
    let serves_one = || client.poll(Duration::ZERO).is_none() && served.swap(false, Ordering::Relaxed);
    std::iter::repeat_with(serves_one).take_while(|served| *served).count()
}

/// `poll` returns `None` after each log event. Sleeping after every one would delay a rebalance queued behind them.
#[test]
fn one_poll_serves_all_queued_events() {
    assert!(count_events(&client_with_queued_events()) >= 3);

    let client = client_with_queued_events();
    client.context().poll_once(&client);
    assert_eq!(count_events(&client), 0);
}

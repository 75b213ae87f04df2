//! Metric labels come from closed sets. Metrics are independent of the broker, so one broker suffices.
//!
//! This is a separate binary because it compares every metric series of the process.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::inbox::InboxFixture as _;
use aftercommit_core::{Broker as _, Destination, Failure, Message, Outgoing, RetryPolicy, Subscription};
use aftercommit_end_to_end::inbox_fixtures::SqliteInboxFixture;
use aftercommit_end_to_end::metrics::Metrics;
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::{Consumer, Handled, handler_fn, metric};
use aftercommit_memory::{MemoryBroker, Settings, Time};
use sqlx::sqlite::SqliteConnection;

const ENDS: [&str; 3] = ["applied", "rejected", "parked"];

#[tokio::test]
async fn distinct_messages_add_no_metric_series() {
    Metrics::install();
    let database = SqliteInboxFixture.open("closed_labels").await.unwrap();
    let broker = MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() });
    let retry = RetryPolicy::new([Duration::from_millis(1)]).unwrap();
    let subscription = Subscription::new("labels", "orders")
        .unwrap()
        .failures_at_broker()
        .with_binding("events", "#")
        .with_retry(retry);
    broker.declare(&subscription).await.unwrap();
    let handler = handler_fn(|_: &mut SqliteConnection, message: &Message| {
        let id = String::from_utf8_lossy(message.id.as_deref().unwrap()).into_owned();
        Box::pin(async move {
            let error = format!("{id} met an error of its own");
            match id.as_bytes().last().unwrap() % 5 {
                0 => Err(Failure::transient(error)),
                1 => Err(Failure::poison(error)),
                2 => Err(Failure::invariant(error)),
                3 => Ok(Handled::Rejected),
                _ => Ok(Handled::Applied),
            }
        })
    });
    let consumer = bare(Consumer::new(database.store().await.unwrap(), handler));
    let running = consumer.start(Arc::new(broker.connect()), subscription).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    let mut known = None;
    for (from, to) in [(0, 10), (10, 600)] {
        for number in from..to {
            let unique = |what: &str| format!("{what}-{number}");
            let mut message =
                Message::new("x").with_id(unique("id")).with_type(unique("type")).with_key(unique("key"));
            message.aggregate_id = Some(unique("aggregate"));
            let to = Destination::new("events").with_routing_key(unique("route"));
            publisher.publish(Outgoing::new(to, message)).await.unwrap();
        }
        let ended = || {
            ENDS.iter().map(|end| Metrics::read().count("labels", metric::MESSAGES, end)).sum::<u64>() == to
        };
        until_true("all messages have an outcome", TIMEOUT, ended).await;
        let series = Metrics::read().series();
        assert!(!series.is_empty());
        assert_eq!(*known.get_or_insert_with(|| series.clone()), series);
    }
    running.until(async {}).await.unwrap();
    database.tear_down().await.unwrap();
}

//! One trace from the producer's transaction through relay, broker and retry tier to the handler.

mod collector;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Broker, Destination, Failure, Message, RetryPolicy, Subscription};
use aftercommit_end_to_end::products::connect_with_defaults;
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::{Consumer, Handled, InboxStore, Outcome, batch_fn, handler_fn};
use aftercommit_outbox::{Event, Relay};
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use opentelemetry::trace::{SpanKind, Status};
use sqlx::SqliteConnection;
use tempfile::TempDir;
use test_servers::services::{kafka, pulsar, rabbitmq, rocketmq};
use test_support::lease::on_lease;
use test_support::sql::broker as memory;
use tracing::Instrument as _;

use self::collector::{Collector, attribute};

/// Both the id and the handler's error try to forge a log line.
const LOG_INJECTION: &str = "order-1\nforged\u{1b}[2J";

struct Fixture {
    store: SqliteInbox,
    broker: Arc<dyn Broker>,
    orders: Subscription,
    _folder: TempDir,
}

impl Fixture {
    async fn open(broker: Arc<dyn Broker>) -> Self {
        let folder = TempDir::new().unwrap();
        let store =
            SqliteInbox::open(folder.path().join("shop.db"), SqliteInboxOptions::default()).await.unwrap();
        store.migrate().await.unwrap();
        let through_a_tier =
            RetryPolicy::new([Duration::from_secs(1)]).unwrap().with_max_local_delay(Duration::ZERO);
        let orders =
            Subscription::new("billing", "traced").unwrap().failures_at_broker().with_retry(through_a_tier);
        broker.declare(&orders).await.unwrap();
        Self { store, broker, orders, _folder: folder }
    }

    /// Appends an event in a span of its own.
    async fn checkout(&self, id: &str) {
        let has_routes = ["memory", "rabbitmq"].contains(&self.broker.product());
        let to = if has_routes {
            Destination::new("").with_routing_key("traced")
        } else {
            Destination::new("traced")
        };
        let event = Event::new(to, Message::new("{}").with_id(id.to_owned())).unwrap();
        let transaction = async {
            let mut tx = self.store.pool().begin().await.unwrap();
            self.store.outbox().append(&mut tx, &[event]).await.unwrap();
            tx.commit().await.unwrap();
        };
        transaction.instrument(tracing::info_span!("checkout")).await;
    }

    async fn run<S: InboxStore>(&self, consumer: Consumer<S>, applied: u64) {
        let relay = Relay::new(self.store.outbox()).start(Arc::clone(&self.broker)).await.unwrap();
        let running = consumer.start(Arc::clone(&self.broker), self.orders.clone()).await.unwrap();
        let counts = running.counts();
        until_true("every message is applied", TIMEOUT, || counts.get(Outcome::Applied) >= applied).await;
        running.until(async {}).await.unwrap();
        relay.until(async {}).await.unwrap();
    }
}

/// A handler's body that fails once.
fn fail_once() -> impl Fn() -> Result<Handled, Failure> {
    let has_failed = AtomicBool::new(false);
    move || {
        let _work = tracing::info_span!("work").entered();
        if has_failed.swap(true, Ordering::Relaxed) {
            Ok(Handled::Applied)
        } else {
            Err(Failure::transient(LOG_INJECTION))
        }
    }
}

async fn one_trace_reaches_the_retried_handler(broker: Arc<dyn Broker>, is_leased: bool) {
    let (collector, fixture, work) = (Collector::install(), Fixture::open(broker).await, fail_once());
    // Not every broker accepts control characters in an id.
    let (system, store) = (fixture.broker.product(), fixture.store.clone());
    fixture.checkout(if system == "memory" { LOG_INJECTION } else { "order-1" }).await;
    let consumer = if is_leased {
        bare(Consumer::leased(store, on_lease(move |_| std::future::ready(work()))))
    } else {
        bare(Consumer::new(
            store,
            handler_fn(move |_: &mut SqliteConnection, _| Box::pin(std::future::ready(work()))),
        ))
    };
    fixture.run(consumer, 1).await;

    let [checkout] = collector.spans("checkout");
    let [publish] = collector.spans_of(SpanKind::Producer);
    let [retry] = collector.spans_of(SpanKind::Client);
    let [first, second] = collector.spans("process traced");
    let [_, work] = collector.spans("work");
    for (child, parent) in
        [(&publish, &checkout), (&first, &publish), (&retry, &publish), (&second, &publish), (&work, &second)]
    {
        assert_eq!(child.span_context.trace_id(), checkout.span_context.trace_id(), "{}", child.name);
        assert_eq!(child.parent_span_id, parent.span_context.span_id(), "{}", child.name);
    }
    let names = [
        "messaging.system",
        "messaging.operation.type",
        "messaging.destination.name",
        "messaging.consumer.group.name",
        "error.type",
    ];
    assert_eq!(
        names.map(|name| attribute(&first, name)),
        [system, "process", "traced", "billing", "transient"]
    );
    assert_eq!(names.map(|name| attribute(&publish, name)), [system, "send", "traced", "", ""]);
    assert_eq!(
        (&first.span_kind, &first.status, &second.status),
        (&SpanKind::Consumer, &Status::error(""), &Status::Unset)
    );
    let log = collector.log();
    assert!(
        log.contains(r"order-1\nforged") && !log.contains("\nforged") && !log.contains('\u{1b}'),
        "{log}"
    );
}

#[tokio::test]
async fn in_memory() {
    one_trace_reaches_the_retried_handler(memory(), false).await;
}

#[tokio::test]
async fn in_lease_mode() {
    one_trace_reaches_the_retried_handler(memory(), true).await;
}

#[tokio::test]
async fn batch_span_links_to_each_message() {
    let collector = Collector::install();
    let fixture = Fixture::open(memory()).await;
    fixture.checkout("order-1").await;
    fixture.checkout("order-2").await;
    let handler = batch_fn(|_: &mut SqliteConnection, all| {
        Box::pin(std::future::ready(Ok(vec![Handled::Applied; all.len()])))
    });
    fixture
        .run(
            bare(Consumer::batch(fixture.store.clone(), handler))
                .max_batch(2)
                .max_wait(Duration::from_secs(60)),
            2,
        )
        .await;
    let ([batch], checkouts) = (collector.spans("process traced"), collector.spans::<2>("checkout"));
    let linked: Vec<_> = batch.links.iter().map(|link| link.span_context.trace_id()).collect();
    assert_eq!(linked, checkouts.map(|checkout| checkout.span_context.trace_id()));
    assert_eq!(attribute(&batch, "messaging.batch.message_count"), "2");
}

#[tokio::test]
async fn on_rabbitmq() {
    let node = rabbitmq::Node::start(Default::default()).unwrap();
    let url = node.amqp_url();
    one_trace_reaches_the_retried_handler(connect_with_defaults(&url).await.unwrap(), false).await;
}

#[tokio::test]
async fn on_kafka() {
    let node = kafka::Node::start(Default::default()).unwrap();
    let url = format!("kafka://{}", node.bootstrap());
    one_trace_reaches_the_retried_handler(connect_with_defaults(&url).await.unwrap(), false).await;
}

#[tokio::test]
async fn on_pulsar() {
    let node = pulsar::Node::start(Default::default()).unwrap();
    one_trace_reaches_the_retried_handler(connect_with_defaults(&node.url()).await.unwrap(), false).await;
}

#[tokio::test]
async fn on_rocketmq() {
    let node = rocketmq::Node::start(Default::default()).unwrap();
    one_trace_reaches_the_retried_handler(connect_with_defaults(&node.url()).await.unwrap(), false).await;
}

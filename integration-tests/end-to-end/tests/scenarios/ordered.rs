//! Ordered subscriptions on each shared broker, with a URL that selects no ordered mode.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::driver::product_of;
use aftercommit::{ConnectError, connect};
use aftercommit_core::{Broker, Destination, Message, Order, Severity, Source, Subscription};
use aftercommit_end_to_end::products::{Product, kafka_operator};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until};
use futures_util::future::{join_all, select_all};
use test_support::broker::{ack, send};
use tokio::time::timeout;

/// The shared RabbitMQ's URL with its management API.
pub(crate) fn managed_rabbitmq_url() -> String {
    let api = test_servers::services::rabbitmq::management_url().unwrap();
    let api = String::from_iter(url::form_urlencoded::byte_serialize(api.as_bytes()));
    format!("{}?management={api}", Product::RabbitMq.url(""))
}

/// An ordered and an unordered consumer of one topic, as a service declares them.
fn subscriptions(url: &str, topic: &str) -> [Subscription; 2] {
    let [ordered, unordered] = ["shipping", "audit"].map(|consumer| {
        if product_of(url).unwrap().routes {
            Subscription::topic(consumer, topic).unwrap()
        } else {
            Subscription::new(consumer, topic).unwrap()
        }
    });
    [ordered.ordered(), unordered.unordered()]
}

/// Takes a service's startup steps, retrying without its backoff. Panics where a service would exit.
pub(crate) async fn start(url: &str, topic: &str) -> Vec<Box<dyn Source>> {
    let attempt = || async {
        let (broker, mut sources) = (connect(url).await?, Vec::new());
        for mut subscription in subscriptions(url, topic) {
            broker.declare(&subscription).await?;
            let window = broker.replay_window(&subscription).await?.expect("a replay window");
            subscription.inbox_retention = Some(window.max(Duration::from_hours(7 * 24)));
            let findings = broker.check(&subscription).await?;
            assert!(findings.iter().all(|it| it.severity != Severity::Refuse), "{findings:?}");
            sources.push(broker.source(&subscription).await?);
        }
        Ok::<_, ConnectError>(sources)
    };
    until("the sources are open", 2 * TIMEOUT, || async {
        let result = attempt().await.inspect_err(|error| assert!(error.is_retryable(), "{error:?}"));
        result.map_err(|error| error.to_string())
    })
    .await
}

/// Receives from whichever source has a message, until `count` different ones have arrived.
async fn consume(sources: &mut [Box<dyn Source>], count: usize) -> Vec<Arc<Message>> {
    let mut messages = Vec::<Arc<Message>>::new();
    while messages.len() < count {
        let next = select_all(sources.iter_mut().map(|source| source.recv(1)));
        let delivery = timeout(TIMEOUT, next).await.unwrap().0.unwrap().into_vec().remove(0);
        if messages.iter().all(|seen| seen.id != delivery.message.id) {
            messages.push(Arc::clone(&delivery.message));
        }
        // A rebalance can lose the acknowledgement, which causes a duplicate.
        let _ = ack(delivery).await;
    }
    messages
}

async fn concurrent_start(product: Product, window_hours: u64) {
    let topic = format!("ordered-{}", unique_suffix());
    let url = product.url(&topic);
    let instances = join_all((0..3).map(|_| start(&url, &topic))).await;
    let (mut ordered, mut unordered): (Vec<_>, Vec<_>) =
        instances.into_iter().map(|mut sources| (sources.remove(0), sources.remove(0))).unzip();
    assert_ne!(ordered[0].capabilities().order, Order::None);

    let (broker, [mut subscription, _]) = (connect(&url).await.unwrap(), subscriptions(&url, &topic));
    assert_eq!(broker.replay_window(&subscription).await.unwrap(), Some(Duration::from_hours(window_hours)));
    let warnings = findings(&*broker, &subscription, Severity::Warn).await;
    assert!(!warnings.contains("ordered subscription"), "{warnings}");
    // `aftercommit doctor` does not know that the consumer is ordered.
    subscription.requires_order = false;
    let diagnosis = broker.diagnose(&subscription).await.unwrap();
    assert!(diagnosis.iter().all(|it| it.severity != Severity::Refuse), "{diagnosis:?}");

    let publisher = broker.publisher().await.unwrap();
    for number in 0..=20 {
        let event_type = ["order.placed", "order.paid"][number % 2];
        let mut message = Message::new("{}").with_id(format!("{number:02}")).with_type(event_type);
        message.key = (number > 0).then(|| "order-1".into());
        send(&*publisher, Destination::new(&topic).with_routing_key(event_type), message).await.unwrap();
    }
    let received = consume(&mut ordered, 21).await;
    let keyed = Vec::from_iter(received.iter().filter(|it| it.key.is_some()).map(|it| &it.id));
    assert!(keyed.len() == 20 && keyed.is_sorted(), "{keyed:?}");
    consume(&mut unordered, 21).await;
    if window_hours > 0 || product == Product::Pulsar {
        subscription.source.push_str("-missing");
        assert_eq!(broker.replay_window(&subscription).await.unwrap(), None);
    }
}

macro_rules! on_each_broker {
    ($($name:ident: $product:ident, $window_hours:expr;)*) => {
        mod instances_that_start_at_once_keep_the_order_beside_an_unordered_consumer {$(
            #[tokio::test(flavor = "multi_thread")]
            async fn $name() {
                super::concurrent_start(super::Product::$product, $window_hours).await;
            }
        )*}
    };
}

on_each_broker! {
    sqlqueue: SqlQueue, 0;
    rabbitmq: RabbitMq, 0;
    rabbitmq_classic: Classic, 0;
    kafka: Kafka, 14 * 24 + 1;
    pulsar: Pulsar, 0;
    rocketmq: RocketMq, 72;
}

async fn findings(broker: &dyn Broker, subscription: &Subscription, severity: Severity) -> String {
    let all = broker.check(subscription).await.unwrap();
    all.iter().filter(|it| it.severity == severity).map(ToString::to_string).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn url_key_that_contradicts_the_order_is_refused_until_it_is_removed() {
    for (product, key, expected) in [
        (Product::RabbitMq, "?single_active_consumer=false", "single_active_consumer=false"),
        (Product::Pulsar, "&subscription_type=shared", "remove subscription_type"),
        (Product::Pulsar, "&subscription_type=key_shared", "remove subscription_type"),
        (Product::RocketMq, "&fifo=false", "fifo=false"),
    ] {
        let url = product.url("");
        let [ordered, _] = subscriptions(&url, &format!("ordered-{}", unique_suffix()));
        let broker = connect(&format!("{url}{key}")).await.unwrap();
        broker.declare(&ordered).await.unwrap();
        let refusals = findings(&*broker, &ordered, Severity::Refuse).await;
        assert!(refusals.contains(expected), "{key}: {refusals}");
        assert_eq!(findings(&*connect(&url).await.unwrap(), &ordered, Severity::Refuse).await, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_source_without_an_ordered_mode_is_refused() {
    for (url, expected) in [
        (Product::RabbitMq.url(""), "x-single-active-consumer"),
        (managed_rabbitmq_url(), "x-single-active-consumer"),
        (Product::Pulsar.url(""), "consumers of the type Shared"),
        (Product::RocketMq.url(""), "must be FIFO"),
    ] {
        let [_, unordered] = subscriptions(&url, &format!("ordered-{}", unique_suffix()));
        let broker = connect(&url).await.unwrap();
        broker.declare(&unordered).await.unwrap();
        let _source = broker.source(&unordered).await.unwrap();
        let refusals = findings(&*broker, &unordered.ordered(), Severity::Refuse).await;
        assert!(refusals.contains(expected), "{expected}: {refusals}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_window_follows_the_topics_retention() {
    let window = async |url: &str, topic: &str| {
        connect(url).await.unwrap().replay_window(&subscriptions(url, topic)[0]).await.unwrap()
    };
    let (url, hour) = (Product::Kafka.url(""), Duration::from_hours(1));
    let kafka = kafka_operator();
    for (policy, retention, expected) in [
        ("delete", "7200000", Some(4 * hour)),
        ("compact,delete", "7200000", None),
        ("compact", "7200000", None),
        ("delete", "-1", None),
    ] {
        let topic = format!("kept-{}", unique_suffix());
        let settings = [("cleanup.policy", policy), ("retention.ms", retention), ("segment.ms", "3600000")];
        kafka.create_topic(&topic, 1, &settings).unwrap();
        assert_eq!(window(&url, &topic).await, expected, "{settings:?}");
        kafka.delete_topic(&topic).unwrap();
    }
    let pulsar = test_servers::services::pulsar::operator().unwrap();
    for (minutes, expected) in [(60, Some(hour)), (-1, None)] {
        let topic = format!("kept-{}", unique_suffix());
        let policy = serde_json::json!({"retentionTimeInMinutes": minutes, "retentionSizeInMB": -1});
        pulsar.create_topic(&topic, None).unwrap();
        pulsar.set_on_topic(&topic, "retention", &policy).unwrap();
        assert_eq!(window(&Product::Pulsar.url(""), &topic).await, expected, "{policy}");
        pulsar.delete_topic(&topic).unwrap();
    }
    let url = Product::RocketMq.url("");
    assert_eq!(window(url.split_once('?').unwrap().0, "orders").await, None);
}

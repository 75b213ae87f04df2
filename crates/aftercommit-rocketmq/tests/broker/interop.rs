//! Messages from and for Apache's own clients.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::driver::envelope;
use aftercommit_core::{Destination, Message, Subscription};
use aftercommit_rocketmq::Config;
use aftercommit_rocketmq::driver::{Client, proto};
use test_servers::services::rocketmq::java_client;
use tokio::process::Command;
use tokio::time::timeout;

use crate::support::{TIMEOUT, body, consume, declared, mqadmin, publish, send, shared_url};

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_exchanged_with_the_java_client_in_both_directions() {
    let url = shared_url("fifo=true&id=key&tags=from-java");
    let (broker, subscription) = declared(&url).await;
    broker
        .declare(&Subscription::new("java", &subscription.source).unwrap().failures_at_broker())
        .await
        .unwrap();
    for number in 1..=3 {
        let message = Message::new(format!("rust {number}")).with_id(format!("evt-{number}"));
        let to = Destination::new(&subscription.source).with_routing_key("from-rust");
        publish(&*broker, to, message.with_type("order.created").with_key("order-7")).await.unwrap();
    }
    let endpoint = url.trim_start_matches("rocketmq://").split('?').next().unwrap();
    let mut java = Command::from(java_client(("Interop", include_str!("Interop.java"))).unwrap());
    java.args([endpoint, &subscription.source, &format!("{}--java", subscription.source)]).kill_on_drop(true);
    let output = timeout(TIMEOUT, java.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8(output.stdout).unwrap();
    let expected = [1, 2, 3].map(|n| {
        format!("rust {n} from-rust [evt-{n}] order-7 {{eventType=order.created, messageId=evt-{n}}}")
    });
    assert_eq!(
        printed.lines().filter_map(|line| line.strip_prefix("received ")).collect::<Vec<_>>(),
        expected
    );

    let mut source = broker.source(&subscription).await.unwrap();
    for number in 1..=3 {
        let message = consume(&mut source).await;
        assert_eq!(body(&message), format!("java {number}"));
        assert_eq!(
            (&message.id, &message.key),
            (&Some(format!("java-{number}").into()), &Some("order-7".into()))
        );
        assert_eq!((message.event_type.as_deref(), message.headers.len()), (Some("order.paid"), 1));
    }
}

/// `mqadmin` uses the classic client. The body is above the size limit unless a copy is compressed as well.
#[tokio::test(flavor = "multi_thread")]
async fn body_compressed_by_the_classic_client_is_readable_and_retriable() {
    let (broker, subscription) = declared(&shared_url("")).await;
    let text = "order".repeat(2000);
    mqadmin(&format!("sendMessage -t {} -p {text}", subscription.source));
    let mut source = broker.source(&subscription).await.unwrap();
    let mut message = Message::clone(&*consume(&mut source).await);
    assert!(body(&message) == text && message.headers.is_empty(), "{:?}", message.headers);

    message.body = Some(text.repeat(500).into());
    let retry = broker.again(&subscription, message, Duration::from_secs(1)).unwrap();
    publish(&*broker, retry.destination, retry.message).await.unwrap();
    assert!(body(&*consume(&mut source).await) == text.repeat(500));
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_compressed_body_is_dead_lettered_and_consuming_continues() {
    let url = shared_url("queues=1");
    let (broker, subscription) = declared(&url).await;
    let client = Client::new(Arc::new(Config::new(&url).unwrap())).unwrap();
    let system = proto::SystemProperties {
        message_id: "01".into(),
        body_encoding: proto::ENCODING_GZIP,
        ..Default::default()
    };
    let (topic, system_properties) = (proto::resource(&subscription.source), Some(system));
    let broken = proto::Message { topic, system_properties, body: "not zlib".into(), ..Default::default() };
    client.send(&client.route(&subscription.source).await.unwrap().brokers[0], broken).await.unwrap();
    send(&*broker, &subscription, Message::new("next")).await;

    let mut source = broker.source(&subscription).await.unwrap();
    assert_eq!(body(&*consume(&mut source).await), "next");
    let dead_letter = consume(&mut broker.dead_letters(&subscription).await.unwrap()).await;
    assert_eq!(body(&dead_letter), "not zlib");
    assert!(envelope::text(&dead_letter.headers, header::ERROR).unwrap().contains("failed to decompress"));
}

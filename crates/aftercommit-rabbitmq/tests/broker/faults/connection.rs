use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use aftercommit_conformance::driver::proxy::{Direction, Pattern};
use aftercommit_core::{Message, PublishError, Redelivery, SettleError};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use aftercommit_rabbitmq::Config;
use test_support::broker::ack_each;
use tokio::io::AsyncReadExt;

use super::{Proxied, until_down, until_up};
use crate::support::{TIMEOUT, ack, assert_no_delivery, send, take, take_one, text};

/// Consumes until each of these has been acked at least once, whatever happens to the connection.
async fn consume(source: &mut Box<dyn aftercommit_core::Source>, numbers: Range<usize>) {
    let mut remaining: HashSet<_> = numbers.map(|number| number.to_string()).collect();
    while !remaining.is_empty() {
        let delivery = take_one(source).await;
        let body = text(&delivery);
        match ack(delivery).await {
            Ok(_) => drop(remaining.remove(&body)),
            Err(SettleError::Lost { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test]
async fn consuming_resumes_after_a_cut_at_any_byte() {
    let proxied = Proxied::new("cut").await;
    let mut published = 0;
    // The handshake takes about 700 bytes each way: before, in and after it, in a frame and between two.
    for direction in [Direction::ToClient, Direction::ToServer] {
        for bytes in [0, 1, 7, 300, 520, 600, 700, 800, 900, 1000, 1500, 3000, 3001, 3002, 3003] {
            let numbers = published..published + 40;
            published = numbers.end;
            proxied.direct.publish(numbers.clone()).await;
            let mut source = proxied.source().await;
            // The first generation, or the next one while it is being built.
            let cut = proxied.proxy.cut_after_bytes(direction, bytes);
            proxied.proxy.cut();
            consume(&mut source, numbers).await;
            cut.disarm();
            source.close().await.unwrap();
        }
    }
    // A message acknowledged just before the cut is redelivered, in this round or the next.
    let (mut source, mut redelivered) = (proxied.direct.source().await, 0);
    while let Ok(batch) = timeout(Duration::from_secs(2), source.recv(10)).await {
        for delivery in batch.unwrap() {
            ack(delivery).await.unwrap();
            redelivered += 1;
        }
    }
    assert!(redelivered < published / 2, "{redelivered} of {published} acks were lost");
    source.close().await.unwrap();
    assert_no_delivery(&mut proxied.direct.source().await).await;
}

#[tokio::test]
async fn publishing_resumes_after_a_cut_at_any_byte() {
    let proxied = Proxied::new("cutpub").await;
    let mut confirmed = HashSet::new();
    let publisher = proxied.broker.publisher().await.unwrap();
    let mut number = 0;
    for direction in [Direction::ToClient, Direction::ToServer] {
        for bytes in [0, 1, 7, 20, 50, 100, 101, 102, 200, 500, 2000] {
            let cut = proxied.proxy.cut_after_bytes(direction, bytes);
            let batch = number..number + 30;
            number += 30;
            let (publisher, to) = (&*publisher, || proxied.direct.destination());
            let publishes = batch.map(|n| {
                let sending = send(publisher, to(), Message::new(n.to_string()));
                async move { (n, sending.await) }
            });
            for (n, result) in join_all(publishes).await {
                match result {
                    Ok(_) => drop(confirmed.insert(n.to_string())),
                    Err(PublishError::Unknown { .. }) => {}
                    Err(error) => panic!("{n}: {error:?}"),
                }
            }
            cut.disarm();
            let last = number.to_string();
            number += 1;
            send(publisher, to(), Message::new(last.clone())).await.unwrap();
            confirmed.insert(last);
        }
    }
    let mut source = proxied.direct.source().await;
    let mut stored = HashSet::new();
    loop {
        // An unknown number of unconfirmed messages may be in the queue too.
        let wait = if confirmed.is_subset(&stored) { Duration::from_secs(1) } else { TIMEOUT };
        let Ok(batch) = timeout(wait, source.recv(100)).await else { break };
        for delivery in batch.unwrap() {
            assert!(stored.insert(text(&delivery)), "one publish was stored twice");
            ack(delivery).await.unwrap();
        }
    }
    let lost: Vec<_> = confirmed.difference(&stored).collect();
    assert!(lost.is_empty(), "confirmed but missing: {lost:?}");
}

#[tokio::test]
async fn lost_confirm_returns_unknown_and_stores_the_message_once() {
    let proxied = Proxied::new("lostconfirm").await;
    let publisher = proxied.broker.publisher().await.unwrap();
    // basic.ack
    let lost = proxied.proxy.cut_before(Direction::ToClient, Pattern::bytes(*b"\0\x3c\0\x50"));
    let result = send(&*publisher, proxied.direct.destination(), Message::new("once")).await;
    assert!(matches!(result, Err(PublishError::Unknown { .. })), "{result:?}");
    timeout(TIMEOUT, lost.fired()).await.expect("the proxy should drop the confirm");
    let mut source = proxied.direct.source().await;
    assert_eq!(text(&take_one(&mut source).await), "once");
    assert_no_delivery(&mut source).await;
}

#[tokio::test]
async fn stale_ackers_are_lost_and_send_nothing() {
    // No heartbeat is sent while bytes are counted.
    let proxied = Proxied::with("stale", |config| config.with_heartbeat(TIMEOUT).unwrap()).await;
    proxied.direct.publish(0..4).await;
    let mut source = proxied.source().await;
    let stale = take(&mut source, 4).await;
    proxied.proxy.cut();
    // The same tags again, on the next channel.
    let fresh = take(&mut source, 4).await;
    let sent = proxied.proxy.counts().to_server;
    for (n, delivery) in stale.into_iter().enumerate() {
        assert!(delivery.is_lost());
        let result = if n % 2 == 0 { ack(delivery).await } else { delivery.release(Redelivery::Now).await };
        assert!(matches!(result, Err(SettleError::Lost { .. })), "{result:?}");
    }
    assert_no_delivery(&mut source).await;
    assert_eq!(proxied.proxy.counts().to_server, sent, "something was sent for a stale acker");
    ack_each(fresh).await;
    source.close().await.unwrap();
    assert_no_delivery(&mut proxied.direct.source().await).await;
}

#[tokio::test]
async fn released_delivery_is_redelivered_only_once_after_a_reconnect() {
    let proxied = Proxied::new("held").await;
    proxied.direct.publish([1]).await;
    let mut source = proxied.source().await;
    // Longer than the client needs to notice the cut; until then it would redeliver a held message that is due.
    let delay = Duration::from_secs(5);
    take_one(&mut source).await.release(Redelivery::After(delay)).await.unwrap();
    let due = Instant::now() + delay;
    proxied.proxy.cut();
    // Once, from the broker; not a second time from the client.
    let delivery = take_one(&mut source).await;
    assert_eq!(delivery.redelivered, aftercommit_core::Redelivered::Yes);
    while Instant::now() < due {
        assert_no_delivery(&mut source).await;
    }
    assert_no_delivery(&mut source).await;
    ack(delivery).await.unwrap();
}

#[tokio::test]
async fn health_is_down_during_an_outage_and_recovers() {
    let proxied = Proxied::new("ready").await;
    let mut source = proxied.source().await;
    let health = source.health();
    assert!(health.is_up());
    proxied.proxy.refuse();
    proxied.proxy.cut();
    until_down(&health).await;
    proxied.direct.publish([1]).await;
    assert_no_delivery(&mut source).await;
    let reason = health.reason().unwrap();
    assert!(reason.contains("127.0.0.1") && !reason.contains("guest"), "{reason}");
    proxied.proxy.accept().unwrap();
    until_up(&health).await;
    ack(take_one(&mut source).await).await.unwrap();
    source.close().await.unwrap();
    assert!(!health.is_up());
}

#[tokio::test]
async fn heartbeat_detects_an_unresponsive_broker() {
    let heartbeat = Duration::from_secs(3);
    let proxied = Proxied::with("silent", |config| config.with_heartbeat(heartbeat).unwrap()).await;
    let mut source = proxied.source().await;
    let health = source.health();
    proxied.proxy.blackhole();
    let since = Instant::now();
    until_down(&health).await;
    // With the default heartbeat this takes twenty seconds.
    assert!(since.elapsed() < heartbeat * 6, "took {:?}", since.elapsed());
    proxied.proxy.end_blackhole();
    // A connection opened in the meantime has lost bytes and would run into its timeout.
    proxied.proxy.cut();
    until_up(&health).await;
    proxied.direct.publish([1]).await;
    ack(take_one(&mut source).await).await.unwrap();
}

/// Each attempt costs lapin a thread and a socket, which would pile up during an outage unless they are aborted.
#[tokio::test]
async fn unresponsive_connection_attempts_are_closed() {
    let unresponsive = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("amqp://{}", unresponsive.local_addr().unwrap());
    // By then even a busy machine has sent the first bytes.
    let config = Config::new(&url).unwrap().with_connect_timeout(Duration::from_secs(5)).unwrap();
    let attempt = async || {
        let until_closed = async {
            let (mut stream, _) = unresponsive.accept().await.unwrap();
            let mut header = Vec::new();
            drop(stream.read_to_end(&mut header).await);
            header
        };
        let both = async { tokio::join!(aftercommit_rabbitmq::connect(config.clone()), until_closed) };
        let (error, header) = timeout(TIMEOUT, both).await.expect("the connection is still open");
        assert!(error.err().unwrap().is_retryable());
        assert_eq!(header, b"AMQP\x00\x00\x09\x01");
    };
    tokio::join!(attempt(), attempt(), attempt());
}

#[tokio::test]
async fn unconfirmed_publish_fails_at_its_deadline() {
    let deadline = Duration::from_secs(3);
    let proxied = Proxied::with("deadline", |config| config.with_publish_deadline(deadline).unwrap()).await;
    let publisher = proxied.broker.publisher().await.unwrap();
    until_sent(&*publisher, &proxied).await;
    proxied.proxy.blackhole();
    let publishes =
        join_all((0..5).map(|_| send(&*publisher, proxied.direct.destination(), Message::new("x"))));
    for result in timeout(TIMEOUT, publishes).await.expect("publishes timed out") {
        match result {
            Err(PublishError::Unknown { reason, .. }) => assert!(reason.contains("within 3s"), "{reason}"),
            result => panic!("{result:?}"),
        }
    }
    proxied.proxy.end_blackhole();
    // The earlier confirms never arrive, so the publisher abandons that connection.
    until_sent(&*publisher, &proxied).await;
}

async fn until_sent(publisher: &dyn aftercommit_core::Publisher, proxied: &Proxied) {
    let deadline = Instant::now() + TIMEOUT;
    while send(publisher, proxied.direct.destination(), Message::new("x")).await.is_err() {
        assert!(Instant::now() < deadline, "the publisher did not recover");
    }
}

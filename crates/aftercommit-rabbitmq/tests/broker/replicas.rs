//! Queues with several replicas.

use std::time::Duration;

use aftercommit_core::{Destination, Message, RetryPolicy, Signal, Subscription};
use aftercommit_rabbitmq::Config;
use serde_json::json;
use test_servers::services::rabbitmq::Cluster;
use test_support::until::until;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::block_in_place;

use crate::management;
use crate::support::{Queue, TIMEOUT, ack, broker, plain_config, send, subscription, take_one};

/// A management API that shows five replicas for every queue, in place of a five-node cluster.
async fn five_replicas() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://guest:guest@{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let body = json!({ "members": ["a", "b", "c", "d", "e"] }).to_string();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(&mut stream).lines();
            while !lines.next_line().await.unwrap().unwrap().is_empty() {}
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    url
}

#[tokio::test]
async fn tiers_and_dead_letters_inherit_the_number_of_replicas() {
    let large = || async { plain_config().with_management(&five_replicas().await).unwrap() };
    for (first, later, expected) in
        [(large().await, plain_config(), json!(5)), (plain_config(), large().await, json!(null))]
    {
        let queue = Queue::with(first, "replicas", None).await;
        broker(later).await.declare(&queue.subscription).await.unwrap();
        let tier =
            queue.broker.again(&queue.subscription, Message::default(), Duration::from_secs(30)).unwrap();
        for to in [tier.destination, queue.broker.dead_letter(&queue.subscription)] {
            assert_eq!(management::arguments(&to.routing_key)["x-quorum-initial-group-size"], expected);
        }
    }
}

async fn until_all(signals: &[Signal], is_up: bool, within: Duration) {
    let poll = async || {
        let reasons: Vec<_> = signals.iter().map(Signal::reason).collect();
        if signals.iter().all(|signal| signal.is_up() == is_up) {
            Ok(())
        } else {
            Err(format!("{reasons:?}"))
        }
    };
    until("every signal changes", within, poll).await;
}

/// The leader keeps responding and does not notify its consumers.
#[tokio::test(flavor = "multi_thread")]
async fn idle_consumer_is_not_ready_while_the_leader_has_no_majority() {
    let cluster = block_in_place(Cluster::start).unwrap();
    let node = &cluster.nodes()[0];
    let plain = Config::new(&node.amqp_url()).unwrap();
    let managed = plain.clone().with_management(&node.management_url()).unwrap();
    let ordered = RetryPolicy::new([Duration::from_secs(1)]).unwrap().blocking_keys();
    let mut sources = Vec::new();
    for (config, is_single_active, retry) in [
        (&plain, false, RetryPolicy::default()),
        (&plain, true, RetryPolicy::default()),
        (&managed, false, ordered),
    ] {
        let subscription = subscription("majority").with_retry(retry);
        let arguments = format!(
            r#"[{{<<"x-queue-type">>, longstr, <<"quorum">>}}, {{<<"x-single-active-consumer">>, bool, {is_single_active}}}]"#
        );
        let name = format!(r#"rabbit_misc:r(<<"/">>, queue, <<"{}">>)"#, subscription.source);
        let declare =
            format!(r#"rabbit_amqqueue:declare({name}, true, false, {arguments}, none, <<"guest">>)."#);
        block_in_place(|| node.ctl(&["eval", &declare])).unwrap();
        assert_eq!(block_in_place(|| cluster.leader(&subscription.source)).unwrap(), 0);
        sources.push(broker(config.clone()).await.source(&subscription).await.unwrap());
    }
    let backlog =
        Subscription::new("tester", "backlog").unwrap().failures_at_broker().with_prefetch(1).unwrap();
    let leaderless = Subscription::new("tester", "leaderless").unwrap().failures_at_broker();
    for (subscription, leader) in [(&backlog, node), (&leaderless, &cluster.nodes()[1])] {
        let broker = broker(Config::new(&leader.amqp_url()).unwrap()).await;
        broker.declare(&subscription.clone().with_retry(RetryPolicy::new([]).unwrap())).await.unwrap();
        let (publisher, to) =
            (broker.publisher().await.unwrap(), Destination::new("").with_routing_key(&subscription.source));
        for _ in 0..2 {
            send(&*publisher, to.clone(), Message::default()).await.unwrap();
        }
    }
    let survivor = broker(plain).await;
    let mut source = survivor.source(&backlog).await.unwrap();
    let unacked = take_one(&mut source).await;
    sources.push(source);
    let signals: Vec<_> = sources.iter().map(|source| source.health()).collect();
    until_all(&signals, true, TIMEOUT).await;

    block_in_place(|| cluster.nodes()[1..].iter().rev().for_each(|node| node.kill().unwrap()));
    ack(unacked).await.unwrap();
    until_all(&signals, false, Duration::from_secs(30)).await;
    for signal in &signals {
        assert!(signal.reason().unwrap().contains("majority"), "{:?}", signal.reason());
    }
    assert_ne!(survivor.lag(&leaderless).await.ok().flatten(), Some(0));
    block_in_place(|| cluster.nodes()[1..].iter().for_each(|node| node.start_again().unwrap()));
    until_all(&signals, true, TIMEOUT).await;
}

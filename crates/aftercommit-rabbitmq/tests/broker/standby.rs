//! An instance that waits behind a single active consumer.

use std::time::Duration;

use aftercommit_core::Redelivered;
use serde_json::json;
use tokio::time::timeout;

use crate::support::{Queue, TIMEOUT, ack, plain_config, take_one, text};

/// Long enough for health probes to report a failure.
const THREE_PROBES: Duration = Duration::from_secs(13);

#[tokio::test]
async fn standby_takes_no_message_stays_ready_and_closes_without_a_timeout() {
    let run = async |kind: &str| {
        let config = plain_config().with_connect_timeout(TIMEOUT * 2).unwrap();
        let queue =
            Queue::existing(config, &json!({ "x-queue-type": kind, "x-single-active-consumer": true }), 1)
                .await;
        queue.publish(0..3).await;
        let mut active = queue.source().await;
        let first = take_one(&mut active).await;
        let mut standby = queue.source().await;
        assert!(timeout(THREE_PROBES, standby.recv(1)).await.is_err());
        assert_eq!([active.health().reason(), standby.health().reason()], [None, None]);
        queue.broker.diagnose(&queue.subscription).await.unwrap();
        queue.broker.lag(&queue.subscription).await.unwrap();
        timeout(TIMEOUT, standby.close()).await.expect("the standby waits for deliveries").unwrap();
        ack(first).await.unwrap();
        let second = take_one(&mut active).await;
        assert_eq!((text(&second).as_str(), second.redelivered), ("1", Redelivered::No), "{kind}");
    };
    tokio::join!(run("classic"), run("quorum"));
}

//! Error responses that a real broker gives only when it is failing, from librdkafka's mock cluster.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Destination, Message, PublishError, Publisher, Receipt};
use aftercommit_kafka::{Config, connect};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey as Api, RDKafkaRespErr as Code};
use tokio::time::timeout;

use crate::server::with_time;
use crate::support::{PATIENCE, send};

const TOPIC: &str = "orders";
/// The deadline where no response is expected. Covers a reconnect, which takes up to a second.
const DEADLINE: Duration = Duration::from_secs(6);
/// The deadline where a response is expected, with room for a busy machine.
const LONG_DEADLINE: Duration = Duration::from_secs(60);

struct MockBroker {
    cluster: MockCluster<'static, DefaultProducerContext>,
    publisher: Arc<dyn Publisher>,
}

impl MockBroker {
    async fn new(deadline: Duration) -> Self {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic(TOPIC, 1, 1).unwrap();
        let config = with_time(Config::new(&format!("kafka://{}", cluster.bootstrap_servers())).unwrap());
        let broker = connect(config.with_publish_deadline(deadline).unwrap()).await.unwrap();
        let publisher = Arc::from(broker.publisher().await.unwrap());
        let new = Self { cluster, publisher };
        new.until_recovered().await;
        new
    }

    /// Returns the result of a publish to which the broker responds with this error.
    async fn send_with_errors(&self, code: Code, times: usize) -> Result<Receipt, PublishError> {
        self.cluster.request_errors(Api::Produce, &vec![code; times]);
        let found = self.send().await;
        self.cluster.clear_request_errors(Api::Produce);
        found
    }

    async fn send(&self) -> Result<Receipt, PublishError> {
        send(&*self.publisher, Destination::new(TOPIC), Message::new("x")).await
    }

    /// Retries the publish until it gets a response, because it may miss the shorter deadline.
    async fn until_recovered(&self) {
        let sending = async {
            while let Err(error) = self.send().await {
                assert!(matches!(error, PublishError::Unknown { .. }), "{error:?}");
            }
        };
        timeout(PATIENCE, sending).await.expect("the publisher should recover");
    }
}

#[tokio::test]
async fn an_answer_that_takes_long_is_waited_for() {
    let cluster = MockCluster::new(1).unwrap();
    // Responses are sequential. Three are needed, and the client's own requests may precede them.
    cluster.broker_round_trip_time(1, Duration::from_secs(7)).unwrap();
    let config = Config::new(&format!("kafka://{}", cluster.bootstrap_servers())).unwrap();
    connect(config.with_request_timeout(Duration::from_secs(300)).unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_producer_that_is_beyond_repair_is_replaced() {
    let mock = MockBroker::new(LONG_DEADLINE).await;
    for _ in 0..2 {
        let found = mock.send_with_errors(Code::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER, 1).await;
        assert!(matches!(found, Err(PublishError::Unknown { .. })), "{found:?}");
        mock.send().await.unwrap();
    }
}

#[tokio::test]
async fn refusals_are_told_from_what_may_have_been_kept() {
    let (long, short) = (MockBroker::new(LONG_DEADLINE).await, MockBroker::new(DEADLINE).await);
    let many = 1000;
    for (code, times, retryable) in [
        (Code::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, 1, Some(true)),
        (Code::RD_KAFKA_RESP_ERR_INVALID_RECORD, 2, Some(false)),
        (Code::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND, many, None),
        (Code::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT, many, None),
        (Code::RD_KAFKA_RESP_ERR__TRANSPORT, many, None),
    ] {
        let mock = if times < many { &long } else { &short };
        let found = mock.send_with_errors(code, times).await;
        match (&found, retryable) {
            (Err(PublishError::Refused { later, .. }), Some(expected)) if *later == expected => {}
            (Err(PublishError::Unknown { .. }), None) => {}
            _ => panic!("{code:?}: {found:?}"),
        }
        mock.until_recovered().await;
    }
}

#[tokio::test]
async fn too_few_copies_in_sync_are_waited_for() {
    let long = MockBroker::new(LONG_DEADLINE).await;
    long.send_with_errors(Code::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, 2).await.unwrap();
    let mock = MockBroker::new(DEADLINE).await;
    let found = mock.send_with_errors(Code::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, 1000).await;
    eprintln!("{found:?}");
    assert!(found.is_err_and(|error| error.is_retryable()));
    mock.until_recovered().await;
}

#[tokio::test]
async fn what_is_too_large_with_others_is_sent_alone() {
    let mock = MockBroker::new(LONG_DEADLINE).await;
    mock.send_with_errors(Code::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, 1).await.unwrap();
    let found = mock.send_with_errors(Code::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, 2).await;
    assert!(matches!(found, Err(PublishError::TooLarge { .. })), "{found:?}");
}

#[tokio::test]
async fn a_broker_that_is_gone_leaves_it_open_by_the_deadline() {
    let mock = MockBroker::new(DEADLINE).await;
    mock.cluster.broker_down(1).unwrap();
    let since = std::time::Instant::now();
    let found = mock.send().await;
    let Err(PublishError::Unknown { reason, .. }) = &found else { panic!("{found:?}") };
    // By default the client retries for five minutes.
    assert!(since.elapsed() < DEADLINE * 10, "{:?}", since.elapsed());
    assert!(reason.contains('('), "the cause should be included: {reason}");
    mock.cluster.broker_up(1).unwrap();
    mock.until_recovered().await;
}

#[tokio::test]
async fn a_queue_that_stays_full_refuses_what_was_not_sent() {
    let mock = MockBroker::new(DEADLINE).await;
    mock.cluster.broker_down(1).unwrap();
    let body = bytes::Bytes::from(vec![0; 1_000_000]);
    let publish = |_| send(&*mock.publisher, Destination::new(TOPIC), Message::new(body.clone()));
    let (mut open, mut refused) = (0, 0);
    // The queue holds 67, and as many again if those expire just before the others time out.
    for result in futures_util::future::join_all((0..200).map(publish)).await {
        match result {
            Err(PublishError::Unknown { .. }) => open += 1,
            Err(PublishError::Refused { later: true, reason, .. }) => {
                assert!(reason.contains("queue is full"), "{reason}");
                refused += 1;
            }
            result => panic!("{result:?}"),
        }
    }
    assert!(open > 50 && refused > 10, "{open} unknown, {refused} refused");
}

//! Error responses that a real broker gives only when it is failing, from librdkafka's mock cluster.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Destination, Message, PublishError, Publisher, Receipt};
use aftercommit_kafka::{Config, connect};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey as Api, RDKafkaRespErr as Code};
use tokio::time::timeout;

use crate::support::{TIMEOUT, config_at, send};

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
        let config = config_at(&cluster.bootstrap_servers());
        let broker = connect(config.with_publish_deadline(deadline).unwrap()).await.unwrap();
        let publisher = Arc::from(broker.publisher().await.unwrap());
        let new = Self { cluster, publisher };
        new.until_recovered().await;
        new
    }

    /// Returns the result of a publish to which the broker responds with this error.
    async fn send_with_errors(&self, code: Code, times: usize) -> Result<Receipt, PublishError> {
        self.cluster.request_errors(Api::Produce, &vec![code; times]);
        let result = self.send().await;
        self.cluster.clear_request_errors(Api::Produce);
        result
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
        timeout(TIMEOUT, sending).await.expect("the publisher should recover");
    }
}

#[tokio::test]
async fn connect_waits_for_a_slow_broker() {
    let cluster = MockCluster::new(1).unwrap();
    // Responses are sequential. Three are needed, and the client's own requests may precede them.
    cluster.broker_round_trip_time(1, Duration::from_secs(7)).unwrap();
    let config = Config::new(&format!("kafka://{}", cluster.bootstrap_servers())).unwrap();
    connect(config.with_request_timeout(Duration::from_secs(300)).unwrap()).await.unwrap();
}

#[tokio::test]
async fn producer_is_replaced_after_a_fatal_error() {
    let mock = MockBroker::new(LONG_DEADLINE).await;
    for _ in 0..2 {
        let result = mock.send_with_errors(Code::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER, 1).await;
        assert!(matches!(result, Err(PublishError::Unknown { .. })), "{result:?}");
        mock.send().await.unwrap();
    }
}

#[tokio::test]
async fn refusals_are_distinguished_from_unknown_outcomes() {
    let (long, short) = (MockBroker::new(LONG_DEADLINE).await, MockBroker::new(DEADLINE).await);
    let persistent = 1000;
    for (code, times, retryable) in [
        (Code::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, 1, Some(true)),
        (Code::RD_KAFKA_RESP_ERR_INVALID_RECORD, 2, Some(false)),
        (Code::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND, persistent, None),
        (Code::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT, persistent, None),
        (Code::RD_KAFKA_RESP_ERR__TRANSPORT, persistent, None),
    ] {
        let mock = if times < persistent { &long } else { &short };
        let result = mock.send_with_errors(code, times).await;
        match (&result, retryable) {
            (Err(PublishError::Refused { later, .. }), Some(expected)) if *later == expected => {}
            (Err(PublishError::Unknown { .. }), None) => {}
            _ => panic!("{code:?}: {result:?}"),
        }
        mock.until_recovered().await;
    }
}

#[tokio::test]
async fn not_enough_replicas_is_retried_until_the_deadline() {
    let long = MockBroker::new(LONG_DEADLINE).await;
    long.send_with_errors(Code::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, 2).await.unwrap();
    let mock = MockBroker::new(DEADLINE).await;
    let result = mock.send_with_errors(Code::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, 1000).await;
    eprintln!("{result:?}");
    assert!(result.is_err_and(|error| error.is_retryable()));
    mock.until_recovered().await;
}

#[tokio::test]
async fn record_of_an_oversized_batch_is_resent_individually() {
    let mock = MockBroker::new(LONG_DEADLINE).await;
    mock.send_with_errors(Code::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, 1).await.unwrap();
    let result = mock.send_with_errors(Code::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, 2).await;
    assert!(matches!(result, Err(PublishError::TooLarge { .. })), "{result:?}");
}

#[tokio::test]
async fn unavailable_broker_yields_an_unknown_outcome_at_the_deadline() {
    let mock = MockBroker::new(DEADLINE).await;
    mock.cluster.broker_down(1).unwrap();
    let since = std::time::Instant::now();
    let result = mock.send().await;
    let Err(PublishError::Unknown { reason, .. }) = &result else { panic!("{result:?}") };
    // By default the client retries for five minutes.
    assert!(since.elapsed() < DEADLINE * 10, "{:?}", since.elapsed());
    assert!(reason.contains('('), "the cause should be included: {reason}");
    mock.cluster.broker_up(1).unwrap();
    mock.until_recovered().await;
}

#[tokio::test]
async fn full_client_queue_refuses_unsent_messages() {
    let mock = MockBroker::new(DEADLINE).await;
    mock.cluster.broker_down(1).unwrap();
    let body = bytes::Bytes::from(vec![0; 1_000_000]);
    let publish = |_| send(&*mock.publisher, Destination::new(TOPIC), Message::new(body.clone()));
    let (mut unknown, mut refused) = (0, 0);
    // The queue holds 67, and as many again if those expire just before the others time out.
    for result in futures_util::future::join_all((0..200).map(publish)).await {
        match result {
            Err(PublishError::Unknown { .. }) => unknown += 1,
            Err(PublishError::Refused { later: true, reason, .. }) => {
                assert!(reason.contains("queue is full"), "{reason}");
                refused += 1;
            }
            result => panic!("{result:?}"),
        }
    }
    assert!(unknown > 50 && refused > 10, "{unknown} unknown, {refused} refused");
}

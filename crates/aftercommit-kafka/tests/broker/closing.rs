//! Closing when the response to the final commit is lost, although the broker may have applied it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::proxy::{Direction, Pattern};
use aftercommit_core::{
    Delivery, Destination, Message, Outgoing, SettleError, Settled, Source, SourceError, Subscription,
};
use aftercommit_kafka::{Config, connect};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use xtask::services::kafka::Operator;

use crate::server::{Server, Way, with_time};
use crate::support::{PATIENCE, unique};

const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// The extra time for verifying the offsets and leaving the group on a busy machine.
const MARGIN: Duration = Duration::from_secs(60);

/// How long the client itself would wait for a response or a coordinator.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(90);

type AckTask = JoinHandle<Result<Settled, SettleError>>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_was_made_and_not_answered_is_confirmed() {
    let setup = Setup::new().await;
    let (source, delivery) = setup.source_and_delivery().await;
    let lost = setup.way.proxy().swallow_answers_after(commit());
    let settled = ack(delivery);
    timeout(PATIENCE, lost.fired()).await.expect("no commit was sent");
    setup.until_committed().await;
    closed(source).await.expect("close should confirm the commit");
    assert_eq!(settled.await.unwrap().unwrap(), Settled::Confirmed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_nobody_speaks_of_is_told_with_its_position() {
    let setup = Setup::new().await;
    let (source, delivery) = setup.source_and_delivery().await;
    let lost = setup.way.proxy().cut_before(Direction::ToServer, commit());
    setup.way.proxy().refuse();
    let settled = ack(delivery);
    timeout(PATIENCE, lost.fired()).await.expect("no commit was sent");
    let Err(SourceError::Backend { what, .. }) = closed(source).await else { panic!("close should fail") };
    assert!(
        what.contains("could not be committed within 1s: partition 0 up to 1; a commit has had"),
        "{what}"
    );
    assert!(matches!(settled.await.unwrap(), Err(SettleError::Lost { .. })));
}

/// Recognises our commit request by its API key, version, correlation id and client id.
fn commit() -> Pattern {
    const NAME: &[u8] = b"\0\x0baftercommit";
    Pattern::predicate(8 + NAME.len(), |seen| {
        let is_commit = |window: &[u8]| window.starts_with(&[0, 8, 0]) && window.ends_with(NAME);
        let at = seen.windows(8 + NAME.len()).position(is_commit)?;
        Some(at..at + 8 + NAME.len())
    })
}

#[expect(clippy::disallowed_methods, reason = "these tests check the result of settling directly")]
fn ack(delivery: Delivery) -> AckTask {
    tokio::spawn(async { delivery.into_acker().ack().await })
}

async fn closed(source: Box<dyn Source>) -> Result<(), SourceError> {
    let begun = Instant::now();
    let closed = source.close().await;
    assert!(begun.elapsed() < CLOSE_WITHIN + MARGIN, "took {:?}", begun.elapsed());
    closed
}

/// A private topic and group, behind a proxy.
struct Setup {
    way: Way,
    server: Arc<Server>,
    subscription: Subscription,
}

impl Setup {
    async fn new() -> Self {
        let server = Server::shared().await.unwrap();
        let config = with_time(Config::new(&format!("kafka://{}", server.bootstrap())).unwrap());
        let config = config.with_partitions(1).unwrap();
        let subscription = Subscription::new("billing", unique("closing")).unwrap();
        connect(config).await.unwrap().declare(&subscription).await.unwrap();
        Self { way: server.way().unwrap(), server, subscription }
    }

    /// A member, and its only in-flight message.
    async fn source_and_delivery(&self) -> (Box<dyn Source>, Delivery) {
        let config = with_time(Config::new(&format!("kafka://{}", self.way.bootstrap())).unwrap());
        let config = config.with_close_within(CLOSE_WITHIN).unwrap();
        let config = config.with_request_timeout(CLIENT_TIMEOUT).unwrap();
        let broker = connect(config.with_session_timeout(CLIENT_TIMEOUT).unwrap()).await.unwrap();
        let mut source = broker.source(&self.subscription).await.unwrap();
        let publisher = broker.publisher().await.unwrap();
        let to = Destination::new(&self.subscription.source);
        let sent = Outgoing::new(to, Message::new("m").with_id("m"));
        publisher.publish(sent).await.unwrap();
        let batch = timeout(PATIENCE, source.recv(1)).await.expect("no delivery").unwrap();
        let delivery = batch.into_iter().next().unwrap();
        (source, delivery)
    }

    async fn until_committed(&self) {
        let deadline = Instant::now() + PATIENCE;
        let committed = || {
            let topic = self.subscription.source.clone();
            let ask = move |operator: &Operator| operator.committed(&format!("{topic}.billing"), &topic);
            self.server.operate(ask)
        };
        while committed().await.unwrap().get(&0) != Some(&1) {
            assert!(Instant::now() < deadline, "the offset was not committed");
            sleep(Duration::from_millis(20)).await;
        }
    }
}

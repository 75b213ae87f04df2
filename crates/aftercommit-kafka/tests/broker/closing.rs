//! Closing when the response to the final commit is lost, although the broker may have applied it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::proxy::{Direction, Pattern};
use aftercommit_core::{
    Delivery, Destination, Message, Outgoing, SettleError, Settled, Source, SourceError, Subscription,
};
use aftercommit_kafka::connect;
use test_servers::services::kafka::Operator;
use test_support::kafka::server::{NODES, ProxiedRoute, Server};
use tokio::time::{Instant, timeout};

use crate::support::{TIMEOUT, ack, config_at, take_one, unique, until};

const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// The extra time for verifying the offsets and leaving the group on a busy machine.
const MARGIN: Duration = Duration::from_secs(60);

/// How long the client itself would wait for a response or a coordinator.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_confirms_an_applied_commit_whose_response_was_lost() {
    let fixture = Fixture::new().await;
    let (source, delivery) = fixture.source_and_delivery().await;
    let lost = fixture.route.proxy().swallow_answers_after(commit_request());
    let settled = tokio::spawn(ack(delivery));
    timeout(TIMEOUT, lost.fired()).await.expect("no commit was sent");
    fixture.until_committed().await;
    close(source).await.expect("close should confirm the commit");
    assert_eq!(settled.await.unwrap().unwrap(), Settled::Confirmed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_reports_the_position_of_an_unconfirmed_commit() {
    let fixture = Fixture::new().await;
    let (source, delivery) = fixture.source_and_delivery().await;
    let lost = fixture.route.proxy().cut_before(Direction::ToServer, commit_request());
    fixture.route.proxy().refuse();
    let settled = tokio::spawn(ack(delivery));
    timeout(TIMEOUT, lost.fired()).await.expect("no commit was sent");
    let Err(SourceError::Backend { what, .. }) = close(source).await else { panic!("close should fail") };
    assert!(
        what.contains("could not be committed within 1s: partition 0 up to 1; a commit has had"),
        "{what}"
    );
    assert!(matches!(settled.await.unwrap(), Err(SettleError::Lost { .. })));
}

/// Recognises our commit request by its API key, version, correlation id and client id.
fn commit_request() -> Pattern {
    const NAME: &[u8] = b"\0\x0baftercommit";
    Pattern::predicate(8 + NAME.len(), |seen| {
        let is_commit = |window: &[u8]| window.starts_with(&[0, 8, 0]) && window.ends_with(NAME);
        let at = seen.windows(8 + NAME.len()).position(is_commit)?;
        Some(at..at + 8 + NAME.len())
    })
}

async fn close(source: Box<dyn Source>) -> Result<(), SourceError> {
    let started = Instant::now();
    let result = source.close().await;
    assert!(started.elapsed() < CLOSE_WITHIN + MARGIN, "took {:?}", started.elapsed());
    result
}

/// A private topic and group, behind a proxy.
struct Fixture {
    route: ProxiedRoute,
    server: Arc<Server>,
    subscription: Subscription,
}

impl Fixture {
    async fn new() -> Self {
        let server = NODES.shared().await.unwrap();
        let config = config_at(&server.bootstrap());
        let config = config.with_partitions(1).unwrap();
        let subscription = Subscription::new("billing", unique("closing")).unwrap().failures_at_broker();
        connect(config).await.unwrap().declare(&subscription).await.unwrap();
        Self { route: server.route().unwrap(), server, subscription }
    }

    /// A member, and its only in-flight message.
    async fn source_and_delivery(&self) -> (Box<dyn Source>, Delivery) {
        let config = config_at(&self.route.bootstrap());
        let config = config.with_close_within(CLOSE_WITHIN).unwrap();
        let config = config.with_request_timeout(CLIENT_TIMEOUT).unwrap();
        let broker = connect(config.with_session_timeout(CLIENT_TIMEOUT).unwrap()).await.unwrap();
        let mut source = broker.source(&self.subscription).await.unwrap();
        let publisher = broker.publisher().await.unwrap();
        let to = Destination::new(&self.subscription.source);
        let sent = Outgoing::new(to, Message::new("m").with_id("m"));
        publisher.publish(sent).await.unwrap();
        let delivery = take_one(&mut source).await;
        (source, delivery)
    }

    async fn until_committed(&self) {
        let committed = || {
            let topic = self.subscription.source.clone();
            let query = move |operator: &Operator| operator.committed(&format!("{topic}.billing"), &topic);
            self.server.operate(query)
        };
        until("the offset is committed", TIMEOUT, async || committed().await.unwrap().get(&0) == Some(&1))
            .await;
    }
}

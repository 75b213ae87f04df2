//! The coordinator moves or restarts, or the connection drops, while a client fetches committed offsets. librdkafka does
//! not retry, so a member would never read its new partitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_kafka::{Assignor, connect};
use test_support::broker::{ack_each, take};
use test_support::kafka::server::with_long_timeouts;

use super::fixture::{Setup, config_at, ids};
use super::protocol_proxy::{Action, Interceptor, KafkaProxy, Kind};
use crate::support::TestResult;

trials! { "offset_fetch":
    refused_offset_fetch_is_retried_range = refused_fetch(Assignor::Range),
    refused_offset_fetch_is_retried_cooperative = refused_fetch(Assignor::CooperativeSticky),
    lag_is_read_after_a_refused_offset_fetch = refused_lag_fetch(),
    offset_fetch_lost_during_a_rebalance_is_retried_range = lost_fetch(Assignor::Range),
    offset_fetch_lost_during_a_rebalance_is_retried_cooperative = lost_fetch(Assignor::CooperativeSticky),
}

async fn refused_fetch(assignor: Assignor) -> TestResult {
    let setup = Setup::new(2).await?;
    let fault = FetchFault::with(Mode::NotCoordinator);
    let proxy = KafkaProxy::start(setup.server.listener()?, fault.clone()).await?;
    setup.send(0, ids(0..5)).await?;
    setup.send(1, ids(5..10)).await?;
    let mut source = setup.source(config_at(&proxy.bootstrap()).with_assignor(assignor)).await?;
    ack_each(take(&mut source, 10).await).await;
    assert!(fault.requests.load(Ordering::SeqCst) > REFUSED, "the fetch was not retried");
    setup.until_no_lag().await;
    source.close().await?;
    Ok(())
}

async fn refused_lag_fetch() -> TestResult {
    let setup = Setup::new(1).await?;
    let fault = FetchFault::with(Mode::NotCoordinator);
    let proxy = KafkaProxy::start(setup.server.listener()?, fault.clone()).await?;
    setup.send(0, ids(0..5)).await?;
    let broker = connect(with_long_timeouts(config_at(&proxy.bootstrap()))).await?;
    assert_eq!(broker.lag(&setup.subscription()).await?, Some(5));
    assert!(fault.requests.load(Ordering::SeqCst) > REFUSED, "the fetch was not retried");
    Ok(())
}

async fn lost_fetch(assignor: Assignor) -> TestResult {
    let setup = Setup::new(2).await?;
    let fault = FetchFault::with(Mode::NoResponse);
    let proxy = KafkaProxy::start(setup.server.listener()?, fault.clone()).await?;
    setup.send(0, ids(0..5)).await?;
    setup.send(1, ids(5..10)).await?;
    let mut source = setup.source(config_at(&proxy.bootstrap()).with_assignor(assignor)).await?;
    until_true("an offset fetch", TIMEOUT, || fault.requests.load(Ordering::SeqCst) > 0).await;
    setup.operate(|operator, topic| operator.add_partitions(topic, 3)).await?;
    setup.until_assigned(3).await;
    proxy.cut.cancel();
    setup.send(2, ids(10..15)).await?;
    ack_each(take(&mut source, 15).await).await;
    setup.until_no_lag().await;
    source.close().await?;
    Ok(())
}

/// Disrupts offset fetch requests.
struct FetchFault {
    mode: Mode,
    requests: AtomicUsize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The first requests get a forged `NOT_COORDINATOR` response.
    NotCoordinator,
    /// All requests are dropped.
    NoResponse,
}

const REFUSED: usize = 2;

impl FetchFault {
    fn with(mode: Mode) -> Arc<Self> {
        Arc::new(Self { mode, requests: AtomicUsize::new(0) })
    }
}

impl Interceptor for FetchFault {
    fn request(&self, kind: Kind, request: &[u8]) -> Action {
        if kind.key != Kind::OFFSET_FETCH {
            return Action::Forward;
        }
        let before = self.requests.fetch_add(1, Ordering::SeqCst);
        match self.mode {
            Mode::NotCoordinator if before < REFUSED => Action::Respond(not_coordinator(kind, request)),
            Mode::NotCoordinator => Action::Forward,
            Mode::NoResponse => Action::Discard,
        }
    }
}

/// A `NOT_COORDINATOR` response to an offset fetch of version 6 or later.
fn not_coordinator(kind: Kind, request: &[u8]) -> Vec<u8> {
    let (version, correlation) = (kind.version, &request[4..8]);
    assert!(version >= 6, "unsupported response version {version}");
    // No tags, and not throttled.
    let mut response = [correlation, &[0], &[0; 4]].concat();
    if version >= 8 {
        // One group of an empty name.
        response.extend([2, 1]);
    }
    // No topics; not the coordinator; no tags.
    response.extend([1, 0, 16, 0]);
    if version >= 8 {
        response.push(0);
    }
    response
}

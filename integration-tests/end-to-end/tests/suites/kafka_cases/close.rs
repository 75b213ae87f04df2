//! Closing a source keeps confirmed settlements and never hangs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::{SettleError, Settled, SourceError};
use aftercommit_end_to_end::test_consumer::id;
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use futures_util::future::{join, join_all};
use test_support::broker::take;
use test_support::kafka::server::NODES;
use tokio::time::timeout;

use super::fixture::{QUIET, Setup, ack, assert_acks_are_lost, ids, proxied_config};
use super::threads;
use crate::support::TestResult;

trials! { "close":
    confirmed_messages_are_not_redelivered,
    close_returns_with_an_unresponsive_broker,
    close_returns_when_connections_are_refused,
    close_returns_with_a_frozen_killed_or_stopped_broker,
    close_succeeds_during_a_revocation,
    dropping_a_source_leaves_no_thread,
    dropping_a_source_without_a_broker_leaves_no_thread,
    close_succeeds_before_the_group_is_joined,
}

const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Extra time to query committed offsets and leave the group on a busy machine.
const MARGIN: Duration = Duration::from_secs(60);

/// A long session timeout, because an evicted member has nothing to commit.
const LONG_SESSION: Duration = Duration::from_secs(30);

/// How long the client's threads may take to exit once the broker responds.
const EXIT_WITHIN: Duration = Duration::from_secs(120);

async fn confirmed_messages_are_not_redelivered() -> TestResult {
    let setup = Setup::new(3).await?;
    for partition in 0..3 {
        setup.send(partition, (0..50).map(|number| format!("{partition}-{number}"))).await?;
    }
    let mut source = setup.source(setup.config()).await?;
    let taken = take(&mut source, 150).await;
    let (mut kept, mut acks) = (Vec::new(), Vec::new());
    for (number, delivery) in taken.into_iter().enumerate() {
        let id = id(&delivery.message);
        if number % 37 == 30 {
            kept.push((id, delivery));
        } else {
            acks.push(async move { (id, ack(delivery).await) });
        }
    }
    let mut confirmed = BTreeSet::new();
    for (id, settled) in join_all(acks).await {
        if settled? == Settled::Confirmed {
            confirmed.insert(id);
        }
    }
    assert!(confirmed.len() > 30, "only {} were confirmed", confirmed.len());
    source.close().await?;
    let mut source = setup.source(setup.config()).await?;
    let mut redelivered = BTreeSet::<String>::new();
    loop {
        let is_all = kept.iter().all(|(kept, _)| redelivered.contains(kept));
        let wait = if is_all { QUIET } else { TIMEOUT };
        let Ok(batch) = timeout(wait, source.recv(100)).await else { break };
        redelivered.extend(batch?.into_iter().map(|delivery| id(&delivery.message)));
    }
    let twice: Vec<_> = confirmed.intersection(&redelivered).collect();
    assert!(twice.is_empty(), "confirmed but redelivered: {twice:?}");
    for (kept, _) in &kept {
        assert!(redelivered.contains(kept), "{kept} was unsettled but not redelivered");
    }
    source.close().await?;
    Ok(())
}

async fn close_returns_with_an_unresponsive_broker() -> TestResult {
    let setup = Setup::new(2).await?;
    let route = setup.server.route()?;
    closes_despite(&setup, proxied_config(&route).with_session_timeout(LONG_SESSION)?, async {
        route.proxy().blackhole();
        Ok(())
    })
    .await?;
    // The client waits for its commit response as long as connections are accepted.
    route.proxy().end_blackhole();
    threads::until_gone(&setup.topic, EXIT_WITHIN).await;
    Ok(())
}

/// Does not wait for the source's threads, which may live until the broker responds.
async fn close_returns_when_connections_are_refused() -> TestResult {
    let setup = Setup::new(2).await?;
    let route = setup.server.route()?;
    closes_despite(&setup, proxied_config(&route).with_session_timeout(LONG_SESSION)?, async {
        route.disconnect();
        Ok(())
    })
    .await
}

async fn close_returns_with_a_frozen_killed_or_stopped_broker() -> TestResult {
    let server = NODES.private().await?;
    // One topic per case: threads are counted by topic, and earlier ones may still exist.
    let setup = || Setup::on(Arc::clone(&server), 2, &[]);
    // Stopping a broker is slow.
    let long_session = |setup: &Setup| setup.config().with_session_timeout(LONG_SESSION * 4);
    let first = setup().await?;
    closes_despite(&first, long_session(&first)?, server.control(|node| node.freeze())).await?;
    server.control(|node| node.thaw()).await?;
    let second = setup().await?;
    closes_despite(&second, long_session(&second)?, server.control(|node| node.kill())).await?;
    server.control(|node| node.start_again()).await?;
    let third = setup().await?;
    closes_despite(&third, long_session(&third)?, server.control(|node| node.stop())).await
}

/// Makes the broker unavailable between delivery and settlement, then closes the source.
async fn closes_despite(
    setup: &Setup,
    config: aftercommit_kafka::Config,
    outage: impl Future<Output = TestResult> + Send,
) -> TestResult {
    for partition in 0..2 {
        setup.send(partition, ids(0..5)).await?;
    }
    let config = config.with_close_within(CLOSE_WITHIN)?.with_request_timeout(Duration::from_secs(2))?;
    let mut source = setup.source(config).await?;
    let mut taken = take(&mut source, 10).await;
    let held = taken.split_off(8);
    assert_eq!(threads::of(&setup.topic), 2);
    outage.await?;
    let closing = async {
        let begun = Instant::now();
        (source.close().await, begun.elapsed())
    };
    // In this order, so that the settlements are recorded before the source closes.
    let (acks, (closed, took)) = join(join_all(taken.into_iter().map(ack)), closing).await;
    assert!(took < CLOSE_WITHIN + MARGIN, "close took {took:?}");
    let Err(SourceError::Backend { what, .. }) = closed else {
        panic!("expected a backend error from close: {closed:?}")
    };
    assert!(what.contains("could not be committed"), "unexpected error: {what:?}");
    for settled in acks {
        // An acknowledgement behind an unsettled offset can only be staged.
        let nothing = matches!(settled, Ok(Settled::Staged) | Err(SettleError::Lost { .. }));
        assert!(nothing, "unexpected ack result: {settled:?}");
    }
    assert_acks_are_lost(held).await;
    Ok(())
}

/// A rebalance waits for an unsettled message for longer than the close timeout.
async fn close_succeeds_during_a_revocation() -> TestResult {
    let setup = Setup::new(2).await?;
    setup.send(0, ["0"]).await?;
    setup.send(1, ["1"]).await?;
    let config = setup.shared().with_drain(Duration::from_secs(240))?;
    let config = config.with_close_within(Duration::from_secs(10))?;
    let mut source = setup.source(config).await?;
    let taken = take(&mut source, 2).await;
    let other = setup.source(setup.shared()).await?;
    until_true("a partition is revoked", TIMEOUT, || taken.iter().any(aftercommit_core::Delivery::is_lost))
        .await;
    let begun = Instant::now();
    let closed = source.close().await;
    let took = begun.elapsed();
    assert!(took < MARGIN, "close took {took:?}");
    assert!(closed.is_ok(), "close failed with the broker up: {closed:?}");
    drop(taken);
    other.close().await?;
    threads::until_gone(&setup.topic, EXIT_WITHIN).await;
    Ok(())
}

async fn dropping_a_source_leaves_no_thread() -> TestResult {
    let setup = Setup::new(2).await?;
    setup.send(0, ids(0..5)).await?;
    let mut source = setup.source(setup.config()).await?;
    let taken = take(&mut source, 5).await;
    drop(source);
    threads::until_gone(&setup.topic, EXIT_WITHIN).await;
    assert_acks_are_lost(taken).await;
    Ok(())
}

async fn dropping_a_source_without_a_broker_leaves_no_thread() -> TestResult {
    let setup = Setup::new(2).await?;
    let route = setup.server.route()?;
    setup.send(0, ids(0..5)).await?;
    let config = proxied_config(&route).with_close_within(CLOSE_WITHIN)?;
    let mut source = setup.source(config).await?;
    let taken = take(&mut source, 5).await;
    route.proxy().blackhole();
    let acks: Vec<_> = taken.into_iter().map(|delivery| tokio::spawn(ack(delivery))).collect();
    tokio::time::sleep(Duration::from_millis(200)).await;
    drop(source);
    for ack in acks {
        let settled = ack.await?;
        assert!(!matches!(settled, Ok(Settled::Confirmed)), "unexpected ack result: {settled:?}");
    }
    route.proxy().end_blackhole();
    threads::until_gone(&setup.topic, EXIT_WITHIN).await;
    Ok(())
}

async fn close_succeeds_before_the_group_is_joined() -> TestResult {
    let setup = Setup::new(2).await?;
    let route = setup.server.route()?;
    let config = proxied_config(&route).with_close_within(CLOSE_WITHIN)?;
    let source = setup.source(config).await?;
    route.disconnect();
    let begun = Instant::now();
    let closed = source.close().await;
    let took = begun.elapsed();
    assert!(took < CLOSE_WITHIN + MARGIN, "close took {took:?}");
    assert!(closed.is_ok(), "close failed with nothing to commit: {closed:?}");
    threads::until_gone(&setup.topic, EXIT_WITHIN).await;
    Ok(())
}

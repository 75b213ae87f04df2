//! Graceful shutdown and health reporting.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_inbox::{ConsumerError, InboxStore, Outcome};
use tokio::sync::Semaphore;

use crate::faults::{Fault, Script, Seam, Side};
use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, message, until};
use crate::inbox::probe::Step;

cases! { "shutdown" where InboxStore:
    shutdown_during_a_stream_loses_nothing,
    running_handler_is_committed_and_acknowledged,
    database_outage_does_not_delay_the_shutdown,
    pending_retry_does_not_delay_the_shutdown,
    unresponsive_broker_causes_a_shutdown_timeout,
    dropping_the_consumer_shuts_it_down,
    run_shuts_down_when_its_future_is_ready,
    health_reports_a_stuck_lane_an_outage_and_the_shutdown,
    restarted_consumer_skips_handled_messages,
}

async fn shutdown_during_a_stream_loses_nothing<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    // Half of the messages wait for the shutdown; otherwise a slow poll could let all of them finish.
    let (begun, permits) = (AtomicUsize::new(0), Arc::new(Semaphore::new(0)));
    let rest = Arc::clone(&permits);
    let probe = ctx.probe(move |_| match begun.fetch_add(1, Ordering::SeqCst) < 100 {
        true => Step::Slow(Duration::from_millis(20)),
        false => Step::Wait(Arc::clone(&rest)),
    });
    ctx.send_ids(0..200).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(5))).await?;
    ctx.until_effects(30).await?;
    consumer.running.shut_down();
    permits.add_permits(1000);
    ctx.stop(consumer).await?;
    let effects = ctx.database.effects().await?.len();
    ensure!(effects < 200, "all messages were applied before the shutdown");
    // Applied messages are acknowledged and the rest are released.
    let unapplied = 200 - effects;
    let remaining = ctx.until_remaining(unapplied, effects).await?;
    let second = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.until_empty().await?;
    second.expect_count(Outcome::Duplicate, remaining - u64::try_from(unapplied)?)?;
    ctx.stop(second).await?;
    ensure!(ctx.database.failures().await? == 0, "the shutdown consumed attempts");
    ctx.expect_each_once(ids(0..200)).await?;
    ctx.expect_no_dead_letters().await
}

async fn running_handler_is_committed_and_acknowledged<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Slow(Duration::from_millis(700)));
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send(message(&id(1))).await?;
    ctx.within("the handler to start", until(|| !probe.calls().is_empty())).await?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(1..2)).await?;
    ctx.until_empty().await
}

/// Exceeding the shutdown timeout would make `stop` fail.
async fn database_outage_does_not_delay_the_shutdown<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    consumer.outage.begin();
    ctx.send_ids(0..10).await?;
    ctx.until_not_ready(&consumer, "database").await?;
    ctx.stop(consumer).await?;
    ctx.until_total(10).await?;
    let second = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.stop_when_empty(second).await?;
    ensure!(ctx.database.failures().await? == 0, "the shutdown consumed attempts");
    ctx.expect_each_once(ids(0..10)).await
}

async fn pending_retry_does_not_delay_the_shutdown<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Fail } else { Step::Apply });
    // Far longer than the shutdown timeout, even on a fast clock.
    let long = Duration::from_secs(600);
    let policy = aftercommit_core::RetryPolicy::new([long])?.with_max_local_delay(long);
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_with(setup, policy).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_outcome(&consumer, Outcome::Retried, 1..=1).await?;
    ctx.stop(consumer).await?;
    ctx.until_total(1).await?;
    ctx.expect_each_once(ids(0..0)).await
}

/// The broker responds to neither the release nor the close.
async fn unresponsive_broker_causes_a_shutdown_timeout<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Slow(Duration::from_millis(50)));
    let script = Script::record().at(Seam::GiveBack, Side::Before, 0, Fault::Delay).at(
        Seam::Close,
        Side::Before,
        0,
        Fault::Delay,
    );
    let setup = ctx
        .consumer(&probe)
        .await?
        .set(|consumer| consumer.lanes(1).max_batch(1).shutdown_timeout(Duration::from_millis(500)));
    ctx.send_ids(0..50).await?;
    let consumer = ctx.start_scripted(setup, &script).await?;
    ctx.until_effects(1).await?;
    consumer.running.shut_down();
    match ctx.within("the consumer to stop", consumer.running.ended()).await? {
        Err(ConsumerError::ShutdownTimedOut(_)) => Ok(()),
        other => Err(format!("expected ShutdownTimedOut, got {other:?}").into()),
    }
}

async fn dropping_the_consumer_shuts_it_down<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Slow(Duration::from_millis(2)));
    ctx.send_ids(0..100).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(5))).await?;
    ctx.until_effects(10).await?;
    let health = consumer.health.clone();
    drop(consumer);
    ctx.within("the consumer to stop", until(|| !health.is_alive())).await?;
    let effects = ctx.database.effects().await?.len();
    ctx.until_remaining(100 - effects, effects).await?;
    let second = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.stop_when_empty(second).await?;
    ctx.expect_each_once(ids(0..100)).await
}

async fn run_shuts_down_when_its_future_is_ready<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let setup = ctx.consumer(&probe).await?;
    ctx.send_ids(0..10).await?;
    let broker = ctx.sandbox.connect().await?;
    let (end, wait) = tokio::sync::oneshot::channel::<()>();
    let run = setup.consumer.run(broker, ctx.subscription.clone(), async {
        let _ = wait.await;
    });
    let watch = async {
        ctx.until_empty().await?;
        let _ = end.send(());
        Ok::<_, aftercommit_core::BoxError>(())
    };
    let (ran, watched) = ctx.within("run to return", futures_util::future::join(run, watch)).await?;
    watched?;
    ran?;
    ctx.expect_each_once(ids(0..10)).await
}

async fn health_reports_a_stuck_lane_an_outage_and_the_shutdown<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let (probe, permits) = ctx.gated_probe(|_| true);
    let setup = ctx
        .consumer(&probe)
        .await?
        .set(|consumer| consumer.deadline(None).stuck_after(Duration::from_millis(300)));
    let consumer = ctx.start(setup).await?;
    let health = consumer.health.clone();
    ensure!(health.is_ready() && health.is_alive(), "{:?}", health.not_ready());
    ctx.send(message(&id(1))).await?;
    ctx.within("the stuck lane to fail liveness", until(|| !health.is_alive())).await?;
    ensure!(health.not_alive()[0].part == "lane", "{:?}", health.not_alive());
    ensure!(!health.is_ready(), "ready with a stuck lane");
    permits.add_permits(1);
    ctx.until_ready(&consumer).await?;
    permits.add_permits(100);
    consumer.outage.begin();
    ctx.send(message(&id(2))).await?;
    ctx.until_not_ready(&consumer, "database").await?;
    tokio::time::sleep(Duration::from_millis(400)).await;
    ensure!(health.is_alive(), "{:?}", health.not_alive());
    consumer.outage.end();
    ctx.until_ready(&consumer).await?;
    ctx.until_empty().await?;
    consumer.running.shut_down();
    ensure!(!health.is_ready(), "ready during shutdown");
    ctx.within("the consumer to stop", consumer.running.ended()).await??;
    ensure!(health.not_alive().first().is_some_and(|it| it.part == "consumer"), "{:?}", health.not_alive());
    Ok(())
}

async fn restarted_consumer_skips_handled_messages<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    for round in 0..4 {
        let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
        ctx.send_ids(round * 10..round * 10 + 10).await?;
        ctx.send_ids(0..round * 10).await?;
        ctx.until_empty().await?;
        consumer.expect_count(Outcome::Applied, 10)?;
        consumer.expect_count(Outcome::Duplicate, u64::try_from(round * 10)?)?;
        ctx.stop(consumer).await?;
    }
    ctx.expect_each_once(ids(0..40)).await
}

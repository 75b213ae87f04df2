//! Pauses by the application and by an operator.

use std::time::Duration;

use aftercommit_inbox::driver::control::InstanceState;

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, ids, until};
use crate::inbox::lease_probe::FullStore;
use crate::inbox::probe::Step;

cases! { "pause" where FullStore:
    paused_instance_holds_no_delivery,
    repeated_pauses_keep_key_order [Order],
    operator_pause_survives_a_restart,
    handler_that_outlasts_the_timeout_completes_once,
    resume_waits_for_the_database,
}

async fn paused_instance_holds_no_delivery<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let (probe, permits) = ctx.gated_probe(|_| true);
    ctx.send_ids(0..20).await?;
    let paused =
        ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(1))).await?;
    ctx.within("the handler to start", until(|| probe.calls().len() == 1)).await?;
    paused.running.pause();
    ensure!(!paused.health.is_paused(), "paused with a handler in flight");
    permits.add_permits(20);
    ctx.within("the pause", until(|| paused.health.is_paused())).await?;
    ensure!(paused.health.is_ready(), "{:?}", paused.health.not_ready());
    let other = ctx.start(ctx.consumer(&ctx.probe(|_| Step::Apply)).await?).await?;
    ctx.until_effects(20).await?;
    ensure!(probe.calls().len() == 1, "a paused instance handled {:?}", probe.calls());
    ctx.stop(other).await?;
    ctx.stop(paused).await?;
    ctx.expect_each_once(ids(0..20)).await
}

async fn repeated_pauses_keep_key_order<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Slow(Duration::from_millis(10)));
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    for round in 0..4 {
        ctx.send_keyed(round * 30..round * 30 + 30, 3).await?;
        consumer.running.resume();
        ctx.until_effects(round * 30 + 1).await?;
        consumer.running.pause();
        consumer.running.pause();
        ctx.within("the pause", until(|| consumer.health.is_paused())).await?;
    }
    consumer.running.resume();
    ctx.stop_when_empty(consumer).await?;
    ensure!(ctx.database.failures().await? == 0, "a pause spent an attempt");
    ctx.expect_key_order(3).await?;
    ctx.expect_each_once(ids(0..120)).await
}

async fn operator_pause_survives_a_restart<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let control = ctx.database.store().await?.consumer_control();
    let (probe, name) = (ctx.probe(|_| Step::Apply), &ctx.subscription.consumer);
    let until_listed = async |state| {
        let is_listed =
            || async { Ok(control.instances(Some(name)).await?.iter().any(|it| it.state == state)) };
        ctx.poll(&format!("an instance that is {state:?}"), is_listed).await
    };
    let first = ctx.start(ctx.consumer(&probe).await?).await?;
    control.pause(name, "maintenance").await?;
    until_listed(InstanceState::Paused).await?;
    ctx.send_ids(0..3).await?;
    ctx.stop(first).await?;
    let second = ctx.start(ctx.consumer(&probe).await?).await?;
    second.running.resume();
    until_listed(InstanceState::Paused).await?;
    ensure!(second.health.is_paused() && probe.calls().is_empty(), "{:?}", probe.calls());
    ensure!(control.resume(name).await?, "the pause was gone");
    ctx.until_effects(3).await?;
    until_listed(InstanceState::Running).await?;
    ctx.stop(second).await?;
    ctx.poll("no instance", || async { Ok(control.instances(None).await?.is_empty()) }).await?;
    ctx.expect_each_once(ids(0..3)).await
}

async fn handler_that_outlasts_the_timeout_completes_once<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let (open, effect) = super::lease::gated();
    let (setup, calls) = ctx.leased(effect).await?;
    let consumer =
        ctx.start(setup.set(|consumer| consumer.shutdown_timeout(Duration::from_millis(100)))).await?;
    ctx.send_ids(0..1).await?;
    ctx.within("the handler to start", until(|| calls.all().len() == 1)).await?;
    consumer.running.pause();
    let mut source = ctx.broker.source(&ctx.subscription).await?;
    let released = ctx.within("the delivery's release", source.recv(1)).await??;
    source.close().await?;
    drop(released);
    open.send(true)?;
    ctx.within("the pause", until(|| consumer.health.is_paused())).await?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..1)).await
}

async fn resume_waits_for_the_database<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let consumer = ctx.start(ctx.consumer(&ctx.probe(|_| Step::Apply)).await?).await?;
    consumer.running.pause();
    ctx.within("the pause", until(|| consumer.health.is_paused())).await?;
    ctx.send_ids(0..3).await?;
    consumer.outage.begin();
    consumer.running.resume();
    let is_reported =
        || consumer.health.not_ready().iter().any(|issue| issue.reason.starts_with("failed to resume"));
    ctx.within("the failure to be reported", until(is_reported)).await?;
    consumer.outage.end();
    ctx.until_effects(3).await?;
    ctx.stop(consumer).await
}

//! Relays that crash, freeze or shut down.

use std::time::Duration;

use aftercommit_outbox::{OutboxStore, metric};

use crate::faults::{Fault, FaultyOutbox, Script, Seam, Side};
use crate::inbox::case::cases;
use crate::relay::context::{LEASE, TestContext, TestRelay, TestResult, ensure, fast_relay};

cases! { "crash" where OutboxStore:
    successor_publishes_everything_after_a_crash_at_any_step,
    relay_frozen_past_its_lease_changes_nothing,
    shutdown_completes_the_events_in_flight,
}

/// The crash points: both sides of the claim, the publish and the completion.
const STEPS: [(Seam, Side); 6] = [
    (Seam::Claim, Side::After),
    (Seam::Publish, Side::Before),
    (Seam::Publish, Side::After),
    (Seam::Complete, Side::Before),
    (Seam::Complete, Side::After),
    (Seam::Claim, Side::Before),
];

async fn scripted<S: OutboxStore>(
    ctx: &TestContext<S>,
    script: &Script,
) -> Result<TestRelay, aftercommit_core::BoxError> {
    let store = FaultyOutbox::new(ctx.database.store().await?, script.clone());
    // One lane only: another lane's claim could be in flight at the crash and commit after the clock has advanced.
    ctx.start_scripted(fast_relay(store).lanes(1), script).await
}

async fn successor_publishes_everything_after_a_crash_at_any_step<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    const EACH: usize = 5;
    for (step, (seam, side)) in STEPS.into_iter().enumerate() {
        ctx.write_ids(step * EACH..(step + 1) * EACH).await?;
        let script = Script::record().at(seam, side, 0, Fault::Crash);
        let crashed_relay = scripted(&ctx, &script).await?;
        ctx.within("the relay to crash", script.crashed()).await?;
        drop(crashed_relay);
        ctx.database.pass(LEASE + Duration::from_secs(1)).await?;
        let successor = ctx.start(ctx.relay().await?).await?;
        ctx.until_published().await?;
        ctx.stop(successor).await?;
    }
    ctx.expect_received(0..STEPS.len() * EACH).await.map(drop)
}

async fn relay_frozen_past_its_lease_changes_nothing<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write_ids(0..5).await?;
    // Block further claims, or the relay would reclaim its own events after the lease expires.
    let script =
        (1..10).fold(Script::record(), |script, nth| script.at(Seam::Claim, Side::Before, nth, Fault::Delay));
    let script = script.at(Seam::Publish, Side::After, 2, Fault::Delay);
    let stale = scripted(&ctx, &script).await?;
    ctx.within("the relay to freeze", script.delayed()).await?;
    ctx.database.pass(LEASE + Duration::from_secs(1)).await?;
    // The second relay must still hold the events when the first resumes; published events cannot change anyway.
    let held = Script::record().at(Seam::Complete, Side::Before, 0, Fault::Delay);
    let successor = scripted(&ctx, &held).await?;
    ctx.within("the takeover", held.delayed()).await?;
    let before = ctx.database.rows().await?;
    script.release();
    // Some events of the claim may have been completed before the freeze.
    let has_noticed = || stale.metrics.count(metric::TAKEN_OVER, "") >= 1;
    ctx.within("the relay to notice the takeover", crate::support::until(has_noticed)).await?;
    ctx.stop(stale).await?;
    ensure!(ctx.database.rows().await? == before, "the stale relay changed the table");
    held.release();
    ctx.until_published().await?;
    ctx.stop(successor).await?;
    ctx.expect_received(0..5).await.map(drop)
}

async fn shutdown_completes_the_events_in_flight<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write_ids(0..100).await?;
    let script = Script::record().at(Seam::Publish, Side::After, 0, Fault::Delay);
    let relay = scripted(&ctx, &script).await?;
    ctx.within("an event in flight", script.delayed()).await?;
    relay.running.shut_down();
    script.release();
    ctx.stop(relay).await?;
    let rows = ctx.database.rows().await?;
    let held = rows.iter().filter(|row| row.status == "processing").count();
    ensure!(held == 0, "{held} events are still held");
    let published = rows.iter().filter(|row| row.status == "published").count();
    let received = ctx.received(published).await?.len();
    ensure!(published > 0 && received == published, "{published} are published, {received} are in the queue");
    Ok(())
}

//! Outages, unresponsive destinations and lost responses.

use std::time::Duration;

use aftercommit_outbox::{OutboxStore, metric};

use super::order::{expect_order, write};
use crate::faults::{Fault, FaultyOutbox, Script, Seam, Side};
use crate::inbox::case::cases;
use crate::inbox::id;
use crate::outbox::Row;
use crate::relay::context::{TestContext, TestResult, ensure, event, fast_relay};
use crate::support::until;

/// The publish timeout.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(3);

/// Longer than any test waits for an expected event.
const NEVER: Duration = Duration::from_secs(600);

cases! { "outage" where OutboxStore:
    broker_outage_spends_no_attempt [Outage],
    stalled_destination_blocks_no_other,
    unconfirmed_events_block_only_their_own_aggregate,
    lost_confirmation_causes_a_resend_with_the_same_id,
    transient_database_errors_lose_and_repeat_nothing,
    lease_is_renewed_while_a_confirmation_is_pending,
}

async fn broker_outage_spends_no_attempt<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let relay = ctx.start(ctx.relay().await?).await?;
    ctx.sandbox.take_down().await?;
    ctx.write_ids(0..30).await?;
    let is_up =
        |part: &str| relay.running.signals().iter().all(|signal| signal.part() != part || signal.is_up());
    ctx.within("the relay to report the broker down", until(|| !is_up("broker"))).await?;
    ensure!(is_up("database"), "a broker outage was reported as a database outage");
    ctx.sandbox.bring_up().await?;
    ctx.until_published_without_refusals().await?;
    ctx.within("the relay to report the broker up", until(|| is_up("broker"))).await?;
    ctx.stop(relay).await?;
    ctx.expect_received(0..30).await.map(drop)
}

/// Models a queue without a majority of its replicas: every publish to it times out.
async fn stalled_destination_blocks_no_other<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.broker.declare(&ctx.sandbox.at_broker("billing", "stalled")?).await?;
    let stalled: Vec<_> = (0..30).map(|number| format!("stalled-{number}")).collect();
    let to = ctx.sandbox.destination("stalled");
    let events: Result<Vec<_>, _> = stalled.iter().map(|id| event(&to, id)).collect();
    ctx.write(&events?).await?;
    ctx.write_ids(0..30).await?;
    let calls = stalled.iter().flat_map(|id| (0..100).map(move |nth| (id, nth)));
    let script = calls.fold(Script::record(), |script, (id, nth)| {
        script.at_message(id, Seam::Publish, Side::Before, nth, Fault::Delay)
    });
    let relay = ctx.start_scripted(ctx.relay().await?.publish_within(PUBLISH_TIMEOUT), &script).await?;
    let only_others_published = |row: &Row| row.id.starts_with("stalled") != (row.status == "published");
    ctx.until_all("only the other events to be published", only_others_published).await?;
    ctx.write_ids(30..40).await?;
    ctx.until_all("later events to be published", only_others_published).await?;
    script.release();
    ctx.until_published_without_refusals().await?;
    ctx.stop(relay).await?;
    ctx.expect_received(0..40).await.map(drop)
}

/// Models a topic with one leaderless partition. Only later events of a stuck event's aggregate wait for it.
async fn unconfirmed_events_block_only_their_own_aggregate<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    write(&ctx, &["K"], 1..=5).await?;
    let stuck: Vec<_> = (3..90).step_by(10).map(id).chain(["K-1".to_owned()]).collect();
    let script = stuck.iter().fold(Script::record(), |script, id| {
        script.at_message(id, Seam::Publish, Side::Before, 0, Fault::Delay)
    });
    let relay = ctx.relay().await?.publish_within(2 * NEVER).lease(3 * NEVER);
    let relay = ctx.start_scripted(relay, &script).await?;
    let waits = |row: &Row| row.id.starts_with('K') || stuck.contains(&row.id);
    for begin in [0, 30, 60] {
        ctx.write_ids(begin..begin + 30).await?;
        ctx.until_all("the unblocked events", |row| waits(row) != (row.status == "published")).await?;
    }
    script.release();
    ctx.until_published().await?;
    ctx.stop(relay).await?;
    let (of_k, others): (Vec<_>, Vec<_>) =
        ctx.received(95).await?.into_iter().partition(|id| id.starts_with('K'));
    ensure!(others.len() == 90, "90 events became {} messages", others.len());
    expect_order(&of_k, &["K"], 5)
}

async fn lost_confirmation_causes_a_resend_with_the_same_id<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.write_ids(0..10).await?;
    let script = Script::record().at(Seam::Publish, Side::After, 3, Fault::LoseAnswer);
    let relay = ctx.start_scripted(ctx.relay().await?, &script).await?;
    ctx.until_published_without_refusals().await?;
    ctx.stop(relay).await?;
    let mut received = ctx.expect_received(0..10).await?;
    for number in 0..10 {
        let first = received.iter().position(|found| *found == id(number));
        first.map(|at| received.remove(at));
    }
    ensure!(received.len() == 1, "expected one resend, got {received:?}");
    Ok(())
}

async fn transient_database_errors_lose_and_repeat_nothing<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.write_ids(0..10).await?;
    let script = Script::record()
        .at(Seam::Claim, Side::Before, 0, Fault::Fail)
        .at(Seam::Complete, Side::Before, 0, Fault::Fail)
        .at(Seam::Complete, Side::After, 1, Fault::LoseAnswer);
    let relay = ctx.start(fast_relay(FaultyOutbox::new(ctx.database.store().await?, script))).await?;
    ctx.until_published().await?;
    let taken_over = relay.metrics.count(metric::TAKEN_OVER, "");
    ctx.stop(relay).await?;
    ensure!(taken_over == 0, "{taken_over} takeovers were counted without a second relay");
    ctx.expect_received_once(0..10).await
}

async fn lease_is_renewed_while_a_confirmation_is_pending<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    // The shortest allowed lease. It is renewed after a third of its duration.
    let (deadline, lease) = (Duration::from_secs(8), Duration::from_secs(18));
    ctx.write_ids(0..1).await?;
    let script = (0..100).fold(Script::record(), |script, nth| {
        script.at_message(&id(0), Seam::Publish, Side::Before, nth, Fault::Delay)
    });
    let relay = fast_relay(FaultyOutbox::new(ctx.database.store().await?, script.clone()));
    let relay = ctx.start_scripted(relay.publish_within(deadline).lease(lease), &script).await?;
    let is_renewed =
        || script.trace().iter().any(|point| (point.seam, point.side) == (Seam::Renew, Side::After));
    ctx.within("the lease to be renewed", until(is_renewed)).await?;
    script.release();
    ctx.until_published().await?;
    ctx.stop(relay).await?;
    ctx.expect_received(0..1).await.map(drop)
}

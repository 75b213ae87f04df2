//! Outages, unresponsive destinations and lost responses.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_outbox::{OutboxStore, metric};

use super::order::{expect_order, write};
use crate::faults::{Fault, FaultyBroker, FaultyOutbox, Script, Seam, Side};
use crate::inbox::case::cases;
use crate::inbox::id;
use crate::outbox::Row;
use crate::relay::context::{TestContext, TestResult, ensure, event, fast_relay};
use crate::support::until;

/// The publish timeout.
const DEADLINE: Duration = Duration::from_secs(3);

/// Longer than any stage's patience.
const NEVER: Duration = Duration::from_secs(600);

cases! { "outage" where OutboxStore:
    h15_an_outage_costs_no_attempt [Outage],
    a_silent_destination_holds_up_no_other,
    events_without_an_answer_hold_up_no_others_of_their_destination,
    h17_a_lost_answer_is_sent_again_under_the_same_id,
    a_database_that_fails_for_a_while_loses_nothing,
    events_are_held_for_as_long_as_an_answer_is_waited_for,
}

async fn h15_an_outage_costs_no_attempt<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let relay = ctx.start(ctx.relay().await?).await?;
    ctx.stage.take_down().await?;
    ctx.write_ids(0..30).await?;
    let is_up =
        |part: &str| relay.running.signals().iter().all(|signal| signal.part() != part || signal.is_up());
    ctx.within("the relay to report the broker down", until(|| !is_up("broker"))).await?;
    ensure!(is_up("database"), "a broker outage was reported as a database outage");
    ctx.stage.bring_up().await?;
    ctx.until_all("every event to be published", |row| row.status == "published" && row.attempts == 0)
        .await?;
    ctx.within("the relay to report the broker up", until(|| is_up("broker"))).await?;
    ctx.stop(relay).await?;
    ctx.expect_received(0..30).await.map(drop)
}

/// Models a queue without a majority of its replicas: every publish to it times out.
async fn a_silent_destination_holds_up_no_other<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.broker.declare(&ctx.stage.subscription("billing", "silent")?).await?;
    let silent: Vec<_> = (0..30).map(|number| format!("silent-{number}")).collect();
    let to = ctx.stage.destination("silent");
    let events: Result<Vec<_>, _> = silent.iter().map(|id| event(&to, id)).collect();
    ctx.write(&events?).await?;
    ctx.write_ids(0..30).await?;
    let calls = silent.iter().flat_map(|id| (0..100).map(move |nth| (id, nth)));
    let script = calls.fold(Script::record(), |script, (id, nth)| {
        script.at_message(id, Seam::Publish, Side::Before, nth, Fault::Delay)
    });
    let broker = Arc::new(FaultyBroker::new(ctx.stage.connect().await?, script.clone()));
    let relay = ctx.start_on(ctx.relay().await?.publish_within(DEADLINE), broker).await?;
    let others_alone = |row: &Row| row.id.starts_with("silent") != (row.status == "published");
    ctx.until_all("only the other events to be published", others_alone).await?;
    ctx.write_ids(30..40).await?;
    ctx.until_all("later events to be published", others_alone).await?;
    script.release();
    ctx.until_all("every event to be published", |row| row.status == "published" && row.attempts == 0)
        .await?;
    ctx.stop(relay).await?;
    ctx.expect_received(0..40).await.map(drop)
}

/// Models a topic with one leaderless partition. Only later events of a stuck event's aggregate wait for it.
async fn events_without_an_answer_hold_up_no_others_of_their_destination<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    write(&ctx, &["K"], 1..=5).await?;
    let stuck: Vec<_> = (3..90).step_by(10).map(id).chain(["K-1".to_owned()]).collect();
    let script = stuck.iter().fold(Script::record(), |script, id| {
        script.at_message(id, Seam::Publish, Side::Before, 0, Fault::Delay)
    });
    let broker = Arc::new(FaultyBroker::new(ctx.stage.connect().await?, script.clone()));
    let relay = ctx.relay().await?.publish_within(2 * NEVER).lease(3 * NEVER);
    let relay = ctx.start_on(relay, broker).await?;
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

async fn h17_a_lost_answer_is_sent_again_under_the_same_id<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.write_ids(0..10).await?;
    let script = Script::record().at(Seam::Publish, Side::After, 3, Fault::LoseAnswer);
    let broker = Arc::new(FaultyBroker::new(ctx.stage.connect().await?, script));
    let relay = ctx.start_on(ctx.relay().await?, broker).await?;
    ctx.until_all("every event to be published", |row| row.status == "published" && row.attempts == 0)
        .await?;
    ctx.stop(relay).await?;
    let mut received = ctx.expect_received(0..10).await?;
    for number in 0..10 {
        let first = received.iter().position(|found| *found == id(number));
        first.map(|at| received.remove(at));
    }
    ensure!(received.len() == 1, "expected one resend, got {received:?}");
    Ok(())
}

async fn a_database_that_fails_for_a_while_loses_nothing<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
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
    let received = ctx.expect_received(0..10).await?;
    ensure!(received.len() == 10, "10 events became {} messages", received.len());
    Ok(())
}

async fn events_are_held_for_as_long_as_an_answer_is_waited_for<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    // The shortest allowed lease. It is renewed after a third of its duration.
    let (deadline, lease) = (Duration::from_secs(8), Duration::from_secs(18));
    ctx.write_ids(0..1).await?;
    let script = (0..100).fold(Script::record(), |script, nth| {
        script.at_message(&id(0), Seam::Publish, Side::Before, nth, Fault::Delay)
    });
    let broker = Arc::new(FaultyBroker::new(ctx.stage.connect().await?, script.clone()));
    let relay = fast_relay(FaultyOutbox::new(ctx.database.store().await?, script.clone()));
    let relay = ctx.start_on(relay.publish_within(deadline).lease(lease), broker).await?;
    let is_renewed =
        || script.trace().iter().any(|point| (point.seam, point.side) == (Seam::Renew, Side::After));
    ctx.within("the lease to be renewed", until(is_renewed)).await?;
    script.release();
    ctx.until_published().await?;
    ctx.stop(relay).await?;
    ctx.expect_received(0..1).await.map(drop)
}

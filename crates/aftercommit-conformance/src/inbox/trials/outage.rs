//! Broker and database outages, and lost responses.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use aftercommit_core::{Hint, Message};
use aftercommit_inbox::{InboxStore, Outcome, metric};

use crate::broker::Part;
use crate::faults::{Fault, Script, Seam, Side};
use crate::inbox::case::cases;
use crate::inbox::context::{TestConsumer, TestContext, TestResult, ensure, id, ids, message, until};
use crate::inbox::probe::{Single, Step};

cases! { "outage" where InboxStore:
    connection_cuts_during_transactions_lose_and_repeat_nothing [Cut],
    stale_ack_is_dropped_and_the_redelivery_is_a_duplicate [Cut],
    redeliveries_of_a_slow_message_block_no_lane [Cut] & parallel,
    failure_of_a_lost_delivery_is_ignored [Cut],
    consumer_recovers_from_a_broker_outage [Outage],
    database_outage_pauses_consumption_without_redeliveries,
    database_outages_during_a_stream_lose_and_repeat_nothing,
    lost_commit_response_does_not_rerun_the_handler,
    failed_commit_reruns_the_handler,
    failed_begin_claim_or_proof_spends_no_attempt,
    lost_ack_causes_a_duplicate_that_is_skipped [Cut],
    missing_dead_letter_destination_keeps_the_original [RemovedDeadLetter],
    stalled_dead_letter_publish_is_reported_and_retried [Stall],
}

/// Each cut happens while a handler has written its effect and waits inside its transaction. Whether that delivery is lost depends
/// on the broker: Kafka's assignments and RocketMQ's receipt handles outlive a connection.
async fn connection_cuts_during_transactions_lose_and_repeat_nothing<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let gates = HashMap::from([25, 65, 105, 145].map(|number| (id(number), Arc::new(Semaphore::new(0)))));
    let handler_gates = gates.clone();
    let probe = ctx.probe(move |call| match handler_gates.get(&call.id) {
        Some(gate) => Step::Wait(Arc::clone(gate)),
        None => Step::Slow(Duration::from_millis(1)),
    });
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(5))).await?;
    for id in ids(0..150) {
        ctx.send_with_retry(message(&id)).await?;
        let Some(gate) = gates.get(&id) else { continue };
        ctx.within("the handler to write its effect", until(|| probe.has_written(&id))).await?;
        ctx.sandbox.cut().await?;
        let is_committed = ctx.database.effects().await?.iter().any(|effect| effect.id == id.as_bytes());
        ensure!(!is_committed, "{id} was committed before the cut, so the cut interrupted nothing");
        // More than one, because a conflict can repeat the call.
        gate.add_permits(100);
    }
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 150)?;
    consumer.expect_count(Outcome::Retried, 0)?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..150)).await?;
    ctx.expect_no_dead_letters().await
}

async fn stale_ack_is_dropped_and_the_redelivery_is_a_duplicate<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let (probe, permits) = ctx.gated_probe(|_| true);
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(1));
    let consumer = ctx.start(setup).await?;
    ctx.send(message(&id(1))).await?;
    ctx.within("the handler to start", until(|| !probe.calls().is_empty())).await?;
    ctx.sandbox.lose().await?;
    until_redelivered(&ctx, &consumer, 1).await?;
    ctx.until_ready(&consumer).await?;
    permits.add_permits(1);
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 1)?;
    consumer.expect_count(Outcome::Duplicate, 1)?;
    let lost = consumer.metrics.count(metric::SETTLED, "result=lost;");
    ensure!(lost == 1, "{lost} settlements were lost, not 1");
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(1..2)).await
}

/// Waits for `count` redeliveries, if the broker flags them. Until then the consumer may not have noticed the loss.
async fn until_redelivered<S: InboxStore>(
    ctx: &TestContext<S>,
    consumer: &TestConsumer,
    count: u64,
) -> TestResult {
    if ctx.sandbox.hint() != Hint::Always {
        return Ok(());
    }
    let is_redelivered = || consumer.metrics.count(metric::REDELIVERED, "") >= count;
    ctx.within(&format!("{count} redeliveries"), until(is_redelivered)).await
}

/// There is only one other lane, which a redelivery would block if it waited for the slow message's claim.
async fn redeliveries_of_a_slow_message_block_no_lane<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let (probe, permits) = ctx.gated_probe(|call| call.id == "slow");
    // The slow handler spans three lost sessions, which on Kafka take about as long as the default handler timeout.
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(2).max_batch(5).deadline(None));
    let consumer = ctx.start(setup).await?;
    ctx.send(message("slow")).await?;
    ctx.within("the handler to start", until(|| !probe.calls().is_empty())).await?;
    for round in 1..4 {
        for number in (round - 1) * 10..round * 10 {
            ctx.send_with_retry(message(&id(number))).await?;
        }
        ctx.until_effects(round * 10).await?;
        ctx.sandbox.lose().await?;
    }
    ctx.until_ready(&consumer).await?;
    permits.add_permits(1);
    ctx.stop_when_empty(consumer).await?;
    let calls = probe.calls().iter().filter(|call| call.id == "slow").count();
    ensure!(calls == 1, "the slow message was handled {calls} times");
    ctx.expect_each_once(ids(0..30).into_iter().chain(["slow".to_owned()])).await
}

/// A batch fails after its deliveries were lost. The failure is ignored, because the broker redelivers them.
async fn failure_of_a_lost_delivery_is_ignored<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let permits = Arc::new(Semaphore::new(0));
    let gate = Arc::clone(&permits);
    let probe = ctx.probe(move |call| match (call.id == id(0), call.nth) {
        (true, 1) => Step::WaitInvariant(Arc::clone(&gate)),
        _ => Step::Apply,
    });
    let consumer = ctx.start(ctx.consumer(&probe).await?.in_one_batch(2)).await?;
    ctx.send_ids(0..2).await?;
    ctx.within("the handler to start", until(|| !probe.calls().is_empty())).await?;
    ctx.sandbox.lose().await?;
    until_redelivered(&ctx, &consumer, 2).await?;
    ctx.until_ready(&consumer).await?;
    permits.add_permits(1);
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 2)?;
    consumer.expect_count(Outcome::Retried, 0)?;
    let lost = consumer.metrics.count(metric::LOST, "");
    ensure!(lost == 2, "{lost} deliveries were counted as lost, not 2");
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..2)).await?;
    ctx.expect_no_dead_letters().await
}

async fn consumer_recovers_from_a_broker_outage<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send_ids(0..20).await?;
    ctx.sandbox.take_down().await?;
    ctx.until_not_ready(&consumer, "source").await?;
    ensure!(consumer.health.is_alive(), "an outage must not fail liveness");
    ctx.sandbox.bring_up().await?;
    ctx.until_ready(&consumer).await?;
    for number in 20..40 {
        ctx.send_with_retry(message(&id(number))).await?;
    }
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Retried, 0)?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..40)).await
}

async fn database_outage_pauses_consumption_without_redeliveries<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(5));
    let subscription = ctx.subscription.clone().with_prefetch(10)?;
    let consumer = ctx.start_as(setup, subscription).await?;
    consumer.outage.begin();
    let max = 10 + ctx.sandbox.ahead(10);
    let sent = 3 * max + 10;
    ctx.send_ids(0..usize::try_from(sent)?).await?;
    ctx.until_not_ready(&consumer, "database").await?;
    tokio::time::sleep(ctx.sandbox.quiet() * 2).await;
    let reasons = consumer.health.not_ready();
    ensure!(
        reasons.iter().any(|it| it.reason.contains("injected: the database is unavailable")),
        "{reasons:?}"
    );
    ensure!(consumer.health.is_alive(), "an outage must not fail liveness");
    let depth = ctx.depth().await?;
    ensure!(depth.total() == sent && depth.unsettled <= max, "during the outage: {depth:?}");
    ensure!(probe.calls().is_empty(), "the handler was called");
    consumer.outage.end();
    ctx.until_empty().await?;
    ctx.until_ready(&consumer).await?;
    consumer.expect_count(Outcome::Applied, sent)?;
    consumer.expect_count(Outcome::Retried, 0)?;
    let redelivered = consumer.metrics.count(metric::REDELIVERED, "");
    let duplicates = consumer.metrics.outcome(Outcome::Duplicate);
    ensure!(
        redelivered == 0,
        "{redelivered} messages were redelivered, {duplicates} of them after their commit"
    );
    ensure!(consumer.metrics.count(metric::PAUSES, "") > 0, "no pause was counted");
    ctx.stop(consumer).await?;
    ensure!(ctx.database.failures().await? == 0, "attempts were consumed");
    ctx.expect_each_once(ids(0..usize::try_from(sent)?)).await
}

async fn database_outages_during_a_stream_lose_and_repeat_nothing<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|call| match call.id == "bad" {
        true => Step::Fail,
        false => Step::Slow(Duration::from_millis(1)),
    });
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(5))).await?;
    ctx.send(message("bad")).await?;
    for number in 0..120 {
        ctx.send(message(&id(number))).await?;
        match number % 30 {
            10 => consumer.outage.begin(),
            20 => {
                ctx.until_not_ready(&consumer, "database").await?;
                consumer.outage.end();
            }
            _ => {}
        }
    }
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::DeadLettered, 1)?;
    ctx.stop(consumer).await?;
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    ensure!(dead_letter.id.as_deref() == Some(b"bad"), "dead-lettered {:?}", dead_letter.id);
    ctx.expect_each_once(ids(0..120)).await
}

async fn lost_commit_response_does_not_rerun_the_handler<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let script = Script::record().at(Seam::Commit, Side::After, 0, Fault::LoseAnswer);
    let calls = with_fault(ctx, script).await?;
    ensure!(calls == 1, "the handler ran {calls} times although its transaction was committed");
    Ok(())
}

async fn failed_commit_reruns_the_handler<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let script = Script::record().at(Seam::Commit, Side::Before, 0, Fault::Fail);
    let calls = with_fault(ctx, script).await?;
    ensure!(calls == 2, "the handler ran {calls} times");
    Ok(())
}

async fn failed_begin_claim_or_proof_spends_no_attempt<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let script = Script::record()
        .at(Seam::Begin, Side::Before, 0, Fault::Fail)
        .at(Seam::Begin, Side::After, 1, Fault::LoseAnswer)
        .at(Seam::Claim, Side::After, 0, Fault::LoseAnswer)
        .at(Seam::LastStatement, Side::Before, 0, Fault::Fail)
        .at(Seam::LastStatement, Side::After, 1, Fault::LoseAnswer);
    with_fault(ctx, script).await.map(drop)
}

/// Checks that one message is applied despite the faults and consumes no attempt. Returns the handler's call count.
async fn with_fault<S: InboxStore>(
    ctx: TestContext<S>,
    script: Script,
) -> Result<usize, aftercommit_core::BoxError> {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer_of(Single(Arc::clone(&probe)), &script).await?).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 1)?;
    consumer.expect_count(Outcome::Retried, 0)?;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    ensure!(ctx.database.failures().await? == 0, "an attempt was consumed");
    ctx.expect_each_once(ids(1..2)).await?;
    Ok(probe.calls_of(&id(1)))
}

async fn lost_ack_causes_a_duplicate_that_is_skipped<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let script = Script::record().at(Seam::Ack, Side::Before, 0, Fault::Fail);
    let consumer = ctx.start_scripted(ctx.consumer(&probe).await?, &script).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_effects(1).await?;
    ctx.send(message(&id(2))).await?;
    ctx.until_effects(2).await?;
    ctx.until_remaining(1, 1).await?;
    ctx.sandbox.lose().await?;
    ctx.until_empty().await?;
    consumer.expect_count_with_redeliveries(&*ctx.sandbox, Outcome::Duplicate, 1, 1)?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(1..3)).await
}

/// Other messages proceed, health reports the problem, and the message is dead-lettered after the repair. With failures in the
/// database, the destination never existed and needs no repair.
async fn missing_dead_letter_destination_keeps_the_original<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    let needs_destination = !ctx.stores_failures();
    if needs_destination {
        ctx.sandbox.remove(Part::DeadLetter, &ctx.subscription).await?;
        ctx.until_not_ready(&consumer, "topology").await?;
    }
    ctx.send(Message::new("poison").with_id("bad")).await?;
    ctx.send_ids(0..20).await?;
    ctx.until_effects(20).await?;
    if needs_destination {
        ctx.until_not_ready(&consumer, "dead letters").await?;
        ctx.until_remaining(1, 20).await?;
        ctx.broker.declare(&ctx.subscription).await?;
    }
    ctx.until_empty().await?;
    ctx.until_ready(&consumer).await?;
    ctx.expect_each_once(ids(0..20)).await?;
    let failed = consumer.metrics.count(metric::COPY_FAILURES, "");
    ensure!((failed > 0) == needs_destination, "{failed} dead-letter failures were counted");
    ctx.stop(consumer).await?;
    ctx.dead_letters(1).await.map(drop)
}

async fn stalled_dead_letter_publish_is_reported_and_retried<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let permits = Arc::new(Semaphore::new(0));
    let gate = Arc::clone(&permits);
    let probe = ctx.probe(move |call| match call.id == "bad" {
        true => Step::WaitInvariant(Arc::clone(&gate)),
        false => Step::Apply,
    });
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send(message("bad")).await?;
    ctx.within("the handler to start", until(|| !probe.calls().is_empty())).await?;
    ctx.sandbox.stall().await?;
    permits.add_permits(100);
    if ctx.stores_failures() {
        ctx.until_outcome(&consumer, Outcome::DeadLettered, 1..).await?;
    } else {
        ctx.until_not_ready(&consumer, "dead letters").await?;
    }
    ensure!(consumer.health.is_alive(), "{:?}", consumer.health.not_alive());
    ctx.sandbox.go_on().await?;
    ctx.until_empty().await?;
    ctx.until_ready(&consumer).await?;
    for number in 0..20 {
        ctx.send_with_retry(message(&id(number))).await?;
    }
    ctx.stop_when_empty(consumer).await?;
    ctx.expect_each_once(ids(0..20)).await
}

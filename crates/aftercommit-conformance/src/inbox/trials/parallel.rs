//! Concurrent lanes, instances and consumers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_inbox::{InboxStore, Outcome, metric};

use crate::faults::{Fault, Script, Seam, Side};
use crate::inbox::case::cases;
use crate::inbox::context::{TOPIC, TestConsumer, TestContext, TestResult, ensure, id, ids, message, until};
use crate::inbox::probe::Step;
use crate::poll::Pacer;

cases! { "parallel" where InboxStore:
    instances_of_one_consumer_share_an_inbox [SharedSource],
    two_consumers_each_apply_an_event_once [Copies],
    concurrent_claim_is_a_duplicate_if_the_first_commits [SharedSource],
    concurrent_claim_succeeds_if_the_first_rolls_back [SharedSource],
    claims_in_opposite_orders_do_not_deadlock [SharedSource],
    messages_of_a_key_keep_their_order [Order],
    lanes_and_prefetch_bound_the_work_in_flight & parallel,
    slow_message_blocks_no_other & parallel,
    out_of_order_acks_leave_the_unsettled_message_for_redelivery [Cut],
}

async fn instances_of_one_consumer_share_an_inbox<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let one = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(5))).await?;
    let other = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(5))).await?;
    for number in 0..100 {
        ctx.send(message(&id(number))).await?;
        ctx.send(message(&id(number))).await?;
    }
    ctx.until_empty().await?;
    let sum = |outcome| one.metrics.outcome(outcome) + other.metrics.outcome(outcome);
    let (applied, duplicates) = (sum(Outcome::Applied), sum(Outcome::Duplicate));
    ensure!((applied, duplicates) == (100, 100), "{applied} applied, {duplicates} duplicates");
    ctx.stop(one).await?;
    ctx.stop(other).await?;
    ctx.expect_each_once(ids(0..100)).await
}

async fn two_consumers_each_apply_an_event_once<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let names = ["billing", "mailer"];
    let mut consumers = Vec::new();
    for name in names {
        let subscription = ctx.subscription_of(name, TOPIC)?.confirm_new_consumer();
        ctx.broker.declare(&subscription).await?;
        let setup = ctx.consumer(&ctx.probe_of(name, |_| Step::Apply)).await?;
        consumers.push(ctx.start_as(setup, subscription).await?);
    }
    ctx.send(message(&id(1))).await?;
    ctx.until_effects(2).await?;
    ctx.send(message(&id(1))).await?;
    for consumer in &consumers {
        // One lane may count the duplicate before the other has counted its commit.
        let known =
            || [Outcome::Applied, Outcome::Duplicate].iter().all(|it| consumer.metrics.outcome(*it) > 0);
        ctx.within("one applied message and one duplicate", until(known)).await?;
    }
    for consumer in consumers {
        consumer.expect_count(Outcome::Applied, 1)?;
        ctx.stop(consumer).await?;
    }
    for name in names {
        ctx.expect_each_once_of(name, ids(1..2)).await?;
    }
    Ok(())
}

/// Two instances that each take one message at a time.
async fn pair<S: InboxStore>(
    ctx: &TestContext<S>,
    probe: &Arc<crate::inbox::probe::Probe<S>>,
) -> Result<[TestConsumer; 2], aftercommit_core::BoxError> {
    let subscription = ctx.subscription.clone().with_prefetch(1)?;
    let mut consumers = Vec::new();
    for _ in 0..2 {
        let setup = ctx.consumer(probe).await?.set(|consumer| consumer.lanes(1).max_batch(1));
        consumers.push(ctx.start_as(setup, subscription.clone()).await?);
    }
    consumers.try_into().map_err(|_| "expected two consumers".into())
}

async fn concurrent_claim_is_a_duplicate_if_the_first_commits<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Slow(Duration::from_millis(300)));
    let [one, other] = pair(&ctx, &probe).await?;
    ctx.send(message(&id(1))).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_empty().await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_empty().await?;
    let sum = |outcome| one.metrics.outcome(outcome) + other.metrics.outcome(outcome);
    let (applied, duplicates, retried) =
        (sum(Outcome::Applied), sum(Outcome::Duplicate), sum(Outcome::Retried));
    ensure!((applied, duplicates, retried) == (1, 2, 0), "{applied}, {duplicates}, {retried}");
    ctx.stop(one).await?;
    ctx.stop(other).await?;
    ensure!(ctx.database.failures().await? == 0, "a duplicate consumed an attempt");
    ctx.expect_each_once(ids(1..2)).await
}

async fn concurrent_claim_succeeds_if_the_first_rolls_back<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let time = Duration::from_millis(300);
    let probe = ctx.probe(move |call| if call.nth == 1 { Step::SlowFail(time) } else { Step::Apply });
    let [one, other] = pair(&ctx, &probe).await?;
    ctx.send(message(&id(1))).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_empty().await?;
    let sum = |outcome| one.metrics.outcome(outcome) + other.metrics.outcome(outcome);
    let (applied, duplicates, retried) =
        (sum(Outcome::Applied), sum(Outcome::Duplicate), sum(Outcome::Retried));
    ensure!((applied, duplicates, retried) == (1, 1, 1), "{applied}, {duplicates}, {retried}");
    ctx.stop(one).await?;
    ctx.stop(other).await?;
    ctx.expect_each_once(ids(1..2)).await?;
    ctx.expect_no_dead_letters().await
}

async fn claims_in_opposite_orders_do_not_deadlock<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    const ROUNDS: usize = 8;
    let probe = ctx.probe(|_| Step::Apply);
    let one = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(20))).await?;
    let other = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(20))).await?;
    for round in 0..ROUNDS {
        let range = round * 20..round * 20 + 20;
        let ascending = range.clone().chain(range.clone());
        let descending = range.clone().rev().chain(range.rev());
        for number in ascending.chain(descending) {
            ctx.send(message(&id(number))).await?;
        }
    }
    ctx.until_empty().await?;
    let conflicts: u64 =
        [&one, &other].iter().map(|consumer| consumer.metrics.count(metric::FAULTS, "fault=conflict;")).sum();
    ensure!(conflicts == 0, "{conflicts} conflicts");
    let sum = |outcome| one.metrics.outcome(outcome) + other.metrics.outcome(outcome);
    let applied = sum(Outcome::Applied);
    ensure!(applied == 20 * u64::try_from(ROUNDS)?, "{applied} applied");
    ctx.stop(one).await?;
    ctx.stop(other).await?;
    ctx.expect_each_once(ids(0..20 * ROUNDS)).await
}

async fn messages_of_a_key_keep_their_order<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    const KEYS: usize = 7;
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(3))).await?;
    for number in 0..210 {
        let keyed = message(&id(number)).with_key(format!("key-{}", number % KEYS));
        // Every tenth message has no key.
        let sent =
            if number % 10 == 9 && !ctx.sandbox.requires_keys() { message(&id(number)) } else { keyed };
        ctx.send(sent).await?;
    }
    ctx.stop_when_empty(consumer).await?;
    let mut last: HashMap<String, String> = HashMap::new();
    for call in probe.calls() {
        let Some(key) = call.key else { continue };
        let before = last.insert(key.clone(), call.id.clone());
        ensure!(before.as_ref() < Some(&call.id), "{} after {before:?} of {key}", call.id);
    }
    let keys = if ctx.sandbox.expected(&message("k").with_key("k")).key.is_some() { KEYS } else { 0 };
    ensure!(last.len() == keys, "{} keys arrived", last.len());
    ctx.expect_each_once(ids(0..210)).await
}

async fn lanes_and_prefetch_bound_the_work_in_flight<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Slow(Duration::from_millis(5)));
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(3).max_batch(4));
    let max = 24 + ctx.sandbox.ahead(24);
    // At least twice the allowed maximum, to expose an unbounded source.
    let count = usize::try_from(2 * max)?.max(150);
    ctx.send_ids(0..count).await?;
    let consumer = ctx.start_as(setup, ctx.subscription.clone().with_prefetch(24)?);
    let consumer = consumer.await?;
    let mut max_unsettled = 0;
    let mut pacer = Pacer::start();
    while ctx.depth().await?.total() > 0 {
        max_unsettled = max_unsettled.max(ctx.depth().await?.unsettled);
        pacer.pause().await;
    }
    ctx.stop(consumer).await?;
    ensure!(probe.max_concurrent() <= 3, "{} handlers at once on 3 lanes", probe.max_concurrent());
    ensure!(probe.max_concurrent() > 1, "the lanes never ran concurrently");
    ensure!(max_unsettled <= max, "{max_unsettled} unsettled deliveries with a prefetch of 24");
    ctx.expect_each_once(ids(0..count)).await
}

async fn slow_message_blocks_no_other<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let (probe, permits) = ctx.gated_probe(|call| call.id == id(5));
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(2).max_batch(1));
    let consumer = ctx.start(setup).await?;
    ctx.send_ids(0..30).await?;
    ctx.until_effects(29).await?;
    ctx.until_remaining(1, 29).await?;
    // An effect is visible before its lane counts it, and an offset may not reflect the last messages.
    ctx.until_outcome(&consumer, Outcome::Applied, 29..).await?;
    consumer.expect_count(Outcome::Applied, 29)?;
    permits.add_permits(1);
    ctx.stop_when_empty(consumer).await?;
    ctx.expect_each_once(ids(0..30)).await
}

/// One ack is blocked while those before and after it succeed.
async fn out_of_order_acks_leave_the_unsettled_message_for_redelivery<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let script = Script::record().at(Seam::Ack, Side::Before, 5, Fault::Delay);
    let consumer = ctx.start_scripted(ctx.consumer(&probe).await?, &script).await?;
    ctx.send_ids(0..20).await?;
    ctx.within("the blocked ack", script.delayed()).await?;
    ctx.until_effects(20).await?;
    ctx.until_remaining(1, 19).await?;
    ctx.sandbox.lose().await?;
    script.release();
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 20)?;
    consumer.expect_count_with_redeliveries(&*ctx.sandbox, Outcome::Duplicate, 1, 19)?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..20)).await
}

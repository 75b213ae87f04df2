//! Each id has one effect, regardless of how often and where it is delivered.

use std::time::Duration;

use aftercommit_core::{Message, RetryPolicy};
use aftercommit_inbox::{InboxStore, Outcome};

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, message};
use crate::inbox::probe::Step;

cases! { "once" where InboxStore:
    message_is_applied_once_and_acknowledged,
    message_delivered_three_times_is_applied_once,
    duplicate_within_a_batch_is_skipped,
    duplicate_in_the_next_batch_is_skipped,
    concurrent_duplicate_is_skipped_without_blocking_a_lane & parallel,
    duplicate_across_two_instances_is_skipped [SharedSource],
    rejection_is_committed_and_acknowledged,
    applied_id_is_never_dead_lettered,
    failed_message_is_retried_after_its_delay_and_applied_once,
}

async fn message_is_applied_once_and_acknowledged<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send_ids(0..25).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 25)?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..25)).await?;
    let handled = ctx.database.handled().await?;
    ensure!(handled.len() == 25, "{} rows in the inbox for 25 messages", handled.len());
    ctx.expect_no_dead_letters().await
}

async fn message_delivered_three_times_is_applied_once<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    for _ in 0..3 {
        ctx.send(message(&id(1))).await?;
        ctx.until_empty().await?;
    }
    consumer.expect_count(Outcome::Applied, 1)?;
    consumer.expect_count(Outcome::Duplicate, 2)?;
    ctx.stop(consumer).await?;
    ensure!(probe.calls_of(&id(1)) == 1, "the handler was called {} times", probe.calls_of(&id(1)));
    ctx.expect_each_once(ids(1..2)).await
}

/// The first copy is applied.
async fn duplicate_within_a_batch_is_skipped<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    for number in 0..20 {
        ctx.send(message(&id(number))).await?;
        if number == 3 || number == 17 {
            // A shared key keeps the copies in order on a partitioned source.
            let twin = Message::new(format!("twin at {number}")).with_id("twin").with_key("twin");
            ctx.send(twin).await?;
        }
    }
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1))).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 21)?;
    consumer.expect_count(Outcome::Duplicate, 1)?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..20).into_iter().chain(["twin".to_owned()])).await?;
    let effects = ctx.database.effects().await?;
    ensure!(effects.iter().any(|effect| effect.note == "twin at 3"), "the second copy was applied");
    Ok(())
}

fn twin(body: &'static str) -> Message {
    Message::new(body).with_id("twin")
}

async fn duplicate_in_the_next_batch_is_skipped<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    // A shared key keeps the messages in order on a partitioned source.
    let first = (0..9).map(|number| message(&id(number))).chain([twin("last of the first")]);
    let second = [twin("first of the second")].into_iter().chain((9..18).map(|number| message(&id(number))));
    for sent in first.chain(second) {
        ctx.send(sent.with_key("one")).await?;
    }
    let consumer = ctx.start(ctx.batch_consumer(&probe).await?.in_one_batch(10)).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 19)?;
    consumer.expect_count(Outcome::Duplicate, 1)?;
    ctx.stop(consumer).await?;
    let batches = probe.batches();
    ensure!(batches == [10, 9], "unexpected batch sizes {batches:?}");
    ctx.expect_each_once(ids(0..18).into_iter().chain(["twin".to_owned()])).await?;
    let effects = ctx.database.effects().await?;
    ensure!(effects.iter().any(|effect| effect.note == "last of the first"), "the second copy was applied");
    Ok(())
}

/// The second copy must not block its lane by waiting in the database for the first.
async fn concurrent_duplicate_is_skipped_without_blocking_a_lane<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let (probe, permits) = ctx.gated_probe(|call| call.id == "twin");
    ctx.send(twin("first")).await?;
    ctx.send(twin("second")).await?;
    ctx.send_ids(0..10).await?;
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(2).max_batch(1));
    let consumer = ctx.start(setup).await?;
    ctx.until_effects(10).await?;
    permits.add_permits(2);
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 11)?;
    consumer.expect_count(Outcome::Duplicate, 1)?;
    ctx.stop(consumer).await?;
    ensure!(probe.calls_of("twin") == 1, "the copies were handled {} times", probe.calls_of("twin"));
    ctx.expect_each_once(ids(0..10).into_iter().chain(["twin".to_owned()])).await
}

/// Models the same id on two partitions of a topic.
async fn duplicate_across_two_instances_is_skipped<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Slow(Duration::from_millis(5)));
    for number in 0..20 {
        ctx.send(message(&id(number))).await?;
        if number == 3 || number == 17 {
            ctx.send(twin("twin")).await?;
        }
    }
    let narrow = ctx.subscription.clone().with_prefetch(11)?;
    let mut consumers = Vec::new();
    for _ in 0..2 {
        let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(11));
        consumers.push(ctx.start_as(setup, narrow.clone()).await?);
    }
    ctx.until_empty().await?;
    for (outcome, count) in [(Outcome::Applied, 21), (Outcome::Duplicate, 1), (Outcome::Retried, 0)] {
        let found: u64 = consumers.iter().map(|consumer| consumer.metrics.outcome(outcome)).sum();
        ensure!(found == count, "expected {count} {outcome} messages, got {found}");
    }
    for consumer in consumers {
        ctx.stop(consumer).await?;
    }
    ensure!(ctx.database.failures().await? == 0, "a duplicate consumed an attempt");
    ctx.expect_each_once(ids(0..20).into_iter().chain(["twin".to_owned()])).await
}

async fn rejection_is_committed_and_acknowledged<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Reject);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send_ids(0..3).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Rejected, 3)?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..3)).await?;
    ctx.expect_no_dead_letters().await
}

/// A dead letter with an applied id could be replayed after the inbox record is pruned.
async fn applied_id_is_never_dead_lettered<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Apply } else { Step::Invariant });
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    for body in ["healthy", "poison", "healthy"] {
        ctx.send(Message::new(body).with_id(id(1))).await?;
        ctx.until_empty().await?;
    }
    consumer.expect_count(Outcome::Applied, 1)?;
    consumer.expect_count(Outcome::Duplicate, 2)?;
    ctx.stop(consumer).await?;
    ctx.expect_no_dead_letters().await?;
    ctx.expect_each_once(ids(1..2)).await
}

/// Delays scale with the sandbox's, because on a fast clock a slow commit could be mistaken for a delay.
async fn failed_message_is_retried_after_its_delay_and_applied_once<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let delays = [ctx.delay() / 10, ctx.delay() / 5];
    let policy = RetryPolicy::new(delays)?.with_max_local_delay(delays[1]);
    let probe = ctx.probe(|call| if call.nth < 3 { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_with(setup, policy).await?;
    ctx.send(message(&id(1))).await?;
    // A broker's depth can miss a message at the moment of its first delivery.
    ctx.until_effects(1).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 1)?;
    consumer.expect_count(Outcome::Retried, 2)?;
    ctx.stop(consumer).await?;
    let calls = probe.calls();
    ensure!(calls.len() == 3, "{} calls", calls.len());
    for (pair, delay) in calls.windows(2).zip(delays) {
        let waited = pair[1].at.saturating_sub(pair[0].at);
        ensure!(waited >= delay.mul_f64(0.9), "retried after {waited:?}, expected {delay:?}");
    }
    ctx.expect_each_once(ids(1..2)).await?;
    ctx.expect_no_dead_letters().await
}

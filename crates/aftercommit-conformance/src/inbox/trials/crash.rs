//! Crash-loop detection. No process dies here: the tests write the state that a crash would leave.

use std::time::Duration;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{Hint, MessageId, RetryPolicy};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::{InboxStore, Outcome};

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, short_retries, text, until};
use crate::inbox::probe::Step;
use crate::poll::Pacer;

cases! { "crash" where InboxStore:
    crash_limit_dead_letters_only_the_crashing_message,
    ordinary_failures_do_not_count_towards_the_crash_limit,
    first_deliveries_record_no_start,
    single_crash_isolates_no_message,
    handler_running_at_shutdown_does_not_count_as_a_crash & parallel,
}

/// Receives `count` messages and closes without settling them.
async fn deliver_once<S: InboxStore>(ctx: &TestContext<S>, count: usize) -> TestResult {
    let mut source = ctx.broker.source(&ctx.subscription).await?;
    let mut deliveries = Vec::new();
    while deliveries.len() < count {
        deliveries.extend(ctx.within("the published messages", source.recv(count)).await??);
    }
    drop(deliveries);
    ctx.within("the source to close", source.close()).await??;
    Ok(())
}

/// The message must not even be decoded, because decoding may be what crashes.
async fn crash_limit_dead_letters_only_the_crashing_message<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    if ctx.sandbox.hint() == Hint::Never {
        return ctx.skip("a redelivery flag", "the broker does not mark redeliveries").await;
    }
    const STARTS: u32 = 2;
    let bad = id(3);
    ctx.send_ids(0..8).await?;
    deliver_once(&ctx, 8).await?;
    let mut session = ctx.database.store().await?.open().await?;
    let name = MessageId::new(bad.clone())?;
    for _ in 0..STARTS {
        session.record_start(&ctx.subscription.consumer, &name).await?;
    }
    drop(session);
    let probe = ctx.probe(|_| Step::Apply);
    let policy = short_retries().with_crash_limit(STARTS)?;
    let consumer = ctx.start_with(ctx.consumer(&probe).await?, policy).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 7)?;
    consumer.expect_count(Outcome::DeadLettered, 1)?;
    ctx.stop(consumer).await?;
    ensure!(
        probe.calls_of(&bad) == 0 && !probe.has_decoded(&bad),
        "the message was decoded or handled again"
    );
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    ensure!(dead_letter.id.as_deref() == Some(bad.as_bytes()), "dead-lettered {:?}", dead_letter.id);
    ensure!(text(&dead_letter, header::CLASS) == "crash", "{dead_letter:?}");
    ctx.expect_each_once(ids(0..8).into_iter().filter(|known| *known != bad)).await
}

/// Only unfinished starts count, so ordinary failures leave none behind.
async fn ordinary_failures_do_not_count_towards_the_crash_limit<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.send_ids(0..3).await?;
    deliver_once(&ctx, 3).await?;
    let probe = ctx.probe(|call| if call.id == id(1) && call.nth <= 4 { Step::Fail } else { Step::Apply });
    let policy = RetryPolicy::new([Duration::from_millis(100); 5])?.with_crash_limit(1)?;
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_with(setup, policy).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Retried, 4)?;
    let counted = consumer.starts.counted();
    let marks_redeliveries = ctx.sandbox.hint() != Hint::Never;
    ensure!((counted > 0) == marks_redeliveries, "{counted} starts were counted");
    ctx.stop(consumer).await?;
    ctx.expect_no_dead_letters().await?;
    ctx.expect_each_once(ids(0..3)).await
}

async fn first_deliveries_record_no_start<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send_ids(0..100).await?;
    ctx.until_empty().await?;
    let counted = consumer.starts.counted();
    ensure!(counted == 0, "{counted} starts were recorded for first deliveries");
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..100)).await
}

async fn single_crash_isolates_no_message<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.send_ids(0..8).await?;
    deliver_once(&ctx, 8).await?;
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.batch_consumer(&probe).await?.in_one_batch(8)).await?;
    ctx.stop_when_empty(consumer).await?;
    ensure!(probe.batches() == [8], "the redelivered messages ran in batches of {:?}", probe.batches());
    let mut session = ctx.database.store().await?.open().await?;
    let first = session.record_first_starts(&ctx.subscription.consumer, &[&MessageId::new(id(0))?]).await?;
    ensure!(first == [true], "a start is still on record");
    ctx.expect_each_once(ids(0..8)).await
}

/// The process may exit at any time during shutdown, so the start must be cleared while the handler runs.
async fn handler_running_at_shutdown_does_not_count_as_a_crash<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.send_ids(0..1).await?;
    deliver_once(&ctx, 1).await?;
    let (probe, permits) = ctx.gated_probe(|_| true);
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.within("the handler to start", until(|| !probe.calls().is_empty())).await?;
    consumer.running.shut_down();
    let (mut session, name) = (ctx.database.store().await?.open().await?, MessageId::new(id(0))?);
    let cleared = async {
        let mut pacer = Pacer::start();
        while session.record_first_starts(&ctx.subscription.consumer, &[&name]).await? != [true] {
            pacer.pause().await;
        }
        TestResult::Ok(())
    };
    ctx.within("the start to be cleared", cleared).await??;
    permits.add_permits(1);
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..1)).await
}

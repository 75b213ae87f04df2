//! Failure and start counters, which commit independently of the handler's transaction.

use aftercommit_core::{BoxError, ConsumerName};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use crate::case::cases;
use crate::store::context::{CONSUMER, Case, TestContext, TestResult, ensure, id, ids};
use crate::store::sandbox::Attempts;

cases! { <S: InboxStore> "counter" with TestContext:
    failures_are_counted_with_their_times,
    failure_count_survives_rollbacks,
    counting_in_parallel_is_exact,
    counters_are_separate_per_consumer_and_id,
    starts_are_counted,
    clearing_starts_keeps_failures,
    start_of_a_handled_message_is_not_counted,
    cleared_counters_restart_from_zero,
    any_error_text_can_be_stored,
}

async fn failures_are_counted_with_their_times<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    let one = id("1")?;
    let first = session.record_failure(&ctx.consumer, &one, "first").await?;
    ensure!(first.count == 1 && first.first_at == first.last_at, "the first failure is {first:?}");
    // The coarsest supported database clock has millisecond resolution.
    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    let second = session.record_failure(&ctx.consumer, &one, "second").await?;
    ensure!(second.count == 2, "the second failure is {second:?}");
    ensure!(second.first_at == first.first_at, "first_at changed from {first:?} to {second:?}");
    ensure!(second.last_at > first.last_at, "last_at did not advance: {second:?}");
    let rows = ctx.sandbox.attempts().await?;
    let last_error = Some("second".to_owned());
    let expected =
        Attempts { consumer: CONSUMER.to_owned(), id: "1".to_owned(), failures: 2, starts: 0, last_error };
    ensure!(rows == [expected], "the table has {rows:?}");
    Ok(())
}

async fn failure_count_survives_rollbacks<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    session.rollback().await?;
    session.record_failure(&ctx.consumer, &one.0[0], "it failed").await?;
    session.begin().await?;
    session.claim(&ctx.consumer, &one.refs()).await?;
    session.rollback().await?;
    drop(session);
    let mut session = ctx.store.open().await?;
    let failures = session.record_failure(&ctx.consumer, &one.0[0], "again").await?;
    ensure!(failures.count == 2, "two failures were counted as {}", failures.count);
    Ok(())
}

async fn counting_in_parallel_is_exact<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    const TIMES: u32 = 10;
    let one = id("1")?;
    let lane = async || {
        let mut session = ctx.store.open().await?;
        for _ in 0..TIMES {
            session.record_failure(&ctx.consumer, &one, "in parallel").await?;
            session.record_start(&ctx.consumer, &one).await?;
        }
        Ok::<_, BoxError>(())
    };
    let all = async { tokio::try_join!(lane(), lane(), lane(), lane()) };
    ctx.within("four lanes to finish", all).await??;
    let rows = ctx.sandbox.attempts().await?;
    let exact = rows.len() == 1 && rows[0].failures == 4 * TIMES && rows[0].starts == 4 * TIMES;
    ensure!(exact, "{} counts in parallel became {rows:?}", 4 * TIMES);
    Ok(())
}

async fn counters_are_separate_per_consumer_and_id<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    for consumer in ["billing", "Billing", "mailer"] {
        let consumer = ConsumerName::new(consumer)?;
        for text in ["a", "A", "\u{e9}", "e"] {
            let failures = session.record_failure(&consumer, &id(text)?, "").await?;
            let starts = session.record_start(&consumer, &id(text)?).await?;
            ensure!((failures.count, starts) == (1, 1), "{consumer}/{text} shares its counters");
        }
    }
    Ok(())
}

async fn starts_are_counted<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    let one = id("1")?;
    for expected in 1..=3 {
        let starts = session.record_start(&ctx.consumer, &one).await?;
        ensure!(starts == expected, "start {expected} was counted as {starts}");
    }
    session.record_failure(&ctx.consumer, &one, "a failure is no start").await?;
    let starts = session.record_start(&ctx.consumer, &one).await?;
    ensure!(starts == 4, "a failure changed the starts to {starts}");
    Ok(())
}

async fn clearing_starts_keeps_failures<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    for text in ["started", "failed", "other"] {
        session.record_start(&ctx.consumer, &id(text)?).await?;
    }
    session.record_failure(&ctx.consumer, &id("failed")?, "x").await?;
    session
        .forget_starts_of(&ctx.consumer, &[&id("failed")?, &id("never counted")?, &id("started")?])
        .await?;
    let mut rows: Vec<_> =
        ctx.sandbox.attempts().await?.into_iter().map(|row| (row.id, row.failures, row.starts)).collect();
    rows.sort_unstable();
    ensure!(rows == [("failed".to_owned(), 1, 0), ("other".to_owned(), 0, 1)], "the table has {rows:?}");
    Ok(())
}

async fn start_of_a_handled_message_is_not_counted<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    ctx.handle(&mut session, &ids(&["1"])?).await?;
    let starts = session.record_start(&ctx.consumer, &id("1")?).await?;
    ensure!(starts == 0, "a handled message has {starts} starts");
    let rows = ctx.sandbox.attempts().await?;
    ensure!(rows.is_empty(), "a handled message was counted: {rows:?}");
    Ok(())
}

async fn cleared_counters_restart_from_zero<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    for text in ["1", "2"] {
        session.record_failure(&ctx.consumer, &id(text)?, "x").await?;
        session.record_start(&ctx.consumer, &id(text)?).await?;
    }
    session.forget_attempts_of(&ctx.consumer, &[&id("1")?]).await?;
    session.forget_attempts_of(&ctx.consumer, &[&id("never counted")?]).await?;
    let restarted = session.record_failure(&ctx.consumer, &id("1")?, "x").await?;
    let kept = session.record_failure(&ctx.consumer, &id("2")?, "x").await?;
    ensure!(restarted.count == 1, "a cleared counter has {} failures", restarted.count);
    ensure!(restarted.first_at == restarted.last_at, "a cleared counter kept its first_at");
    ensure!(kept.count == 2, "clearing one counter changed another");
    let starts = session.record_start(&ctx.consumer, &id("1")?).await?;
    ensure!(starts == 1, "starts were not cleared: {starts}");
    Ok(())
}

/// PostgreSQL rejects NUL in text, which must not prevent counting the failure.
async fn any_error_text_can_be_stored<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    let texts = ["", "a\0b", "\0", "\u{1}\u{7f}\n", "'; --", &"\u{1f980}".repeat(50_000)];
    for (number, text) in texts.iter().enumerate() {
        let one = id(&number.to_string())?;
        let failures = session.record_failure(&ctx.consumer, &one, text).await?;
        ensure!(failures.count == 1, "{number} was counted as {}", failures.count);
    }
    let rows = ctx.sandbox.attempts().await?;
    let stored = |number: usize| {
        rows.iter().find(|row| row.id == number.to_string()).and_then(|row| row.last_error.as_deref())
    };
    ensure!(rows.len() == texts.len(), "{} of {} were stored", rows.len(), texts.len());
    ensure!(stored(1) == Some("a\\u{0}b"), "a NUL became {:?}", stored(1));
    ensure!(stored(5).is_some_and(|text| text.len() <= 1024), "a long text was not truncated");
    Ok(())
}

//! Lease mode, with a lease that another instance holds or takes.

use std::time::Duration;

use aftercommit_core::{Failure, Message, RetryPolicy};
use aftercommit_inbox::driver::lease::Acquisition;
use aftercommit_inbox::{Lease, Outcome, metric};

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, message, until};
use crate::inbox::lease_probe::{FullStore, acquire, entry, expire, key, succeed};

cases! { "takeover" where FullStore:
    lease_is_taken_over_only_after_it_expires,
    key_waits_behind_its_message_in_flight [Order],
    six_copies_on_two_instances_make_one_call [SharedSource],
    stale_holder_that_succeeds_changes_nothing,
    stale_holder_that_fails_changes_nothing,
}

/// The policy dead-letters at the first failure and the second start, so waiting must count as neither.
async fn lease_is_taken_over_only_after_it_expires<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    const CHECKS: u32 = 3;
    let (store, crashed) = (ctx.database.store().await?, key(&id(1))?);
    acquire(&store, &crashed).await?;
    let (setup, calls) = ctx.leased(succeed).await?;
    let consumer = ctx.start_with(setup, RetryPolicy::new([])?.with_crash_limit(1)?).await?;
    let sent = ctx.sandbox.now();
    ctx.send(message(&id(1))).await?;
    ctx.until_outcome(&consumer, Outcome::InFlight, u64::from(CHECKS)..).await?;
    let waited = ctx.sandbox.now() - sent;
    ensure!(waited >= Duration::from_millis(800) * (CHECKS - 1), "{CHECKS} checks within {waited:?}");
    ctx.until_total(1).await?;
    let waiting = entry(&store, &id(1)).await?;
    ensure!((waiting.leases, waiting.failures, waiting.starts) == (Some(1), 0, 0), "{waiting:?}");
    ensure!(calls.all().is_empty(), "the handler ran under another instance's lease");

    expire(&store, &crashed).await?;
    ctx.until_effects(1).await?;
    ctx.until_empty().await?;
    ensure!(consumer.metrics.count(metric::TAKEOVERS, "") == 1, "the takeover was not counted");
    ctx.stop(consumer).await?;
    ensure!(calls.attempts() == [2] && calls.all()[0].may_have_run(), "{:?}", calls.all());
    let done = entry(&store, &id(1)).await?;
    ensure!((done.leases, done.taken_from.as_ref()) == (Some(2), Some(&crashed.token)), "{done:?}");
    ctx.expect_no_dead_letters().await
}

async fn key_waits_behind_its_message_in_flight<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let (store, crashed) = (ctx.database.store().await?, key(&id(0))?);
    acquire(&store, &crashed).await?;
    let (setup, calls) = ctx.leased(succeed).await?;
    // Before the start, because a FIFO queue delivers no second batch while the first is unsettled.
    for id in ids(0..3) {
        ctx.send(message(&id).with_key("waits")).await?;
    }
    ctx.send(message("other").with_key("other")).await?;
    let consumer = ctx.start(setup).await?;
    ctx.until_effects(1).await?;
    ctx.until_outcome(&consumer, Outcome::InFlight, 1..).await?;
    expire(&store, &crashed).await?;
    ctx.stop_when_empty(consumer).await?;
    let order: Vec<_> = calls.all().iter().map(|lease| lease.message_id().as_str().to_owned()).collect();
    ensure!(order == ["other", "evt-0000", "evt-0001", "evt-0002"], "{order:?}");
    Ok(())
}

async fn six_copies_on_two_instances_make_one_call<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let slow = async |_| {
        tokio::time::sleep(Duration::from_millis(200)).await;
        Ok(())
    };
    let narrow = ctx.subscription.clone().with_prefetch(3)?;
    let mut instances = Vec::new();
    for _ in 0..2 {
        let (setup, calls) = ctx.leased(slow).await?;
        let setup = setup.set(|consumer| consumer.lanes(3));
        instances.push((ctx.start_as(setup, narrow.clone()).await?, calls));
    }
    for _ in 0..6 {
        ctx.send(message(&id(1))).await?;
    }
    ctx.until_empty().await?;
    let mut attempts = Vec::new();
    for (consumer, calls) in instances {
        ctx.stop(consumer).await?;
        attempts.extend(calls.attempts());
    }
    ensure!(attempts == [1], "the handler was called for the attempts {attempts:?}");
    ctx.expect_each_once(ids(1..2)).await
}

async fn stale_holder_that_succeeds_changes_nothing<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    stale_holder(ctx, "succeeds").await
}

async fn stale_holder_that_fails_changes_nothing<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    stale_holder(ctx, "fails").await
}

async fn stale_holder<S: FullStore>(ctx: TestContext<S>, body: &'static str) -> TestResult {
    let (taken_over, is_taken_over) = tokio::sync::watch::channel(false);
    let effect = move |lease: Lease| {
        let mut is_taken_over = is_taken_over.clone();
        async move {
            if *is_taken_over.borrow() {
                return Ok(());
            }
            is_taken_over.wait_for(|is_taken_over| *is_taken_over).await.map(drop)?;
            lease.lost().await;
            if body == "fails" { Err(Failure::poison("rejected")) } else { Ok(()) }
        }
    };
    let (setup, calls) = ctx.leased(effect).await?;
    let consumer =
        ctx.start(setup.set(|consumer| consumer.lease_duration(Duration::from_millis(1500)))).await?;
    ctx.send(Message::new(body).with_id(id(1))).await?;
    ctx.within("the handler to start", until(|| !calls.all().is_empty())).await?;

    let (store, successor, mut stale) = (ctx.database.store().await?, key(&id(1))?, key(&id(1))?);
    calls.all()[0].token().clone_into(&mut stale.token);
    // The heartbeat may renew the lease between the two calls.
    let take_over = || async {
        expire(&store, &stale).await?;
        Ok(matches!(acquire(&store, &successor).await?, Acquisition::Granted { .. }))
    };
    ctx.poll("the takeover", take_over).await?;
    taken_over.send(true)?;
    ctx.within("the lost lease", until(|| consumer.metrics.count(metric::LEASES_LOST, "") == 1)).await?;
    ctx.until_total(1).await?;
    let after = entry(&store, &id(1)).await?;
    ensure!((after.holder.as_ref(), after.failures) == (Some(&successor.token), 0), "{after:?}");
    ensure!(ctx.completed_attempts().await?.is_empty(), "the stale holder's rows were committed");

    expire(&store, &successor).await?;
    ctx.until_effects(1).await?;
    ctx.stop_when_empty(consumer).await?;
    ctx.expect_no_dead_letters().await?;
    ctx.expect_each_once(ids(1..2)).await
}

//! A consumer that switches from failures at the broker to failures in the database.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, FailureStorage, RetryPolicy, Subscription};
use aftercommit_inbox::{InboxStore, Outcome};

use crate::inbox::case::cases;
use crate::inbox::context::{TestConsumer, TestContext, TestResult, ensure, ids, message, until};
use crate::inbox::probe::{Probe, Step};

cases! { "switch" where InboxStore:
    retries_and_replays_at_the_broker_are_drained [FailuresAtBroker],
    rolling_deploy_loses_nothing [SharedSource, FailuresAtBroker],
}

/// Declares and starts the deployment from before the switch.
async fn start_old<S: InboxStore>(
    ctx: &TestContext<S>,
    probe: &Arc<Probe<S>>,
) -> Result<(TestConsumer, Subscription), BoxError> {
    let policy = RetryPolicy::new([ctx.sandbox.delay() / 2; 100])?.with_max_local_delay(Duration::ZERO);
    let mut old = ctx.subscription.clone().with_retry(policy);
    old.failures = FailureStorage::Broker;
    ctx.broker.declare(&old).await?;
    let setup = ctx.consumer(probe).await?.set(|consumer| consumer.max_batch(1));
    Ok((ctx.start_as(setup, old.clone()).await?, old))
}

/// Each message fails once more after the switch, so that it passes through the table too.
async fn start_new<S: InboxStore>(ctx: &TestContext<S>) -> Result<(TestConsumer, Arc<Probe<S>>), BoxError> {
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    Ok((ctx.start_with(setup, RetryPolicy::new([Duration::from_millis(200); 100])?).await?, probe))
}

async fn retries_and_replays_at_the_broker_are_drained<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let before = ctx.probe(|call| if call.id == "dead" { Step::Invariant } else { Step::Fail });
    let (old, at_broker) = start_old(&ctx, &before).await?;
    ctx.send_ids(0..5).await?;
    ctx.send(message("dead")).await?;
    let all = [ids(0..5), vec!["dead".to_owned()]].concat();
    let have_failed =
        || all.iter().all(|id| before.calls_of(id) > 0) && old.metrics.outcome(Outcome::DeadLettered) == 1;
    ctx.within("all messages to fail", until(have_failed)).await?;
    ctx.stop(old).await?;

    let (new, after) = start_new(&ctx).await?;
    ctx.replay(&at_broker, 1).await?;
    ctx.until_effects(all.len()).await?;
    ctx.until_empty().await?;
    new.expect_count(Outcome::Retried, 6)?;
    ctx.stop(new).await?;
    for id in &all {
        let first = before.calls_with_messages(id).remove(0).1.origin;
        ensure!(
            after.calls_with_messages(id).iter().all(|(_, message)| message.origin == first),
            "the origin of {id} changed"
        );
    }
    ctx.expect_no_dead_letters().await?;
    ctx.expect_each_once(all).await
}

async fn rolling_deploy_loses_nothing<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let before = ctx.probe(|_| Step::Fail);
    let (old, at_broker) = start_old(&ctx, &before).await?;
    ctx.send_ids(0..5).await?;
    ctx.until_outcome(&old, Outcome::Retried, 5..).await?;
    let (new, after) = start_new(&ctx).await?;
    ctx.send_ids(5..30).await?;
    let have_failed = || ids(0..30).iter().all(|id| before.calls_of(id) + after.calls_of(id) > 0);
    ctx.within("all messages to fail", until(have_failed)).await?;
    ctx.stop(old).await?;
    ctx.until_effects(30).await?;
    ctx.stop_when_empty(new).await?;
    ctx.expect_no_dead_letters().await?;
    ctx.dead_letters_of(&at_broker, 0).await?;
    ctx.expect_each_once(ids(0..30)).await
}

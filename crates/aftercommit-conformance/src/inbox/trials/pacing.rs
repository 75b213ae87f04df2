//! The rate limit, and delays set with `Failure::retry_after`. Only lower bounds are checked, which a slow machine cannot break.

use std::time::Duration;

use aftercommit_core::RetryPolicy;
use aftercommit_inbox::{InboxStore, Outcome};
use tokio::time::Instant;

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, message, short_retries};
use crate::inbox::probe::Step;

cases! { "pacing" where InboxStore:
    rate_limit_covers_all_lanes,
    shutdown_does_not_wait_for_the_rate_limit,
    retry_after_can_exceed_the_longest_tier,
    retry_after_blocks_its_key [Order],
    retry_after_replaces_a_longer_delay_and_spends_attempts,
}

async fn rate_limit_covers_all_lanes<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.send_ids(0..31).await?;
    let setup = ctx.consumer(&ctx.probe(|_| Step::Apply)).await?;
    let began = Instant::now();
    let consumer = ctx.start(setup.set(|consumer| consumer.rate_limit(20, Duration::from_secs(1)))).await?;
    ctx.until_effects(31).await?;
    ensure!(began.elapsed() >= Duration::from_millis(1500), "31 messages took {:?}", began.elapsed());
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..31)).await
}

async fn shutdown_does_not_wait_for_the_rate_limit<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.send_ids(0..3).await?;
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx
        .start(ctx.consumer(&probe).await?.set(|consumer| consumer.rate_limit(1, Duration::from_mins(1))))
        .await?;
    ctx.until_effects(1).await?;
    ctx.stop(consumer).await?;
    ensure!(probe.calls().len() == 1, "{:?}", probe.calls());
    ctx.until_remaining(2, 1).await.map(drop)
}

async fn retry_after_can_exceed_the_longest_tier<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let retry = RetryPolicy::new([Duration::from_secs(1)])?.with_max_local_delay(Duration::ZERO);
    waits_for_retry_after(&ctx, retry).await
}

async fn retry_after_blocks_its_key<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    waits_for_retry_after(&ctx, short_retries().blocking_keys()).await?;
    ctx.expect_key_order(1).await
}

async fn waits_for_retry_after<S: InboxStore>(ctx: &TestContext<S>, retry: RetryPolicy) -> TestResult {
    const DELAY: Duration = Duration::from_millis(2500);
    ctx.broker.declare(&ctx.subscription.clone().with_retry(retry.clone())).await?;
    let probe = ctx
        .probe(|call| if call.id == id(0) && call.nth == 1 { Step::RetryAfter(DELAY) } else { Step::Apply });
    let consumer =
        ctx.start_with(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1)), retry).await?;
    let began = Instant::now();
    ctx.send_keyed(0..2, 1).await?;
    ctx.until_effects(2).await?;
    ensure!(
        began.elapsed() >= DELAY && probe.calls().len() == 3,
        "after {:?}: {:?}",
        began.elapsed(),
        probe.calls()
    );
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..2)).await
}

async fn retry_after_replaces_a_longer_delay_and_spends_attempts<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let retry = RetryPolicy::new([Duration::from_hours(2); 2])?;
    ctx.broker.declare(&ctx.subscription.clone().with_retry(retry.clone())).await?;
    let probe = ctx.probe(|_| Step::RetryAfter(Duration::ZERO));
    let consumer = ctx.start_with(ctx.consumer(&probe).await?, retry).await?;
    ctx.send(message(&id(0))).await?;
    ctx.until_outcome(&consumer, Outcome::DeadLettered, 1..=1).await?;
    ensure!(probe.calls().len() == 3, "{:?}", probe.calls());
    ctx.stop(consumer).await
}

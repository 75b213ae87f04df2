//! An outage of what the handler calls, and runs of bad messages, with a circuit breaker.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::RetryPolicy;
use aftercommit_inbox::{Consumer, InboxStore, Outcome};
use tokio::time::Instant;

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, short_retries, until};
use crate::inbox::probe::Step;

cases! { "breaker" where InboxStore:
    outage_dead_letters_nothing,
    ten_thousand_messages_survive_an_outage_on_three_instances [SharedSource],
    ten_thousand_messages_survive_an_outage_in_order [Order],
    bad_messages_beyond_the_prefetch_do_not_block_good_ones,
    bad_messages_of_blocked_keys_do_not_block_good_ones,
}

const KEYS: usize = 200;

async fn outage_dead_letters_nothing<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    outage(&ctx, RetryPolicy::new([Duration::from_millis(100)])?, 90, 1).await
}

async fn ten_thousand_messages_survive_an_outage_on_three_instances<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    outage(
        &ctx,
        RetryPolicy::new([1, 2].map(Duration::from_secs))?.with_max_local_delay(Duration::ZERO),
        10_000,
        3,
    )
    .await
}

async fn ten_thousand_messages_survive_an_outage_in_order<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    outage(&ctx, short_retries().blocking_keys(), 10_000, 1).await?;
    ctx.expect_key_order(KEYS).await
}

/// Every call fails for ten times the sum of the retry delays.
async fn outage<S: InboxStore>(
    ctx: &TestContext<S>,
    retry: RetryPolicy,
    messages: usize,
    instances: usize,
) -> TestResult {
    ctx.broker.declare(&ctx.subscription.clone().with_retry(retry.clone())).await?;
    ctx.send_keyed(0..messages, KEYS).await?;
    let is_up = Arc::new(AtomicBool::new(false));
    let service = Arc::clone(&is_up);
    let probe = ctx.probe(move |_| if service.load(Ordering::SeqCst) { Step::Apply } else { Step::Fail });
    let mut consumers = Vec::new();
    for _ in 0..instances {
        let setup =
            ctx.consumer(&probe).await?.set(|it| it.circuit_breaker().check_every(Duration::from_mins(1)));
        consumers.push(
            ctx.spawn(
                setup,
                ctx.sandbox.connect().await?,
                ctx.subscription.clone().with_retry(retry.clone()),
            )
            .await?,
        );
    }
    let is_reported = || {
        let mut issues = consumers.iter().flat_map(|consumer| consumer.health.not_ready());
        issues.any(|issue| issue.part == "circuit breaker" && issue.reason.contains("503"))
    };
    ctx.within("an open breaker", until(is_reported)).await?;
    let began = Instant::now();
    ctx.within("the end of the outage", until(|| began.elapsed() >= retry.longest() * 10 && is_reported()))
        .await?;
    let (calls, spent) = (probe.calls().len(), ctx.database.failures().await?);
    ensure!(spent == 0, "{calls} calls spent {spent} attempts");
    is_up.store(true, Ordering::SeqCst);
    let total = |outcome| consumers.iter().map(|consumer| consumer.metrics.outcome(outcome)).sum::<u64>();
    ctx.within(
        "every message",
        until(|| total(Outcome::Applied) + total(Outcome::DeadLettered) >= messages as u64),
    )
    .await?;
    let dead = usize::try_from(total(Outcome::DeadLettered))?;
    tracing::info!(calls, dead, "the outage is over");
    ctx.within("closed breakers", until(|| !is_reported())).await?;
    for consumer in consumers {
        ctx.stop(consumer).await?;
    }
    let effects = ctx.database.effects().await?;
    let distinct = effects.iter().map(|effect| &effect.id).collect::<HashSet<_>>().len();
    ensure!(dead == 0, "{dead} of {messages} were dead-lettered");
    ensure!([effects.len(), distinct] == [messages; 2], "{} effects of {distinct} messages", effects.len());
    Ok(())
}

async fn bad_messages_beyond_the_prefetch_do_not_block_good_ones<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    const BAD: usize = 40;
    let probe = ctx.probe(|call| if call.id < id(BAD) { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.circuit_breaker().max_batch(1));
    let consumer = ctx.start_as(setup, ctx.subscription.clone().with_prefetch(10)?).await?;
    ctx.send_ids(0..BAD + 5).await?;
    ctx.until_effects(5).await?;
    // Bad messages that follow the last good one look like an outage, so good ones keep arriving.
    let mut end = BAD + 5;
    let traffic = async {
        while consumer.metrics.outcome(Outcome::DeadLettered) < BAD as u64 {
            ctx.send_ids(end..end + 1).await?;
            end += 1;
            ctx.until_effects(end - BAD).await?;
        }
        TestResult::Ok(())
    };
    ctx.within("the dead letters", traffic).await??;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(BAD..end)).await
}

async fn bad_messages_of_blocked_keys_do_not_block_good_ones<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|call| if call.id < id(8) { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(Consumer::circuit_breaker);
    let consumer = ctx.start_with(setup, short_retries().blocking_keys()).await?;
    ctx.send_keyed(0..8, 8).await?;
    ctx.until_not_ready(&consumer, "circuit breaker").await?;
    ctx.send_keyed(8..24, 8).await?;
    // With every key blocked, only successes of another key show that this is no outage.
    let mut end = 24;
    let traffic = async {
        while consumer.metrics.outcome(Outcome::DeadLettered) < 8 {
            ctx.send_keyed(end..end + 1, usize::MAX).await?;
            end += 1;
            until(|| probe.calls().iter().any(|call| call.id == id(end - 1))).await;
        }
        TestResult::Ok(())
    };
    ctx.within("the dead letters", traffic).await??;
    ctx.until_effects(end - 8).await?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(8..end)).await
}

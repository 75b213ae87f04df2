//! A consumer that prunes its inbox.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, RetryPolicy};
use aftercommit_inbox::dead_letters::{self, Bulk, DeadLetter, DeadLetterFilter};
use aftercommit_inbox::driver::admin::{State, Summary};
use aftercommit_inbox::driver::dead_letters::Objection;
use aftercommit_inbox::driver::retention::{ProgressReport, Prune};
use aftercommit_inbox::{ConsumerError, DeadLetters, Outcome, Retention, metric};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, message, until};
use crate::inbox::lease_probe::{FullStore, entry, succeed};
use crate::inbox::probe::Step;

cases! { "retention" where FullStore:
    pruned_message_is_applied_again,
    inbox_record_is_kept_through_downtime_and_a_backlog,
    stopped_source_prevents_pruning_until_it_is_forgotten,
    consumer_that_is_never_idle_prunes,
    replay_of_a_pruned_message_is_refused,
    retention_shorter_than_the_retry_delays_is_refused,
}

/// Just above the retry delays of the tests.
const AGE: Duration = Duration::from_millis(700);

async fn summary<S: FullStore>(store: &S) -> Result<Summary, BoxError> {
    Ok(store.stats(None).await?.pop().ok_or("the inbox has no consumer")?)
}

async fn pruned_message_is_applied_again<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let (setup, calls) = ctx.leased(succeed).await?;
    let consumer = ctx.start(setup.set(|consumer| consumer.retention(Retention::new(AGE).archive()))).await?;
    ctx.send(message(&id(1))).await?;
    ctx.within("the prune", until(|| consumer.metrics.count(metric::PRUNED, "") == 1)).await?;
    let archived = entry(&ctx.database.store().await?, &id(1)).await?;
    ensure!(archived.state == State::Archived, "{archived:?}");
    ctx.send(message(&id(1))).await?;
    ctx.until_effects(2).await?;
    ctx.stop(consumer).await?;
    ensure!(calls.attempts() == [1, 1], "{:?}", calls.all());
    Ok(())
}

/// A handled message is still queued behind a backlog after its record has expired.
async fn inbox_record_is_kept_through_downtime_and_a_backlog<S: FullStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let permits = Arc::new(Semaphore::new(0));
    let (gate, store) = (Arc::clone(&permits), ctx.database.store().await?);
    let effect = move |_| {
        let gate = Arc::clone(&gate);
        async move { Ok(gate.acquire().await.map(drop)?) }
    };
    let before = ctx.start(ctx.leased(succeed).await?.0).await?;
    ctx.send(message("old")).await?;
    ctx.stop_when_empty(before).await?;
    for id in ids(0..6).iter().map(String::as_str).chain(["old"]) {
        ctx.send(message(id).with_key("one")).await?;
    }

    let setup = ctx.leased(effect).await?.0.set(|consumer| consumer.lanes(1).retention(AGE));
    let consumer = ctx.start_as(setup, ctx.subscription.clone().with_prefetch(2)?).await?;
    // An idle consumer would have pruned after two or three seconds.
    let deadline = summary(&store).await?.now + Duration::from_secs(4);
    ctx.poll("four seconds of backlog", || async { Ok(summary(&store).await?.now > deadline) }).await?;
    let behind = summary(&store).await?;
    ensure!((behind.done, behind.caught_up_at) == (1, None), "{behind:?}");

    permits.add_permits(1);
    ctx.until_empty().await?;
    ctx.poll("all records to be pruned", || async { Ok(summary(&store).await?.done == 0) }).await?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..6).into_iter().chain(["old".to_owned()])).await
}

async fn stopped_source_prevents_pruning_until_it_is_forgotten<S: FullStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let (store, name) = (ctx.database.store().await?, &ctx.subscription.consumer);
    let consumer = ctx.start(ctx.leased(succeed).await?.0.set(|consumer| consumer.retention(AGE))).await?;
    // Recorded before the start, it would count as a source that this one replaces.
    store.record_progress(&ProgressReport::new(name.clone(), "any", "stopped", "1")).await?;
    ctx.send(message("old")).await?;
    ctx.until_effects(1).await?;
    // Alone, this source would have pruned a second earlier.
    let due = summary(&store).await?.now + Duration::from_secs(3);
    let is_due =
        || async { Ok(store.progress(name).await?.iter().any(|source| source.consumed_through > Some(due))) };
    ctx.poll("the running source to pass the retention", is_due).await?;
    let is_blocked = || consumer.metrics.count(metric::RETENTION_BLOCKED, "") == 1_f64.to_bits();
    ensure!(summary(&store).await?.done == 1 && is_blocked(), "{:?}", summary(&store).await?);
    store.forget_progress(name, "any", "stopped").await?;
    ctx.poll("the prune", || async { Ok(summary(&store).await?.done == 0) }).await?;
    ctx.stop(consumer).await
}

/// Each message is handled only after another was published, so the prefetch is always full and the source never empty.
async fn consumer_that_is_never_idle_prunes<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let permits = Arc::new(Semaphore::new(0));
    let gate = Arc::clone(&permits);
    let effect = move |_| {
        let gate = Arc::clone(&gate);
        async move { Ok(gate.acquire().await.map(|permit| permit.forget())?) }
    };
    ctx.send_keyed(0..10, 1).await?;
    let setup = ctx.leased(effect).await?.0.set(|consumer| consumer.lanes(1).retention(AGE));
    let consumer = ctx.start_as(setup, ctx.subscription.clone().with_prefetch(2)?).await?;
    let load = async {
        for number in (10..).take_while(|_| consumer.metrics.count(metric::PRUNED, "") == 0) {
            ctx.send_keyed(number..number + 1, 1).await?;
            permits.add_permits(1);
            ctx.until_effects(number - 9).await?;
        }
        TestResult::Ok(())
    };
    ctx.within("a prune", load).await??;
    permits.add_permits(10);
    ctx.stop(consumer).await
}

/// `pruned` is dead-lettered, then handled from a second copy, then pruned. `failed` is dead-lettered after that.
async fn replay_of_a_pruned_message_is_refused<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let store = ctx.database.store().await?;
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Invariant } else { Step::Apply });
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    let metrics = &consumer.metrics;
    let until_dead_lettered =
        |count| ctx.within("a dead letter", until(move || metrics.outcome(Outcome::DeadLettered) == count));
    ctx.send(message("pruned")).await?;
    until_dead_lettered(1).await?;
    ctx.send(message("pruned")).await?;
    ctx.until_effects(1).await?;
    ctx.until_empty().await?;
    let prune = Prune::new(ctx.subscription.consumer.clone(), summary(&store).await?.now + AGE);
    prune.run(&store, &CancellationToken::new(), |_| {}).await?;
    ctx.send(message("failed")).await?;
    until_dead_lettered(2).await?;

    if ctx.stores_failures() {
        ctx.replay(&ctx.subscription, 2).await?;
        let kept = ctx.dead_letters(1).await?.remove(0);
        ensure!(kept.id.as_deref() == Some(b"pruned"), "kept {:?}", kept.id);
    } else {
        let at_broker = DeadLetters::new(Arc::clone(&ctx.broker), ctx.subscription.clone())
            .inbox(store)
            .idle_timeout(ctx.sandbox.patience());
        let mut forgotten = Vec::new();
        let record = |dead_letter: &DeadLetter, outcome: dead_letters::Outcome, _: &_| {
            if matches!(outcome, dead_letters::Outcome::Kept(Objection::Forgotten)) {
                forgotten.extend(dead_letter.message_id.as_ref().map(ToString::to_string));
            }
        };
        let ran = at_broker
            .run(&DeadLetterFilter::new().limit(2), &Bulk::replay().force_overtaken(true), record)
            .await?;
        ensure!(forgotten == ["pruned"] && ran.replayed == 1, "kept {forgotten:?}: {ran:?}");
    }
    ctx.until_effects(2).await?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(["pruned", "failed"]).await
}

async fn retention_shorter_than_the_retry_delays_is_refused<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let subscription = ctx.subscription.clone().with_retry(RetryPolicy::default());
    let consumer = ctx.leased(succeed).await?.0.consumer.retention(Duration::from_mins(35));
    let started = consumer.start(Arc::clone(&ctx.broker), subscription).await;
    ensure!(matches!(started, Err(ConsumerError::Config(_))), "{started:?}");
    Ok(())
}

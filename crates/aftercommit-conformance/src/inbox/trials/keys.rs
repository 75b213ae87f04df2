//! Retry policies that block a key behind its failed message.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::{BoxError, Message, RetryPolicy};
use aftercommit_inbox::{InboxStore, Outcome};

use crate::faults::{Fault, FaultyBroker, Script, Side};
use crate::inbox::case::cases;
use crate::inbox::context::{ConsumerSetup, TestConsumer, TestContext, TestResult, ensure, id, ids, message};
use crate::inbox::probe::{Call, Probe, Step};

cases! { "keys" where InboxStore:
    key_order_is_kept_across_retries [Order],
    key_order_is_kept_when_batches_are_bisected [Order],
    blocked_key_delays_no_other_key_or_fails_readiness,
    blocked_key_resumes_when_its_dead_letter_is_confirmed,
    blocked_key_keeps_its_order_after_a_connection_loss [Order, Cut],
    shutdown_releases_the_messages_of_a_blocked_key,
}

/// Far longer than a test.
const LONG: Duration = Duration::from_secs(500);

fn blocking(delay: Duration) -> Result<RetryPolicy, BoxError> {
    Ok(RetryPolicy::new([delay; 1000])?.blocking_keys())
}

/// A message with the key that most tests block.
fn keyed(number: usize) -> Message {
    message(&id(number)).with_key("blocked")
}

async fn key_order_is_kept_across_retries<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if fails(call) { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?;
    expect_order_kept(ctx, setup, &probe).await
}

async fn key_order_is_kept_when_batches_are_bisected<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if fails(call) { Step::Fail } else { Step::Apply });
    let setup = ctx.batch_consumer(&probe).await?;
    expect_order_kept(ctx, setup, &probe).await
}

/// Splitting a batch repeats calls. Eight failures ensure that each message also fails once on its own.
fn fails(call: &Call) -> bool {
    call.id.ends_with('3') && call.nth <= 8
}

async fn expect_order_kept<S: InboxStore>(
    ctx: TestContext<S>,
    setup: ConsumerSetup<S>,
    probe: &Probe<S>,
) -> TestResult {
    const KEYS: usize = 7;
    for number in 0..140 {
        let message = message(&id(number));
        // Every tenth message has no key.
        let keyed = number % 10 != 9 || ctx.sandbox.requires_keys();
        ctx.send(if keyed { message.with_key(format!("key-{}", number % KEYS)) } else { message }).await?;
    }
    let setup = setup.set(|consumer| consumer.max_batch(9));
    let consumer = ctx.start_with(setup, blocking(Duration::from_millis(100))?).await?;
    ctx.until_empty().await?;
    let retried = consumer.metrics.outcome(Outcome::Retried);
    ensure!(retried >= 14, "expected at least 14 retries, got {retried}");
    ctx.stop(consumer).await?;
    expect_no_call_behind_a_failure(&probe.calls())?;
    ctx.expect_each_once(ids(0..140)).await?;
    ctx.expect_no_dead_letters().await?;
    let mut last: HashMap<usize, usize> = HashMap::new();
    for effect in ctx.database.effects().await? {
        let number: usize = String::from_utf8_lossy(&effect.id).trim_start_matches("evt-").parse()?;
        let before = if number % 10 == 9 { None } else { last.insert(number % KEYS, number) };
        ensure!(before < Some(number), "{number} was applied after {before:?} of its key");
    }
    Ok(())
}

/// Checks that no later message of a key starts between a message's failure and its success.
fn expect_no_call_behind_a_failure(calls: &[Call]) -> TestResult {
    let mut failed: HashMap<&str, &str> = HashMap::new();
    for call in calls {
        let Some(key) = call.key.as_deref() else { continue };
        let first = failed.get(key).copied();
        ensure!(
            first.is_none_or(|first| *call.id <= *first),
            "{} started while {first:?} was failing",
            call.id
        );
        if fails(call) {
            failed.insert(key, &call.id);
        } else if first == Some(&*call.id) {
            failed.remove(key);
        }
    }
    Ok(())
}

/// Starts a consumer whose first message fails until the returned flag is cleared.
async fn with_first_failing<S: InboxStore>(
    ctx: &TestContext<S>,
    delay: Duration,
    prefetch: u16,
) -> Result<(TestConsumer, Arc<AtomicBool>, Arc<Probe<S>>), BoxError> {
    let failing = Arc::new(AtomicBool::new(true));
    let fails = Arc::clone(&failing);
    let probe = ctx.probe(move |call| match call.id == id(0) && fails.load(Ordering::SeqCst) {
        true => Step::Fail,
        false => Step::Apply,
    });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(1));
    let subscription = ctx.subscription.clone().with_retry(blocking(delay)?).with_prefetch(prefetch)?;
    let consumer = ctx.start_as(setup, subscription).await?;
    ctx.send(keyed(0)).await?;
    ctx.until_outcome(&consumer, Outcome::Retried, 1..).await?;
    Ok((consumer, failing, probe))
}

async fn blocked_key_delays_no_other_key_or_fails_readiness<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    const PREFETCH: u16 = 6;
    let (consumer, failing, probe) = with_first_failing(&ctx, Duration::from_secs(1), PREFETCH).await?;
    ctx.send(keyed(1)).await?;
    for number in 10..40 {
        let other = message(&id(number));
        ctx.send(if number % 2 == 0 { other } else { other.with_key(id(number)) }).await?;
    }
    ctx.until_effects(30).await?;
    ctx.expect_each_once(ids(10..40)).await?;
    let blocked = if ctx.stores_failures() { 10 } else { PREFETCH };
    for number in 2..blocked.into() {
        ctx.send(keyed(number)).await?;
    }
    if ctx.stores_failures() {
        ctx.until_stored(blocked.into()).await?;
        ctx.until_ready(&consumer).await?;
    } else {
        ctx.until_not_ready(&consumer, "prefetch").await?;
    }
    ensure!(consumer.health.is_alive(), "a full prefetch window must not fail liveness");
    let overtaking = probe.calls().into_iter().find(|call| (id(1)..id(10)).contains(&call.id));
    ensure!(overtaking.is_none(), "a blocked message started: {overtaking:?}");
    failing.store(false, Ordering::SeqCst);
    ctx.until_empty().await?;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..blocked.into()).into_iter().chain(ids(10..40))).await
}

/// The key stays blocked until the dead letter is confirmed, because the original could still be redelivered.
async fn blocked_key_resumes_when_its_dead_letter_is_confirmed<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|call| if call.id == id(0) { Step::Invariant } else { Step::Apply });
    let script = Script::record().at(ctx.dead_letter_seam(), Side::After, 0, Fault::Delay);
    let broker = Arc::new(FaultyBroker::new(ctx.sandbox.connect().await?, script.clone()));
    let subscription = ctx.subscription.clone().with_retry(blocking(LONG)?);
    let consumer = ctx.start_on(ctx.scripted_consumer(&probe, &script).await?, broker, subscription).await?;
    ctx.send(keyed(0)).await?;
    ctx.within("the dead letter to be stored", script.delayed()).await?;
    ctx.send(keyed(1)).await?;
    ctx.send(message(&id(2))).await?;
    // A lane commits a dead letter's row itself, so another key needs a second lane.
    if !ctx.stores_failures() || ctx.database.store().await?.max_sessions() > 1 {
        ctx.until_effects(1).await?;
    }
    tokio::time::sleep(ctx.sandbox.quiet()).await;
    ensure!(probe.calls_of(&id(1)) == 0, "the key resumed before the dead letter was confirmed");
    script.release();
    ctx.stop_when_empty(consumer).await?;
    ctx.dead_letters(1).await?;
    ctx.expect_each_once(ids(1..3)).await
}

/// Losing the connection invalidates held deliveries. The attempt still counts, but only a stored delay lasts.
async fn blocked_key_keeps_its_order_after_a_connection_loss<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let (consumer, failing, probe) = with_first_failing(&ctx, LONG, 20).await?;
    for number in 1..6 {
        ctx.send(keyed(number)).await?;
    }
    failing.store(false, Ordering::SeqCst);
    ctx.sandbox.lose().await?;
    end_stored_delay(&ctx, &probe).await?;
    ctx.stop_when_empty(consumer).await?;
    let applied: Vec<_> = ctx.database.effects().await?.into_iter().map(|effect| effect.id).collect();
    let order: Vec<_> = ids(0..6).into_iter().map(String::into_bytes).collect();
    ensure!(applied == order, "{applied:?}");
    ctx.expect_no_dead_letters().await
}

async fn shutdown_releases_the_messages_of_a_blocked_key<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let (consumer, failing, probe) = with_first_failing(&ctx, LONG, 20).await?;
    for number in 1..6 {
        ctx.send(keyed(number)).await?;
    }
    ctx.stop(consumer).await?;
    ctx.until_total(6).await?;
    ensure!(probe.calls().len() == 1, "{:?}", probe.calls());
    failing.store(false, Ordering::SeqCst);
    let second = ctx.start_with(ctx.consumer(&probe).await?, blocking(LONG)?).await?;
    end_stored_delay(&ctx, &probe).await?;
    ctx.stop_when_empty(second).await?;
    ctx.expect_each_once(ids(0..6)).await
}

/// Checks that a key in the failure table is still blocked with its six messages, and makes its retry due.
async fn end_stored_delay<S: InboxStore>(ctx: &TestContext<S>, probe: &Probe<S>) -> TestResult {
    if !ctx.stores_failures() {
        return Ok(());
    }
    ctx.until_stored(6).await?;
    ensure!(probe.calls().len() == 1, "the key did not stay blocked: {:?}", probe.calls());
    ctx.database.end_delays().await
}

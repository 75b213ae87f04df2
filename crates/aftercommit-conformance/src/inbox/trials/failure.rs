//! Handler failures of every kind.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::driver::environment::now_utc;
use aftercommit_core::{Delay, HeaderValue, Message, RetryPolicy};
use aftercommit_inbox::{InboxStore, Outcome, Router, metric};

use crate::faults::{Fault, Script, Side};
use crate::inbox::case::cases;
use crate::inbox::context::{CONSUMER, TestContext, TestResult, ensure, id, ids, message, text};
use crate::inbox::probe::{Single, Step};

cases! { "failure" where InboxStore:
    exhausted_message_is_dead_lettered_with_diagnostics,
    original_stays_unsettled_until_its_dead_letter_is_confirmed,
    unconfirmed_dead_letter_is_resent,
    poison_message_is_dead_lettered_immediately,
    unknown_type_or_version_is_dead_lettered_as_poison,
    invariant_failure_is_dead_lettered_immediately,
    handler_panic_is_a_failed_attempt,
    handler_timeout_is_a_failed_attempt,
    swallowed_sql_error_is_never_acknowledged_as_applied,
    raw_commit_is_never_acknowledged_as_applied,
    raw_rollback_is_never_acknowledged_as_applied,
    failure_in_a_batch_dead_letters_only_that_message,
    swallowed_error_in_a_batch_dead_letters_only_that_message,
    panic_in_a_batch_dead_letters_only_that_message,
    failing_batch_is_bisected_down_to_the_bad_message,
    dead_lettered_id_is_handled_when_republished,
    infrastructure_failure_spends_no_attempt,
    persistent_failure_is_retried_no_faster_than_its_delays,
    delayed_retries_block_no_other_message_or_fail_readiness,
}

async fn exhausted_message_is_dead_lettered_with_diagnostics<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Fail);
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1))).await?;
    let mut sent = message(&id(1)).with_type("order.created").with_key("order-1");
    sent.aggregate_id = Some("order-1".into());
    sent.headers.append("foreign", HeaderValue::Bool(true));
    let before = now_utc() - Duration::from_secs(5);
    ctx.send(sent.clone()).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::DeadLettered, 1)?;
    consumer.expect_count(Outcome::Retried, 2)?;
    consumer.expect_count(Outcome::Applied, 0)?;
    ctx.stop(consumer).await?;
    ensure!(probe.calls_of(&id(1)) == 3, "{} calls", probe.calls_of(&id(1)));
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    let expected = ctx.sandbox.expected(&sent);
    ensure!(
        dead_letter.id == expected.id && dead_letter.body == expected.body && dead_letter.key == expected.key,
        "{dead_letter:?}"
    );
    let foreign = expected.headers.get("foreign");
    ensure!(
        foreign.is_some() && dead_letter.headers.get("foreign") == foreign,
        "a producer's header was removed or changed"
    );
    for (name, value) in [
        (header::CONSUMER, CONSUMER),
        (header::MESSAGE_ID, &id(1)),
        (header::EVENT_TYPE, "order.created"),
        (header::AGGREGATE_ID, "order-1"),
        (header::CLASS, "transient"),
    ] {
        let found = text(&dead_letter, name);
        ensure!(found == value, "{name} is {found:?}");
    }
    ctx.expect_attempts(&dead_letter, 3)?;
    ensure!(!text(&dead_letter, header::DESTINATION).is_empty(), "no original destination");
    let first = OffsetDateTime::parse(&text(&dead_letter, header::FIRST_FAILED_AT), &Rfc3339)?;
    let last = OffsetDateTime::parse(&text(&dead_letter, header::LAST_FAILED_AT), &Rfc3339)?;
    let after = now_utc() + Duration::from_secs(5);
    ensure!(before < first && first < last && last < after, "failed from {first} to {last}");
    ctx.expect_each_once(ids(0..0)).await?;
    let failures = ctx.database.failures().await?;
    ensure!(failures == 0, "{failures} failures remain after dead-lettering");
    Ok(())
}

async fn original_stays_unsettled_until_its_dead_letter_is_confirmed<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Invariant);
    let script = Script::record().at(ctx.dead_letter_seam(), Side::After, 0, Fault::Delay);
    let consumer = ctx.start_scripted(ctx.scripted_consumer(&probe, &script).await?, &script).await?;
    ctx.send(message(&id(1))).await?;
    ctx.within("the dead letter to be stored", script.delayed()).await?;
    tokio::time::sleep(ctx.sandbox.quiet()).await;
    let depth = ctx.depth().await?;
    ensure!(depth.total() == 1, "the original was acknowledged before its dead letter was confirmed");
    script.release();
    ctx.stop_when_empty(consumer).await?;
    ctx.dead_letters(1).await.map(drop)
}

/// The dead letter is stored but unconfirmed. A second copy is acceptable; losing the original is not.
async fn unconfirmed_dead_letter_is_resent<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Invariant);
    let script = Script::record().at(ctx.dead_letter_seam(), Side::After, 0, Fault::LoseAnswer);
    let consumer = ctx.start_scripted(ctx.scripted_consumer(&probe, &script).await?, &script).await?;
    ctx.send(message(&id(1))).await?;
    ctx.stop_when_empty(consumer).await?;
    for dead_letter in ctx.dead_letters(ctx.copies_if_repeated()).await? {
        ensure!(dead_letter.id.as_deref() == Some(id(1).as_bytes()), "the copies have different ids");
    }
    Ok(())
}

async fn poison_message_is_dead_lettered_immediately<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    ctx.send_ids(0..3).await?;
    ctx.send(Message::new("poison").with_id("bad")).await?;
    ctx.send_ids(3..6).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Retried, 0)?;
    ctx.stop(consumer).await?;
    ensure!(probe.calls_of("bad") == 0, "the handler ran for a message that failed to decode");
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    ensure!(
        text(&dead_letter, header::CLASS) == "poison",
        "the class is {}",
        text(&dead_letter, header::CLASS)
    );
    ensure!(
        text(&dead_letter, header::ERROR) == "broken\\u{0} body",
        "{}",
        text(&dead_letter, header::ERROR)
    );
    ctx.expect_attempts(&dead_letter, 1)?;
    ensure!(dead_letter.body.as_deref() == Some(b"poison"), "the body is {:?}", dead_letter.body);
    ctx.expect_each_once(ids(0..6)).await
}

async fn unknown_type_or_version_is_dead_lettered_as_poison<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let router = Router::new().on("order.created", 1, Single(std::sync::Arc::clone(&probe)));
    let consumer = ctx.start(ctx.consumer_of(router, &Script::record()).await?).await?;
    for (name, event_type, version) in [
        ("good", Some("order.created"), Some("1")),
        ("no type", None, Some("1")),
        ("type", Some("order.eaten"), Some("1")),
        ("no version", Some("order.created"), None),
        ("version", Some("order.created"), Some("9")),
    ] {
        let mut message = message(name);
        message.event_type = event_type.map(str::to_owned);
        message.schema_version = version.map(str::to_owned);
        ctx.send(message).await?;
    }
    ctx.stop_when_empty(consumer).await?;
    for dead_letter in ctx.dead_letters(4).await? {
        ensure!(text(&dead_letter, header::CLASS) == "poison", "{dead_letter:?}");
        let error = text(&dead_letter, header::ERROR);
        ensure!(error.contains("handler for") || error.contains("has no"), "the reason is {error:?}");
    }
    ctx.expect_each_once(["good"]).await
}

async fn invariant_failure_is_dead_lettered_immediately<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if call.id == id(3) { Step::Invariant } else { Step::Apply });
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send_ids(0..6).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Retried, 0)?;
    ctx.stop(consumer).await?;
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    ensure!(text(&dead_letter, header::CLASS) == "invariant", "{dead_letter:?}");
    ensure!(text(&dead_letter, header::ERROR) == "no such order", "{dead_letter:?}");
    ctx.expect_each_once(ids(0..6).into_iter().filter(|known| *known != id(3))).await
}

async fn handler_panic_is_a_failed_attempt<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    fails_once(ctx, Step::Panic, None).await
}

async fn handler_timeout_is_a_failed_attempt<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    // Long enough for most other calls on a slow machine.
    fails_once(ctx, Step::Hang, Some(Duration::from_secs(2))).await
}

/// One message fails its first call, without batching. On a slow machine any call can time out, so a test with a
/// timeout allows many retries.
async fn fails_once<S: InboxStore>(
    ctx: TestContext<S>,
    failure: Step,
    deadline: Option<Duration>,
) -> TestResult {
    let step = move |bad: bool| if bad { failure.clone() } else { Step::Apply };
    let probe = ctx.probe(move |call| step(call.id == id(2) && call.nth == 1));
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1).deadline(deadline));
    let consumer = match deadline {
        None => ctx.start(setup).await?,
        Some(_) => ctx.start_with(setup, RetryPolicy::new([Duration::from_millis(200); 50])?).await?,
    };
    ctx.send_ids(0..6).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 6)?;
    let (calls, retried) = (probe.calls().len(), consumer.metrics.outcome(Outcome::Retried));
    ensure!(probe.calls_of(&id(2)) > 1 && retried > 0, "{calls} calls, {retried} retries");
    ensure!(deadline.is_some() || (calls, retried) == (7, 1), "{calls} calls, {retried} of them failed");
    ensure!(consumer.health.is_alive(), "{:?}", consumer.health.not_alive());
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..6)).await?;
    ctx.expect_no_dead_letters().await
}

async fn swallowed_sql_error_is_never_acknowledged_as_applied<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    never_applied(ctx, Step::Swallow, 0).await
}

/// The handler's COMMIT may have stored its claim and effect. The message is still dead-lettered.
async fn raw_commit_is_never_acknowledged_as_applied<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    never_applied(ctx, Step::Raw("COMMIT"), 1).await
}

async fn raw_rollback_is_never_acknowledged_as_applied<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    never_applied(ctx, Step::Raw("ROLLBACK"), 0).await
}

async fn never_applied<S: InboxStore>(ctx: TestContext<S>, failure: Step, max_effects: usize) -> TestResult {
    let swallows = matches!(failure, Step::Swallow);
    let step = move |bad: bool| if bad { failure.clone() } else { Step::Apply };
    let probe = ctx.probe(move |call| step(call.id == "bad"));
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1))).await?;
    ctx.send_ids(0..3).await?;
    ctx.send(message("bad")).await?;
    ctx.send_ids(3..6).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 6)?;
    ctx.stop(consumer).await?;
    let effects = ctx.database.effects().await?;
    let bad = effects.iter().filter(|effect| effect.id == b"bad").count();
    ensure!(bad <= max_effects, "{bad} effects of a handler that broke its transaction");
    let error = text(&ctx.dead_letters(1).await?[0], header::ERROR);
    // A failed statement aborts the transaction on some databases and ends it on others.
    let ignored = swallows && error.contains("a handler ignored a failed statement");
    ensure!(ignored || error.contains("a handler ended the transaction"), "it failed with {error:?}");
    let ids = ids(0..6).into_iter().chain((0..bad).map(|_| "bad".to_owned()));
    ctx.expect_each_once(ids).await
}

async fn failure_in_a_batch_dead_letters_only_that_message<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    one_message_of_a_batch_fails(ctx, Step::Fail).await
}

async fn swallowed_error_in_a_batch_dead_letters_only_that_message<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    one_message_of_a_batch_fails(ctx, Step::Swallow).await
}

async fn panic_in_a_batch_dead_letters_only_that_message<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    one_message_of_a_batch_fails(ctx, Step::Panic).await
}

async fn one_message_of_a_batch_fails<S: InboxStore>(ctx: TestContext<S>, failure: Step) -> TestResult {
    let step = move |bad: bool| if bad { failure.clone() } else { Step::Apply };
    let probe = ctx.probe(move |call| step(call.id == id(23)));
    ctx.send_ids(0..50).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1))).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 49)?;
    consumer.expect_count(Outcome::Retried, 2)?;
    consumer.expect_count(Outcome::DeadLettered, 1)?;
    consumer.expect_count(Outcome::Duplicate, 0)?;
    ctx.stop(consumer).await?;
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    ensure!(dead_letter.id.as_deref() == Some(id(23).as_bytes()), "dead-lettered {:?}", dead_letter.id);
    ctx.expect_attempts(&dead_letter, 3)?;
    ctx.expect_each_once(ids(0..50).into_iter().filter(|known| *known != id(23))).await
}

async fn failing_batch_is_bisected_down_to_the_bad_message<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if call.id == id(7) { Step::Invariant } else { Step::Apply });
    ctx.send_ids(0..16).await?;
    let setup = ctx.batch_consumer(&probe).await?.set(|consumer| consumer.lanes(1));
    let consumer = ctx.start(setup).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 15)?;
    consumer.expect_count(Outcome::DeadLettered, 1)?;
    ctx.stop(consumer).await?;
    let batches = probe.batches();
    ensure!(batches.iter().any(|size| *size > 1), "no batch had more than one message: {batches:?}");
    ensure!(batches.contains(&1), "the bad message was never isolated: {batches:?}");
    ctx.dead_letters(1).await?;
    ctx.expect_each_once(ids(0..16).into_iter().filter(|known| *known != id(7))).await
}

/// A dead-lettered message has no inbox record, and its attempt count restarts.
async fn dead_lettered_id_is_handled_when_republished<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Invariant } else { Step::Apply });
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1))).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_empty().await?;
    for _ in 0..2 {
        ctx.send(message(&id(1))).await?;
        ctx.until_empty().await?;
    }
    consumer.expect_count(Outcome::DeadLettered, 1)?;
    consumer.expect_count(Outcome::Applied, 1)?;
    consumer.expect_count(Outcome::Duplicate, 1)?;
    ctx.stop(consumer).await?;
    ctx.dead_letters(1).await?;
    ctx.expect_each_once(ids(1..2)).await
}

async fn infrastructure_failure_spends_no_attempt<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    // Fails more often than the attempt limit allows, and until health has reported it.
    let unavailable = Arc::new(AtomicBool::new(true));
    let is_down = Arc::clone(&unavailable);
    let probe = ctx.probe(move |call| match call.nth < 6 || is_down.load(Ordering::SeqCst) {
        true => Step::Infrastructure,
        false => Step::Apply,
    });
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1))).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_not_ready(&consumer, "handler").await?;
    unavailable.store(false, Ordering::SeqCst);
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 1)?;
    consumer.expect_count(Outcome::Retried, 0)?;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    let failures = ctx.database.failures().await?;
    ensure!(failures == 0, "{failures} attempts were consumed");
    ctx.expect_each_once(ids(1..2)).await
}

async fn persistent_failure_is_retried_no_faster_than_its_delays<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let probe = ctx.probe(|call| if call.id == "bad" { Step::Fail } else { Step::Apply });
    let delay = Duration::from_millis(500);
    let policy = RetryPolicy::new([delay; 100])?;
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_with(setup, policy).await?;
    ctx.send(message("bad")).await?;
    for number in 0..60 {
        ctx.send(message(&id(number))).await?;
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    ctx.until_effects(60).await?;
    let redelivered = consumer.metrics.count(metric::MESSAGES, "outcome=retried;");
    ctx.stop(consumer).await?;
    let starts: Vec<_> =
        probe.calls().into_iter().filter(|call| call.id == "bad").map(|call| call.at).collect();
    ensure!(starts.len() >= 2, "only {} attempts", starts.len());
    ensure!(redelivered <= u64::try_from(starts.len())?, "more retries than calls");
    for pair in starts.windows(2) {
        let waited = pair[1].saturating_sub(pair[0]);
        ensure!(waited >= delay.mul_f64(0.9), "retried after {waited:?}");
    }
    ctx.expect_each_once(ids(0..60)).await
}

/// Retries held in the client fill the prefetch window, so the consumer stalls and reports why it is not ready. If the
/// broker or the database delays them, other messages are handled in the meantime.
async fn delayed_retries_block_no_other_message_or_fail_readiness<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    const PREFETCH: u8 = 6;
    let failing = Arc::new(AtomicBool::new(true));
    let fails = Arc::clone(&failing);
    let probe = ctx.probe(move |call| {
        if call.id != "healthy" && fails.load(Ordering::SeqCst) { Step::Fail } else { Step::Apply }
    });
    // All must fail before the first retry is due.
    let delay = ctx.delay() * 2;
    let policy = RetryPolicy::new([delay; 1000])?.with_max_local_delay(delay);
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(1));
    let broker = ctx.sandbox.connect().await?;
    let subscription = ctx.subscription.clone().with_retry(policy).with_prefetch(PREFETCH.into())?;
    let held = !ctx.stores_failures()
        && matches!(broker.source(&subscription).await?.capabilities().delay, Delay::Held { .. });
    let consumer = ctx.start_on(setup, broker, subscription).await?;
    ctx.send_ids(0..PREFETCH.into()).await?;
    ctx.until_outcome(&consumer, Outcome::Retried, u64::from(PREFETCH)..).await?;
    ctx.send(message("healthy")).await?;
    if held {
        ctx.until_not_ready(&consumer, "prefetch").await?;
        ensure!(consumer.health.is_alive(), "a full prefetch window must not fail liveness");
    } else {
        ctx.until_effects(1).await?;
    }
    failing.store(false, Ordering::SeqCst);
    if ctx.stores_failures() {
        ctx.database.end_delays().await?;
    }
    ctx.sandbox.pass(delay).await;
    ctx.until_empty().await?;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    ctx.expect_each_once(ids(0..PREFETCH.into()).into_iter().chain(["healthy".to_owned()])).await
}

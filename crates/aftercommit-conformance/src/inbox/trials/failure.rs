//! Handler failures of every kind.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use aftercommit_core::dead_letter::header;
use aftercommit_core::{Delay, HeaderValue, Message, RetryPolicy};
use aftercommit_inbox::{InboxStore, Outcome, Router, metric};

use crate::faults::{Fault, Script, Side};
use crate::inbox::case::cases;
use crate::inbox::context::{CONSUMER, TestContext, TestResult, ensure, id, ids, message, text, until};
use crate::inbox::probe::{Single, Step};

cases! { "failure" where InboxStore:
    attempts_used_up_are_parked_with_diagnostics,
    the_original_outlives_the_answer_about_its_letter,
    a_letter_without_an_answer_is_sent_again,
    poison_is_parked_at_once,
    an_unknown_type_or_version_is_parked_at_once,
    an_invariant_is_parked_at_once,
    a_panic_is_a_failed_attempt,
    a_handler_beyond_its_deadline_is_a_failed_attempt,
    a_swallowed_sql_error_is_never_confirmed_as_applied,
    a_raw_commit_is_never_confirmed_as_applied,
    a_raw_rollback_is_never_confirmed_as_applied,
    one_failure_of_fifty_costs_one_message,
    one_swallowed_error_of_fifty_costs_one_message,
    one_panic_of_fifty_costs_one_message,
    a_batch_handler_is_halved_down_to_the_bad_message,
    a_parked_id_that_comes_again_is_handled_anew,
    infrastructure_costs_no_attempt,
    h26_an_always_failing_message_is_bounded_by_its_delays,
    messages_that_wait_hold_up_no_other_or_it_says_so,
}

async fn attempts_used_up_are_parked_with_diagnostics<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Fail);
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1))).await?;
    let mut sent = message(&id(1)).with_type("order.created").with_key("order-1");
    sent.aggregate_id = Some("order-1".into());
    sent.headers.append("foreign", HeaderValue::Bool(true));
    let before = OffsetDateTime::now_utc() - Duration::from_secs(5);
    ctx.send(sent.clone()).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Parked, 1)?;
    consumer.counted(Outcome::Retried, 2)?;
    consumer.counted(Outcome::Applied, 0)?;
    ctx.stop(consumer).await?;
    ensure!(probe.calls_of(&id(1)) == 3, "{} calls", probe.calls_of(&id(1)));
    let letter = ctx.letters(1).await?.remove(0);
    let expected = ctx.stage.expected(&sent);
    ensure!(
        letter.id == expected.id && letter.body == expected.body && letter.key == expected.key,
        "{letter:?}"
    );
    let foreign = expected.headers.get("foreign");
    ensure!(
        foreign.is_some() && letter.headers.get("foreign") == foreign,
        "a producer's header was removed or changed"
    );
    for (name, value) in [
        (header::CONSUMER, CONSUMER),
        (header::MESSAGE_ID, &id(1)),
        (header::EVENT_TYPE, "order.created"),
        (header::AGGREGATE_ID, "order-1"),
        (header::CLASS, "transient"),
    ] {
        let found = text(&letter, name);
        ensure!(found == value, "{name} is {found:?}");
    }
    ensure!(ctx.attempts(&letter, 3), "{:?} attempts", letter.headers.get(header::ATTEMPTS));
    ensure!(!text(&letter, header::DESTINATION).is_empty(), "no original destination");
    let first = OffsetDateTime::parse(&text(&letter, header::FIRST_FAILED_AT), &Rfc3339)?;
    let last = OffsetDateTime::parse(&text(&letter, header::LAST_FAILED_AT), &Rfc3339)?;
    let after = OffsetDateTime::now_utc() + Duration::from_secs(5);
    ensure!(before < first && first < last && last < after, "failed from {first} to {last}");
    ctx.each_once(ids(0..0)).await?;
    let failures = ctx.ledger.failures().await?;
    ensure!(failures == 0, "{failures} failures remain after dead-lettering");
    Ok(())
}

async fn the_original_outlives_the_answer_about_its_letter<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Invariant);
    let script = Script::record().at(ctx.dead_letter_seam(), Side::After, 0, Fault::Delay);
    let consumer = ctx.start_scripted(ctx.scripted_consumer(&probe, &script).await?, &script).await?;
    ctx.send(message(&id(1))).await?;
    ctx.within("the dead letter to be stored", script.delayed()).await?;
    tokio::time::sleep(ctx.stage.quiet()).await;
    let depth = ctx.depth().await?;
    ensure!(depth.total() == 1, "the original was acknowledged before its dead letter was confirmed");
    script.release();
    ctx.until_empty().await?;
    ctx.stop(consumer).await?;
    ctx.letters(1).await.map(drop)
}

/// The dead letter is stored but unconfirmed. A second copy is acceptable; losing the original is not.
async fn a_letter_without_an_answer_is_sent_again<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Invariant);
    let script = Script::record().at(ctx.dead_letter_seam(), Side::After, 0, Fault::LoseAnswer);
    let consumer = ctx.start_scripted(ctx.scripted_consumer(&probe, &script).await?, &script).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_empty().await?;
    ctx.stop(consumer).await?;
    for letter in ctx.letters(ctx.copies_if_repeated()).await? {
        ensure!(letter.id.as_deref() == Some(id(1).as_bytes()), "the copies have different ids");
    }
    Ok(())
}

async fn poison_is_parked_at_once<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    ctx.send_ids(0..3).await?;
    ctx.send(Message::new("poison").with_id("bad")).await?;
    ctx.send_ids(3..6).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Retried, 0)?;
    ctx.stop(consumer).await?;
    ensure!(probe.calls_of("bad") == 0, "the handler ran for a message that failed to decode");
    let letter = ctx.letters(1).await?.remove(0);
    ensure!(text(&letter, header::CLASS) == "poison", "the class is {}", text(&letter, header::CLASS));
    ensure!(text(&letter, header::ERROR) == "broken\\u{0} body", "{}", text(&letter, header::ERROR));
    ensure!(ctx.attempts(&letter, 1), "{:?} attempts", letter.headers.get(header::ATTEMPTS));
    ensure!(letter.body.as_deref() == Some(b"poison"), "the body is {:?}", letter.body);
    ctx.each_once(ids(0..6)).await
}

async fn an_unknown_type_or_version_is_parked_at_once<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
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
    ctx.until_empty().await?;
    ctx.stop(consumer).await?;
    for letter in ctx.letters(4).await? {
        ensure!(text(&letter, header::CLASS) == "poison", "{letter:?}");
        let error = text(&letter, header::ERROR);
        ensure!(error.contains("handler for") || error.contains("has no"), "the reason is {error:?}");
    }
    ctx.each_once(["good"]).await
}

async fn an_invariant_is_parked_at_once<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if call.id == id(3) { Step::Invariant } else { Step::Apply });
    let consumer = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.send_ids(0..6).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Retried, 0)?;
    ctx.stop(consumer).await?;
    let letter = ctx.letters(1).await?.remove(0);
    ensure!(text(&letter, header::CLASS) == "invariant", "{letter:?}");
    ensure!(text(&letter, header::ERROR) == "no such order", "{letter:?}");
    ctx.each_once(ids(0..6).into_iter().filter(|known| *known != id(3))).await
}

async fn a_panic_is_a_failed_attempt<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    fails_once(ctx, Step::Panic, None).await
}

async fn a_handler_beyond_its_deadline_is_a_failed_attempt<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    // Long enough for most other calls on a slow machine.
    fails_once(ctx, Step::Hang, Some(Duration::from_secs(2))).await
}

/// One message fails its first call, without batching. On a slow machine any call can time out, so a test with a
/// timeout allows many retries.
async fn fails_once<S: InboxStore>(ctx: TestContext<S>, how: Step, deadline: Option<Duration>) -> TestResult {
    let step = move |bad: bool| if bad { how.clone() } else { Step::Apply };
    let probe = ctx.probe(move |call| step(call.id == id(2) && call.nth == 1));
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1).deadline(deadline));
    let consumer = match deadline {
        None => ctx.start(setup).await?,
        Some(_) => ctx.start_with(setup, RetryPolicy::new([Duration::from_millis(200); 50])?).await?,
    };
    ctx.send_ids(0..6).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Applied, 6)?;
    let (calls, retried) = (probe.calls().len(), consumer.metrics.outcome(Outcome::Retried));
    ensure!(probe.calls_of(&id(2)) > 1 && retried > 0, "{calls} calls, {retried} retries");
    ensure!(deadline.is_some() || (calls, retried) == (7, 1), "{calls} calls, {retried} of them failed");
    ensure!(consumer.health.is_alive(), "{:?}", consumer.health.not_alive());
    ctx.stop(consumer).await?;
    ctx.each_once(ids(0..6)).await?;
    ctx.expect_no_letters().await
}

async fn a_swallowed_sql_error_is_never_confirmed_as_applied<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    never_applied(ctx, Step::Swallow, 0).await
}

/// The handler's COMMIT may have stored its claim and effect. The message is still dead-lettered.
async fn a_raw_commit_is_never_confirmed_as_applied<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    never_applied(ctx, Step::Raw("COMMIT"), 1).await
}

async fn a_raw_rollback_is_never_confirmed_as_applied<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    never_applied(ctx, Step::Raw("ROLLBACK"), 0).await
}

async fn never_applied<S: InboxStore>(ctx: TestContext<S>, how: Step, max_effects: usize) -> TestResult {
    let swallows = matches!(how, Step::Swallow);
    let step = move |bad: bool| if bad { how.clone() } else { Step::Apply };
    let probe = ctx.probe(move |call| step(call.id == "bad"));
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1))).await?;
    ctx.send_ids(0..3).await?;
    ctx.send(message("bad")).await?;
    ctx.send_ids(3..6).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Applied, 6)?;
    ctx.stop(consumer).await?;
    let effects = ctx.ledger.effects().await?;
    let bad = effects.iter().filter(|effect| effect.id == b"bad").count();
    ensure!(bad <= max_effects, "{bad} effects of a handler that broke its transaction");
    let error = text(&ctx.letters(1).await?[0], header::ERROR);
    // A failed statement aborts the transaction on some databases and ends it on others.
    let ignored = swallows && error.contains("a handler ignored a failed statement");
    ensure!(ignored || error.contains("a handler ended the transaction"), "it failed with {error:?}");
    let ids = ids(0..6).into_iter().chain((0..bad).map(|_| "bad".to_owned()));
    ctx.each_once(ids).await
}

async fn one_failure_of_fifty_costs_one_message<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    one_of_fifty(ctx, Step::Fail).await
}

async fn one_swallowed_error_of_fifty_costs_one_message<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    one_of_fifty(ctx, Step::Swallow).await
}

async fn one_panic_of_fifty_costs_one_message<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    one_of_fifty(ctx, Step::Panic).await
}

async fn one_of_fifty<S: InboxStore>(ctx: TestContext<S>, how: Step) -> TestResult {
    let step = move |bad: bool| if bad { how.clone() } else { Step::Apply };
    let probe = ctx.probe(move |call| step(call.id == id(23)));
    ctx.send_ids(0..50).await?;
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1))).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Applied, 49)?;
    consumer.counted(Outcome::Retried, 2)?;
    consumer.counted(Outcome::Parked, 1)?;
    consumer.counted(Outcome::Duplicate, 0)?;
    ctx.stop(consumer).await?;
    let letter = ctx.letters(1).await?.remove(0);
    ensure!(letter.id.as_deref() == Some(id(23).as_bytes()), "dead-lettered {:?}", letter.id);
    ensure!(ctx.attempts(&letter, 3), "{:?} attempts", letter.headers.get(header::ATTEMPTS));
    ctx.each_once(ids(0..50).into_iter().filter(|known| *known != id(23))).await
}

async fn a_batch_handler_is_halved_down_to_the_bad_message<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if call.id == id(7) { Step::Invariant } else { Step::Apply });
    ctx.send_ids(0..16).await?;
    let setup = ctx.batch_consumer(&probe).await?.set(|consumer| consumer.lanes(1));
    let consumer = ctx.start(setup).await?;
    ctx.until_empty().await?;
    consumer.counted(Outcome::Applied, 15)?;
    consumer.counted(Outcome::Parked, 1)?;
    ctx.stop(consumer).await?;
    let batches = probe.batches();
    ensure!(batches.iter().any(|size| *size > 1), "no batch had more than one message: {batches:?}");
    ensure!(batches.contains(&1), "the bad message was never isolated: {batches:?}");
    ctx.letters(1).await?;
    ctx.each_once(ids(0..16).into_iter().filter(|known| *known != id(7))).await
}

/// A dead-lettered message has no inbox record, and its attempt count restarts.
async fn a_parked_id_that_comes_again_is_handled_anew<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Invariant } else { Step::Apply });
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1))).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_empty().await?;
    for _ in 0..2 {
        ctx.send(message(&id(1))).await?;
        ctx.until_empty().await?;
    }
    consumer.counted(Outcome::Parked, 1)?;
    consumer.counted(Outcome::Applied, 1)?;
    consumer.counted(Outcome::Duplicate, 1)?;
    ctx.stop(consumer).await?;
    ctx.letters(1).await?;
    ctx.each_once(ids(1..2)).await
}

async fn infrastructure_costs_no_attempt<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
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
    consumer.counted(Outcome::Applied, 1)?;
    consumer.counted(Outcome::Retried, 0)?;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    let failures = ctx.ledger.failures().await?;
    ensure!(failures == 0, "{failures} attempts were consumed");
    ctx.each_once(ids(1..2)).await
}

async fn h26_an_always_failing_message_is_bounded_by_its_delays<S: InboxStore>(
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
    ctx.each_once(ids(0..60)).await
}

/// Retries held in the client fill the prefetch window, so the consumer stalls and reports why it is not ready. If the
/// broker or the database delays them, other messages are handled in the meantime.
async fn messages_that_wait_hold_up_no_other_or_it_says_so<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    const PREFETCH: u8 = 6;
    let failing = Arc::new(AtomicBool::new(true));
    let fails = Arc::clone(&failing);
    let probe =
        ctx.probe(
            move |call| {
                if call.id != "well" && fails.load(Ordering::SeqCst) { Step::Fail } else { Step::Apply }
            },
        );
    // All must fail before the first retry is due.
    let delay = ctx.delay() * 2;
    let policy = RetryPolicy::new([delay; 1000])?.with_max_local_delay(delay);
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(1));
    let broker = ctx.stage.connect().await?;
    let subscription = ctx.subscription.clone().with_retry(policy).with_prefetch(PREFETCH.into())?;
    let held = !ctx.stores_failures()
        && matches!(broker.source(&subscription).await?.capabilities().delay, Delay::Held { .. });
    let consumer = ctx.start_on(setup, broker, subscription).await?;
    ctx.send_ids(0..PREFETCH.into()).await?;
    let have_failed = || consumer.metrics.outcome(Outcome::Retried) >= u64::from(PREFETCH);
    ctx.within("all messages to fail", until(have_failed)).await?;
    ctx.send(message("well")).await?;
    if held {
        ctx.until_not_ready(&consumer, "prefetch").await?;
        ensure!(consumer.health.is_alive(), "a full prefetch window must not fail liveness");
    } else {
        ctx.until_effects(1).await?;
    }
    failing.store(false, Ordering::SeqCst);
    if ctx.stores_failures() {
        ctx.ledger.end_delays().await?;
    }
    ctx.stage.pass(delay).await;
    ctx.until_empty().await?;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    ctx.each_once(ids(0..PREFETCH.into()).into_iter().chain(["well".to_owned()])).await
}

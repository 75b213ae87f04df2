//! Retry timing, retry tiers and the dead-letter callback.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{
    BoxError, Delay, Destination, FailureClass, HeaderValue, Headers, IdPolicy, Message, MissingId,
    RetryPolicy, Subscription,
};
use aftercommit_inbox::{DeadLettered, InboxStore, Outcome};
use parking_lot::Mutex;

use crate::faults::{Fault, Script, Side};
use crate::inbox::case::cases;
use crate::inbox::context::{TOPIC, TestContext, TestResult, ensure, id, ids, message, text, until};
use crate::inbox::probe::{Call, Step};

cases! { "retry" where InboxStore:
    message_is_retried_unchanged_after_each_delay_then_dead_lettered,
    replayed_message_equals_its_first_delivery,
    attempt_limit_applies_to_messages_without_an_id,
    retries_delayed_by_the_broker_use_no_prefetch_slot,
    retry_reaches_only_its_own_consumer [Copies],
    only_failure_classes_with_delays_are_retried,
    on_dead_letter_runs_once_per_confirmed_dead_letter,
    former_tiers_are_drained_after_a_policy_change,
}

/// Declares a subscription whose delays all use retry tiers, if the broker has them.
pub(super) async fn with_tiers<S: InboxStore>(
    ctx: &TestContext<S>,
    delays: &[Duration],
) -> Result<Subscription, BoxError> {
    let policy = RetryPolicy::new(delays)?.with_max_local_delay(Duration::ZERO);
    let subscription = ctx.subscription.clone().with_retry(policy);
    ctx.broker.declare(&subscription).await?;
    Ok(subscription)
}

/// Whether retries are copied to a tier instead of being delayed in the source or the database.
pub(super) fn has_tiers<S: InboxStore>(ctx: &TestContext<S>, subscription: &Subscription) -> bool {
    let tiers = subscription.retry.tiers();
    !ctx.stores_failures()
        && tiers.into_iter().all(|tier| ctx.broker.again(subscription, Message::default(), tier).is_some())
}

async fn message_is_retried_unchanged_after_each_delay_then_dead_lettered<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let short = ctx.delay() / 4;
    let delays = [short, short, 2 * short];
    let subscription = with_tiers(&ctx, &delays).await?;
    let probe = ctx.probe(|call| if call.id == "bad" { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_as(setup, subscription.clone()).await?;
    let mut sent = Message::new(&b"\x00\xffbody"[..]).with_id("bad").with_type("order.created").with_key("k");
    sent.headers.append("foreign", HeaderValue::Bool(true));
    sent.headers.append("other", HeaderValue::text("b\u{e4}h"));
    ctx.send(sent.clone()).await?;
    ctx.send_ids(0..5).await?;
    ctx.until_outcome(&consumer, Outcome::DeadLettered, 1..=1).await?;
    consumer.expect_count(Outcome::Retried, 3)?;
    ctx.stop_when_empty(consumer).await?;

    let calls = probe.calls_with_messages("bad");
    ensure!(calls.len() == 4, "the handler ran {} times", calls.len());
    for (pair, delay) in calls.windows(2).zip(delays) {
        let waited = pair[1].0.at.saturating_sub(pair[0].0.at);
        // Jitter shortens a delay by up to a tenth.
        ensure!(waited >= delay.mul_f64(0.9), "retried after {waited:?}, expected {delay:?}");
    }
    let expected = ctx.sandbox.expected(&sent);
    for (call, received) in &calls {
        expect_unchanged(&expected, received).map_err(|error| format!("attempt {}: {error}", call.nth))?;
        ensure!(
            received.origin == calls[0].1.origin,
            "attempt {}: the origin is {:?}",
            call.nth,
            received.origin
        );
        let failed = i64::try_from(call.nth)? - 1;
        let attempts = received.headers.get(header::ATTEMPTS);
        match has_tiers(&ctx, &subscription) && failed > 0 {
            true => ctx.expect_attempts(received, failed)?,
            false => ensure!(attempts.is_none(), "unexpected attempts header {attempts:?} without a tier"),
        }
    }
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    expect_unchanged(&expected, &dead_letter)?;
    ctx.expect_attempts(&dead_letter, 4)?;
    ensure!(text(&dead_letter, header::CLASS) == "transient", "{dead_letter:?}");
    let origin = &calls[0].1.origin;
    for (name, first) in [
        (header::DESTINATION, Some(&origin.destination)),
        (header::ROUTING_KEY, origin.routing_key.as_ref()),
        (header::POSITION, origin.position.as_ref()),
    ] {
        let reported = text(&dead_letter, name);
        ensure!(reported == first.map_or("", String::as_str), "{name}: expected {first:?}, got {reported:?}");
    }
    ctx.expect_each_once(ids(0..5)).await
}

async fn replayed_message_equals_its_first_delivery<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let subscription = with_tiers(&ctx, &[ctx.delay() / 4]).await?;
    let probe = ctx.probe(|call| if call.nth < 3 { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_as(setup, subscription.clone()).await?;
    let mut sent = message("bad").with_type("order.created").with_key("k");
    sent.native = ctx.sandbox.native();
    sent.headers.append("foreign", HeaderValue::Bool(true));
    sent.headers.append("other", HeaderValue::text("b\u{e4}h"));
    ctx.send(sent).await?;
    ctx.until_outcome(&consumer, Outcome::DeadLettered, 1..=1).await?;

    ctx.replay(&subscription, 1).await?;
    ctx.until_effects(1).await?;
    ctx.stop(consumer).await?;

    let calls = probe.calls_with_messages("bad");
    let [(_, first), _, (_, replayed)] = &calls[..] else {
        return Err(format!("{} calls", calls.len()).into());
    };
    expect_unchanged(first, replayed)?;
    // Pulsar's properties have no order.
    let sorted = |headers: &Headers| -> BTreeMap<_, _> {
        headers.iter().map(|(name, value)| (name.to_owned(), value.clone())).collect()
    };
    let metadata =
        |message: &Message| (message.origin.clone(), sorted(&message.headers), sorted(&message.native));
    let (first, replayed) = (metadata(first), metadata(replayed));
    ensure!(replayed == first, "the replay has {replayed:?}, the first delivery had {first:?}");
    Ok(())
}

fn expect_unchanged(expected: &Message, received: &Message) -> TestResult {
    ensure!(received.id == expected.id, "the id is {:?}", received.id);
    ensure!(received.body == expected.body, "the body is {:?}", received.body);
    ensure!(received.key == expected.key, "the key is {:?}", received.key);
    ensure!(received.event_type == expected.event_type, "the type is {:?}", received.event_type);
    for name in ["foreign", "other"] {
        let (wanted, found) = (expected.headers.get(name), received.headers.get(name));
        ensure!(wanted.is_some() && wanted == found, "the header {name} is {found:?}, it was {wanted:?}");
    }
    Ok(())
}

async fn retries_delayed_by_the_broker_use_no_prefetch_slot<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    const PREFETCH: u16 = 4;
    // Long enough that no retry is due during the test, even on a fast clock.
    let subscription = with_tiers(&ctx, &[ctx.delay() * 100]).await?.with_prefetch(PREFETCH)?;
    let delay = ctx.broker.source(&subscription).await?.capabilities().delay;
    let uses_no_slot =
        ctx.stores_failures() || has_tiers(&ctx, &subscription) || matches!(delay, Delay::Native { .. });
    let waiting = if uses_no_slot { 3 * PREFETCH } else { PREFETCH - 1 };
    let probe = ctx.probe(|call| if call.id == "healthy" { Step::Apply } else { Step::Fail });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(1));
    let consumer = ctx.start_as(setup, subscription).await?;
    ctx.send_ids(0..waiting.into()).await?;
    ctx.until_outcome(&consumer, Outcome::Retried, u64::from(waiting)..).await?;
    ctx.send(message("healthy")).await?;
    ctx.until_effects(1).await?;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    let calls = probe.calls().len();
    ensure!(calls == usize::from(waiting) + 1, "{calls} calls for {waiting} delayed messages and one other");
    ctx.expect_each_once(["healthy"]).await
}

async fn retry_reaches_only_its_own_consumer<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let own = with_tiers(&ctx, &[ctx.delay() / 4]).await?;
    let other = ctx.subscription_of("mailer", TOPIC)?.confirm_new_consumer();
    ctx.broker.declare(&other).await?;
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_as(setup, own).await?;
    let setup = ctx.consumer(&ctx.probe_of("mailer", |_| Step::Apply)).await?;
    let mailer = ctx.start_as(setup, other).await?;
    ctx.send(message(&id(1))).await?;
    // An effect is visible before its consumer counts it.
    let both = || [&consumer, &mailer].iter().all(|consumer| consumer.metrics.outcome(Outcome::Applied) > 0);
    ctx.within("both consumers to apply the message", until(both)).await?;
    tokio::time::sleep(ctx.sandbox.quiet()).await;
    consumer.expect_count(Outcome::Retried, 1)?;
    consumer.expect_count(Outcome::Applied, 1)?;
    mailer.expect_count(Outcome::Applied, 1)?;
    mailer.expect_count(Outcome::Duplicate, 0)?;
    ctx.stop(consumer).await?;
    ctx.stop(mailer).await?;
    ctx.expect_each_once(ids(1..2)).await?;
    ctx.expect_each_once_of("mailer", ids(1..2)).await
}

async fn only_failure_classes_with_delays_are_retried<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let delays = [Duration::from_millis(200); 2];
    let policy = RetryPolicy::new([])?.with_class(FailureClass::Poison, delays)?;
    let step = |call: &Call| match (&*call.id, call.nth) {
        ("late", 1) | ("never", _) => Step::Poison,
        ("gone", _) => Step::Invariant,
        ("unavailable", _) => Step::Fail,
        _ => Step::Apply,
    };
    let probe = ctx.probe(step);
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1));
    let consumer = ctx.start_with(setup, policy).await?;
    for id in ["late", "never", "gone", "unavailable", "healthy"] {
        ctx.send(message(id)).await?;
    }
    // Fails to decode on every attempt.
    ctx.send(Message::new("poison").with_id("broken")).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Retried, 5)?;
    ctx.stop(consumer).await?;
    let calls = ["late", "never", "gone", "unavailable", "broken"].map(|id| probe.calls_of(id));
    ensure!(calls == [2, 3, 1, 1, 0], "late, never, gone, unavailable, broken: {calls:?} calls");
    for dead_letter in ctx.dead_letters(4).await? {
        let id = String::from_utf8_lossy(dead_letter.id.as_deref().unwrap_or_default()).into_owned();
        let (class, attempts) = match &*id {
            "never" | "broken" => ("poison", 3),
            "gone" => ("invariant", 1),
            _ => ("transient", 1),
        };
        ensure!(text(&dead_letter, header::CLASS) == class, "{id}: {dead_letter:?}");
        ctx.expect_attempts(&dead_letter, attempts)?;
    }
    ctx.expect_each_once(["late", "healthy"]).await
}

async fn on_dead_letter_runs_once_per_confirmed_dead_letter<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let notified = Arc::new(Mutex::new(Vec::<DeadLettered>::new()));
    let callback_log = Arc::clone(&notified);
    let names = || -> Vec<String> {
        let notified = notified.lock();
        notified.iter().filter_map(|dead_letter| dead_letter.message_id.clone()).collect()
    };
    let probe = ctx.probe(|call| if call.id == id(9) { Step::Apply } else { Step::Invariant });
    let notify = move |dead_letter: &DeadLettered| callback_log.lock().push(dead_letter.clone());
    // The first confirm is delayed and the second is lost, so that dead letter is stored again.
    let delayed = Script::record().at(ctx.dead_letter_seam(), Side::After, 0, Fault::Delay);
    let script = delayed.at(ctx.dead_letter_seam(), Side::After, 1, Fault::LoseAnswer);
    let setup = ctx.scripted_consumer(&probe, &script).await?.set(|consumer| consumer.on_dead_letter(notify));
    let consumer = ctx.start_scripted(setup, &script).await?;
    ctx.send(message(&id(0))).await?;
    ctx.within("the dead letter to be stored", script.delayed()).await?;
    tokio::time::sleep(ctx.sandbox.quiet()).await;
    ensure!(names().is_empty(), "on_dead_letter ran before the confirm: {:?}", names());
    script.release();
    ctx.within("the on_dead_letter callback", until(|| !names().is_empty())).await?;
    for number in [1, 2, 9] {
        ctx.send(message(&id(number))).await?;
    }
    ctx.stop_when_empty(consumer).await?;
    ctx.dead_letters(2 + ctx.copies_if_repeated()).await?;
    let mut names = names();
    names.sort();
    ensure!(names == ids(0..3), "on_dead_letter ran for {names:?}");
    let destination = if ctx.stores_failures() {
        Destination::new("inbox_failures")
    } else {
        ctx.broker.dead_letter(&ctx.subscription)
    };
    for dead_letter in &*notified.lock() {
        let is_expected = dead_letter.class == FailureClass::Invariant
            && dead_letter.attempts == 1
            && dead_letter.place == destination;
        ensure!(is_expected, "{dead_letter:?}");
    }
    ctx.expect_each_once(ids(9..10)).await
}

/// Two identical messages get three attempts each.
async fn attempt_limit_applies_to_messages_without_an_id<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let subscription = with_tiers(&ctx, &[Duration::from_millis(200); 2]).await?;
    let probe = ctx.probe(|_| Step::Fail);
    let policy = IdPolicy { missing: MissingId::GENERATE, ..IdPolicy::default() };
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1).ids(policy));
    let consumer = ctx.start_as(setup, subscription).await?;
    for _ in 0..2 {
        ctx.send(Message::new("bad")).await?;
    }
    let ended = || consumer.metrics.outcome(Outcome::DeadLettered) == 2 || probe.calls_of("bad") > 6;
    ctx.within("two dead letters", until(ended)).await?;
    ctx.stop(consumer).await?;
    ensure!(probe.calls_of("bad") == 6, "{} attempts", probe.calls_of("bad"));
    ctx.dead_letters(2).await.map(drop)
}

/// Neither new policy has the tier in which the messages wait. With `blocking_keys` there is no tier at all.
async fn former_tiers_are_drained_after_a_policy_change<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let delay = ctx.delay();
    let policies = [
        RetryPolicy::default().blocking_keys(),
        RetryPolicy::new([delay * 2])?.with_max_local_delay(Duration::ZERO),
    ];
    for (numbers, policy) in [0..3, 3..6].into_iter().zip(policies) {
        let old = with_tiers(&ctx, &[delay; 100]).await?;
        let failing = ctx.probe(|_| Step::Fail);
        let consumer = ctx.start_with(ctx.consumer(&failing).await?, old.retry).await?;
        ctx.send_ids(numbers.clone()).await?;
        let are_waiting = || {
            consumer.metrics.outcome(Outcome::Retried) >= 3
                && ids(numbers.clone()).iter().all(|id| failing.calls_of(id) > 0)
        };
        ctx.within("the retries", until(are_waiting)).await?;
        ctx.stop(consumer).await?;

        ctx.broker.declare(&ctx.subscription.clone().with_retry(policy.clone())).await?;
        let applying = ctx.probe(|_| Step::Apply);
        let consumer = ctx.start_with(ctx.consumer(&applying).await?, policy).await?;
        ctx.until_effects(numbers.end).await?;
        ctx.stop_when_empty(consumer).await?;
    }
    ctx.expect_no_dead_letters().await?;
    ctx.expect_each_once(ids(0..6)).await
}

//! Lease mode without takeovers.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aftercommit_core::driver::handling::idempotency_key;
use aftercommit_core::{Failure, Message, RetryPolicy};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::driver::lease::Acquisition;
use aftercommit_inbox::{Consumer, Lease, Outcome, metric};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::faults::{Fault, Script, Seam, Side};
use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, message, until};
use crate::inbox::lease_probe::{Calls, FullStore, HOUR, acquire, entry, key, succeed};
use crate::inbox::probe::Step;

cases! { "lease" where FullStore:
    message_delivered_three_times_is_applied_once,
    retries_share_one_idempotency_key,
    handlers_hold_no_connection,
    heartbeat_extends_the_lease,
    shutdown_completes_a_running_handler,
    running_handler_completes_after_a_connection_loss [Cut],
    database_outage_does_not_repeat_the_effect,
    infrastructure_failure_spends_no_attempt,
    dead_letter_leaves_no_inbox_record_or_live_lease,
    timed_out_call_keeps_its_lease_and_delays_the_retry,
    inbox_records_are_shared_with_transactional_mode,
    failing_completion_does_not_repeat_the_call,
    handlers_that_block_every_thread_keep_their_leases_and_attempt_limits,
    infrastructure_failure_keeps_key_order [Order],
    open_breaker_leases_only_its_probes,
}

/// An effect that blocks until the sender sends `true`.
pub(super) fn gated()
-> (watch::Sender<bool>, impl Fn(Lease) -> BoxFuture<'static, Result<(), Failure>> + Clone) {
    let (open, opened) = watch::channel(false);
    let effect = move |_| -> BoxFuture<'static, _> {
        let mut opened = opened.clone();
        Box::pin(async move { Ok(opened.wait_for(|is_open| *is_open).await.map(drop)?) })
    };
    (open, effect)
}

async fn message_delivered_three_times_is_applied_once<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let (setup, calls) = ctx.leased(succeed).await?;
    let consumer = ctx.start(setup).await?;
    for _ in 0..3 {
        ctx.send(message(&id(1))).await?;
        ctx.until_empty().await?;
    }
    consumer.expect_count(Outcome::Applied, 1)?;
    consumer.expect_count(Outcome::Duplicate, 2)?;
    ctx.stop(consumer).await?;
    let calls = calls.all();
    ensure!(
        matches!(&calls[..], [only] if only.message_id().as_str() == id(1) && !only.may_have_run()),
        "{calls:?}"
    );
    ctx.expect_each_once(ids(1..2)).await
}

async fn retries_share_one_idempotency_key<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let flaky =
        async |lease: Lease| if lease.attempt() < 3 { Err(Failure::transient("503")) } else { Ok(()) };
    let (setup, calls) = ctx.leased(flaky).await?;
    let consumer = ctx.start(setup).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_effects(1).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Retried, 2)?;
    ensure!(consumer.metrics.count(metric::TAKEOVERS, "") == 0, "a retry counted as a takeover");
    ctx.stop(consumer).await?;
    let calls = calls.all();
    let seen: Vec<_> = calls.iter().map(|lease| (lease.idempotency_key(), lease.may_have_run())).collect();
    let key = idempotency_key(calls[0].consumer(), calls[0].message_id());
    ensure!(seen == [false, true, true].map(|may_have_run| (key.as_str(), may_have_run)), "{seen:?}");
    ensure!(calls.iter().map(Lease::token).collect::<HashSet<_>>().len() == 3, "a token was reused");
    ensure!(ctx.completed_attempts().await? == ["3"], "another attempt was committed");
    Ok(())
}

/// Each message has its own key, and no two keys share a lane while others are free.
async fn handlers_hold_no_connection<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    const HANDLERS: usize = 30;
    let (store, (open, effect)) = (ctx.database.store().await?, gated());
    let (setup, calls) = ctx.leased_on(store.clone(), &Script::record(), effect);
    let consumer = ctx.start(setup.set(|consumer| consumer.lanes(HANDLERS))).await?;
    for id in ids(0..HANDLERS) {
        ctx.send(message(&id).with_key(id)).await?;
    }
    ctx.within("all handlers to run concurrently", until(|| calls.all().len() == HANDLERS)).await?;
    let mut sessions = Vec::new();
    for _ in 0..store.max_sessions() + 2 {
        sessions.push(store.open().await?);
    }
    // On SQLite this needs the file's write lock.
    sessions[0].begin().await?;
    sessions[0].rollback().await?;
    drop(sessions);
    open.send(true)?;
    ctx.stop_when_empty(consumer).await?;
    ctx.expect_each_once(ids(0..HANDLERS)).await
}

async fn heartbeat_extends_the_lease<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    const LEASE: Duration = Duration::from_millis(900);
    let (store, (open, effect)) = (ctx.database.store().await?, gated());
    let (setup, calls) = ctx.leased(effect).await?;
    let consumer = ctx.start(setup.set(|consumer| consumer.lease_duration(LEASE))).await?;
    ctx.send(message(&id(1))).await?;
    ctx.within("the handler to start", until(|| !calls.all().is_empty())).await?;
    let has_doubled = || async {
        let entry = entry(&store, &id(1)).await?;
        Ok(entry.lease_expires_at > entry.at.map(|acquired| acquired + 2 * LEASE))
    };
    ctx.poll("the lease to be renewed", has_doubled).await?;
    open.send(true)?;
    ctx.stop_when_empty(consumer).await?;
    ensure!(calls.all().len() == 1, "{:?}", calls.all());
    ctx.expect_each_once(ids(1..2)).await
}

async fn shutdown_completes_a_running_handler<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let (open, effect) = gated();
    let (setup, calls) = ctx.leased(effect).await?;
    let consumer = ctx.start(setup.set(|consumer| consumer.lanes(1))).await?;
    for id in ids(0..3) {
        ctx.send(message(&id).with_key("one")).await?;
    }
    ctx.within("the handler to start", until(|| !calls.all().is_empty())).await?;
    consumer.running.shut_down();
    open.send(true)?;
    ctx.stop(consumer).await?;
    ctx.until_remaining(2, 1).await?;
    ensure!(calls.all().len() == 1, "a handler was started during the shutdown");
    ctx.expect_each_once(calls.all().iter().map(|lease| lease.message_id().as_str())).await
}

async fn running_handler_completes_after_a_connection_loss<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let (open, effect) = gated();
    let (setup, calls) = ctx.leased(effect).await?;
    let consumer = ctx.start(setup).await?;
    ctx.send(message(&id(1))).await?;
    ctx.within("the handler to start", until(|| !calls.all().is_empty())).await?;
    ctx.sandbox.cut().await?;
    ctx.send_with_retry(message(&id(2))).await?;
    ctx.within("the consumer to reconnect", until(|| calls.all().len() == 2)).await?;
    open.send(true)?;
    ctx.stop_when_empty(consumer).await?;
    ensure!(calls.attempts() == [1, 1], "{:?}", calls.all());
    ctx.expect_each_once(ids(1..3)).await
}

/// The completion hits an outage, then a skipped commit, then a commit whose response is lost.
async fn database_outage_does_not_repeat_the_effect<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let script = Script::record().at(Seam::Commit, Side::Before, 0, Fault::Fail);
    let script = script.at(Seam::Commit, Side::Before, 1, Fault::LoseAnswer);
    let (open, effect) = gated();
    let (setup, calls) = ctx.leased_on(ctx.database.store().await?, &script, effect);
    let consumer = ctx.start(setup).await?;
    ctx.send(message(&id(1))).await?;
    ctx.within("the handler to start", until(|| !calls.all().is_empty())).await?;
    consumer.outage.begin();
    open.send(true)?;
    ctx.until_not_ready(&consumer, "database").await?;
    consumer.outage.end();
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 1)?;
    ctx.stop(consumer).await?;
    ensure!(calls.attempts() == [1] && ctx.database.failures().await? == 0, "{:?}", calls.all());
    ctx.expect_each_once(ids(1..2)).await
}

async fn infrastructure_failure_spends_no_attempt<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let effect = async |lease: Lease| {
        if lease.may_have_run() { Ok(()) } else { Err(Failure::infrastructure("no cache")) }
    };
    let consumer = ctx.start_with(ctx.leased(effect).await?.0, RetryPolicy::new([])?).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_effects(1).await?;
    ensure!(consumer.metrics.count(metric::PAUSES, "") == 1, "consumption did not pause");
    ctx.stop(consumer).await?;
    ensure!(ctx.database.failures().await? == 0, "an attempt was consumed");
    ctx.expect_no_dead_letters().await
}

async fn dead_letter_leaves_no_inbox_record_or_live_lease<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let effect = async |lease: Lease| match lease.message_id().as_str() {
        "in-handler" => Err(Failure::transient("503")),
        _ => Ok(()),
    };
    let (setup, calls) = ctx.leased(effect).await?;
    let consumer = ctx.start(setup).await?;
    ctx.send(message("in-handler")).await?;
    ctx.send(Message::new("refused").with_id("in-completion")).await?;
    ctx.until_outcome(&consumer, Outcome::DeadLettered, 2..=2).await?;
    ctx.stop(consumer).await?;
    ctx.dead_letters(2).await?;
    ensure!(calls.all().len() == 4 && ctx.database.handled().await?.is_empty(), "{:?}", calls.all());
    let store = ctx.database.store().await?;
    for (id, attempt) in [("in-handler", 4), ("in-completion", 2)] {
        let replay = acquire(&store, &key(id)?).await?;
        ensure!(
            replay == Acquisition::Granted { attempt, taken_from: None, has_bare_key: false },
            "{id}: {replay:?}"
        );
    }
    ctx.expect_each_once(ids(0..0)).await
}

async fn timed_out_call_keeps_its_lease_and_delays_the_retry<S: FullStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let (setup, calls) = ctx.leased(|_| std::future::pending()).await?;
    let consumer =
        ctx.start(setup.set(|consumer| consumer.deadline(Some(Duration::from_millis(100))))).await?;
    ctx.send(message(&id(1))).await?;
    ctx.until_outcome(&consumer, Outcome::InFlight, 1..).await?;
    ctx.stop(consumer).await?;
    let next = acquire(&ctx.database.store().await?, &key(&id(1))?).await?;
    ensure!(matches!(next, Acquisition::InFlight { remaining } if remaining > HOUR / 2), "{next:?}");
    ensure!(calls.attempts() == [1] && ctx.database.failures().await? == 1, "{:?}", calls.all());
    Ok(())
}

async fn inbox_records_are_shared_with_transactional_mode<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let (leased, calls) = ctx.leased(succeed).await?;
    let setups = [ctx.consumer(&probe).await?, leased, ctx.consumer(&probe).await?];
    for (messages, setup) in (1..).zip(setups) {
        let consumer = ctx.start(setup).await?;
        ctx.send_ids(0..messages).await?;
        ctx.stop_when_empty(consumer).await?;
    }
    ensure!(probe.calls().len() == 2 && calls.all().len() == 1, "{:?} and {:?}", probe.calls(), calls.all());
    ctx.expect_each_once(ids(0..3)).await
}

async fn failing_completion_does_not_repeat_the_call<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    let (setup, calls) = ctx.leased(succeed).await?;
    let consumer = ctx.start(setup).await?;
    ctx.send(Message::new("locked").with_id(id(1))).await?;
    ctx.stop_when_empty(consumer).await?;
    ensure!(calls.attempts() == [1], "{:?}", calls.all());
    ctx.expect_each_once(ids(1..2)).await
}

async fn handlers_that_block_every_thread_keep_their_leases_and_attempt_limits<S: FullStore>(
    ctx: TestContext<S>,
) -> TestResult {
    const LEASE: Duration = Duration::from_millis(600);
    let (store, released) = (ctx.database.store().await?, Arc::new(OnceLock::new()));
    let (handlers, gate) =
        (tokio::runtime::Handle::current().metrics().num_workers() + 1, Arc::clone(&released));
    let effect = move |_| {
        gate.wait();
        std::future::ready(Err(Failure::transient("503")))
    };
    let (setup, calls) = ctx.leased(effect).await?;
    let consumer = ctx.start(setup.set(|consumer| consumer.lanes(handlers).lease_duration(LEASE))).await?;
    let renewed = async {
        ctx.send_ids(0..handlers).await?;
        ctx.within("all handlers to start", until(|| calls.all().len() == handlers)).await?;
        let has_doubled = || async {
            let entry = entry(&store, &id(0)).await?;
            Ok(entry.lease_expires_at > entry.at.map(|acquired| acquired + 2 * LEASE))
        };
        ctx.poll("the lease to be renewed", has_doubled).await
    };
    let renewed = renewed.await;
    released.get_or_init(|| ());
    renewed?;
    let count = u64::try_from(handlers)?;
    ctx.until_outcome(&consumer, Outcome::DeadLettered, count..=count).await?;
    // A lease that is lost because the database was slow spends no attempt.
    let uncounted = usize::try_from(consumer.metrics.count(metric::LEASES_LOST, ""))?;
    ensure!(calls.all().len() == 3 * handlers + uncounted, "{:?}", calls.all());
    ctx.stop(consumer).await?;
    expect_consecutive_attempts(&calls)
}

fn expect_consecutive_attempts(calls: &Calls) -> TestResult {
    let mut counts = std::collections::HashMap::new();
    for lease in calls.all() {
        let count =
            counts.entry(lease.idempotency_key().to_owned()).and_modify(|count| *count += 1).or_insert(1);
        ensure!(lease.attempt() == *count, "call {count} has {lease:?}");
    }
    Ok(())
}

async fn infrastructure_failure_keeps_key_order<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    service_outage(&ctx, || Failure::infrastructure("503"), "handler").await?;
    ctx.expect_key_order(5).await
}

async fn open_breaker_leases_only_its_probes<S: FullStore>(ctx: TestContext<S>) -> TestResult {
    service_outage(&ctx, || Failure::transient("503"), "circuit breaker").await
}

/// The service is unavailable until a message has had more calls than it has attempts.
async fn service_outage<S: FullStore>(
    ctx: &TestContext<S>,
    failure: fn() -> Failure,
    part: &str,
) -> TestResult {
    let (is_up, service) = watch::channel(false);
    let (setup, calls) = ctx
        .leased(move |_| std::future::ready(if *service.borrow() { Ok(()) } else { Err(failure()) }))
        .await?;
    let consumer = ctx.start(setup.set(Consumer::circuit_breaker)).await?;
    ctx.send_keyed(0..10, 5).await?;
    ctx.within("a fourth call", until(|| calls.attempts().contains(&4))).await?;
    ctx.until_not_ready(&consumer, part).await?;
    let issues = consumer.health.not_ready();
    ensure!(
        issues.iter().any(|it| it.part == part) && issues.iter().all(|it| it.part != "database"),
        "{issues:?}"
    );
    is_up.send(true)?;
    ctx.until_effects(10).await?;
    ctx.until_ready(&consumer).await?;
    ctx.stop(consumer).await?;
    expect_consecutive_attempts(&calls)?;
    ctx.expect_each_once(ids(0..10)).await
}

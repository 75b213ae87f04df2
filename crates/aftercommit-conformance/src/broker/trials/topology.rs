//! Topology is declared and checked explicitly, never created as a side effect.

use std::time::Duration;

use aftercommit_core::driver::{Diagnostics, Progress};
use aftercommit_core::{
    BoxError, BrokerError, FailureClass, Finding, Message, RetryPolicy, Severity, SourceState,
};

use crate::broker::context::{Case, TestContext, TestResult, ensure};
use crate::broker::fixture::Ability;
use crate::broker::sandbox::Part;
use crate::case::cases;
use crate::poll::Pacer;
use crate::trial::skip;

cases! { "topology" with TestContext:
    redeclaring_keeps_messages_and_routes,
    declaring_over_conflicting_settings_fails [OtherSettings],
    opening_a_source_creates_and_settles_nothing [RemovedSource],
    check_of_an_intact_topology_has_no_findings,
    check_finds_a_missing_source [RemovedSource],
    check_finds_a_missing_dead_letter_destination [RemovedDeadLetter, FailuresAtBroker],
    check_finds_a_missing_route [RemovedRoute],
    check_finds_a_limit_that_drops_messages [DroppingLimit],
    retries_and_dead_letters_accept_what_the_source_accepts [FailuresAtBroker],
    broker_and_source_report_the_same_name,
    lag_counts_unconsumed_messages,
    progress_reaches_the_end_only_after_consumption,
}

async fn redeclaring_keeps_messages_and_routes(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..3).await?;
    ctx.broker.declare(&ctx.subscription).await?;
    ctx.until_total(3).await?;
    ctx.send_numbers(3..4).await?;
    ctx.until_total(4).await
}

async fn lag_counts_unconsumed_messages(ctx: TestContext) -> TestResult {
    let until_lag = async |expected: u64| {
        let polling = async {
            let mut pacer = Pacer::start();
            while ctx.broker.lag(&ctx.subscription).await?.is_some_and(|lag| lag != expected) {
                pacer.pause().await;
            }
            TestResult::Ok(())
        };
        ctx.within(&format!("a lag of {expected}"), polling).await?
    };
    ctx.send_numbers(0..3).await?;
    until_lag(3).await?;
    ctx.drain(ctx.source().await?).await?;
    until_lag(0).await?;
    match ctx.broker.lag(&ctx.subscription).await? {
        Some(_) => Ok(()),
        None => Err(skip("lag", "the broker does not report it")),
    }
}

async fn progress_reaches_the_end_only_after_consumption(ctx: TestContext) -> TestResult {
    let until_at_end = async |expected: bool| {
        let polling = async {
            let mut pacer = Pacer::start();
            loop {
                let is_at_end = match ctx.broker.progress(&ctx.subscription).await? {
                    Progress::Acknowledged(positions) | Progress::Delivered { positions, .. } => {
                        positions.iter().all(|at| at.lag() == 0)
                    }
                    Progress::Depth(depth) => depth == 0,
                    _ => expected,
                };
                if is_at_end == expected {
                    return TestResult::Ok(());
                }
                pacer.pause().await;
            }
        };
        ctx.within(if expected { "no backlog" } else { "a backlog" }, polling).await?
    };
    until_at_end(true).await?;
    ctx.send_numbers(0..1).await?;
    until_at_end(false).await?;
    ctx.drain(ctx.source().await?).await?;
    until_at_end(true).await?;
    match ctx.broker.progress(&ctx.subscription).await? {
        Progress::Unknown(_) => Err(skip("progress", "the broker does not report it")),
        _ => Ok(()),
    }
}

async fn declaring_over_conflicting_settings_fails(ctx: TestContext) -> TestResult {
    let other = ctx.sandbox.at_broker("other", "occupied")?;
    ctx.sandbox.occupy(&other).await?;
    let result = ctx.broker.declare(&other).await;
    ensure!(
        matches!(result, Err(BrokerError::Topology { .. })),
        "declaring over conflicting settings returned {result:?}"
    );
    // The connection must remain usable, although some brokers close the channel.
    ctx.send(Message::new("next")).await?;
    Ok(())
}

async fn opening_a_source_creates_and_settles_nothing(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..2).await?;
    let source = ctx.source().await?;
    ctx.close_with(source, 2).await?;
    ctx.sandbox.remove(Part::Source, &ctx.subscription).await?;
    let opened = ctx.broker.source(&ctx.subscription).await;
    ensure!(
        matches!(opened, Err(BrokerError::Topology { .. })),
        "expected a topology error for a missing source, got {:?}",
        opened.err()
    );
    let depth = ctx.depth().await;
    ensure!(depth.is_err(), "opening created the source: {depth:?}");
    Ok(())
}

async fn check(ctx: &TestContext) -> Result<Vec<Finding>, BoxError> {
    Ok(ctx.within("the check", ctx.broker.check(&ctx.subscription)).await??)
}

async fn check_of_an_intact_topology_has_no_findings(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..2).await?;
    let findings = check(&ctx).await?;
    ensure!(findings.is_empty(), "unexpected findings: {findings:?}");
    ctx.until_total(2).await
}

/// Checks twice, because a check must not repair the topology.
async fn expect_refusal(ctx: &TestContext) -> TestResult {
    for run in ["first", "second"] {
        let findings = check(ctx).await?;
        let refused = findings.iter().any(|finding| finding.severity == Severity::Refuse);
        ensure!(refused, "the {run} check has no refusal: {findings:?}");
    }
    Ok(())
}

async fn check_finds_a_missing_source(ctx: TestContext) -> TestResult {
    ctx.sandbox.remove(Part::Source, &ctx.subscription).await?;
    expect_refusal(&ctx).await?;
    let is_queue = !ctx.subscription.bindings.is_empty();
    if is_queue {
        let state = ctx.broker.source_state(&ctx.subscription).await?;
        ensure!(
            matches!(state, SourceState::Missing | SourceState::Unknown),
            "the deleted queue is {state:?}"
        );
    }
    Ok(())
}

async fn check_finds_a_missing_dead_letter_destination(ctx: TestContext) -> TestResult {
    ctx.sandbox.remove(Part::DeadLetter, &ctx.subscription).await?;
    expect_refusal(&ctx).await
}

async fn check_finds_a_missing_route(ctx: TestContext) -> TestResult {
    ctx.sandbox.remove(Part::Route, &ctx.subscription).await?;
    expect_refusal(&ctx).await
}

async fn check_finds_a_limit_that_drops_messages(ctx: TestContext) -> TestResult {
    ctx.sandbox.limit(&ctx.subscription).await?;
    let findings = check(&ctx).await?;
    ensure!(!findings.is_empty(), "the check missed a limit that drops messages");
    Ok(())
}

async fn retries_and_dead_letters_accept_what_the_source_accepts(ctx: TestContext) -> TestResult {
    let delay = ctx.sandbox.delay();
    let policy = RetryPolicy::new([delay])?.with_max_local_delay(Duration::ZERO);
    let subscription = ctx.sandbox.at_broker("large", "large")?.with_prefetch(20)?.with_retry(policy);
    let size = ctx.sandbox.allow_large_messages(&subscription).await?;
    ctx.broker.declare(&subscription).await?;
    // Pseudo-random bytes, so that the client cannot compress them.
    let mut state = 1_u32;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    });
    let message = Message::new(noise.take(size).collect::<Vec<_>>());
    let diagnostics = Diagnostics::new(subscription.consumer.clone(), FailureClass::Poison, "broken");
    let copies = [
        ctx.broker.again(&subscription, diagnostics.mark(&message), delay),
        Some(diagnostics.dead_letter(&message, ctx.broker.dead_letter(&subscription))),
    ];
    let publisher = ctx.broker.publisher().await?;
    for copy in copies.into_iter().flatten() {
        ctx.within("a confirmed copy", publisher.publish(copy)).await??;
    }
    let mut dead_letters = ctx.broker.dead_letters(&subscription).await?;
    let dead_letter = ctx.take_one(&mut dead_letters).await?;
    ensure!(dead_letter.message.body == message.body, "the dead letter lacks its body of {size} bytes");
    Ok(())
}

async fn broker_and_source_report_the_same_name(ctx: TestContext) -> TestResult {
    let source = ctx.source().await?;
    let (broker, source) = (ctx.broker.product(), source.capabilities().product);
    ensure!(broker == source, "the broker is named {broker}, its source {source}");
    Ok(())
}

//! A subscription with failures in the database needs only its source.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BrokerError, Message, Outgoing, RetryPolicy, Severity};

use super::settle::receive_when_due;
use crate::broker::context::{Case, TestContext, TestResult, ack, body, ensure, numbers};
use crate::broker::fixture::Ability;
use crate::broker::sandbox::BrokerSandbox;
use crate::case::cases;

cases! { "read_only":
    only_the_source_is_created_and_required,
    existing_tiers_are_drained [FailuresAtBroker],
}

/// Longer than some brokers' tiers allow.
const LONG_DELAY: Duration = Duration::from_hours(60 * 24);

async fn only_the_source_is_created_and_required(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let (broker, delay) = (sandbox.connect().await?, sandbox.delay());
    let policy = |delays: &[Duration]| {
        RetryPolicy::new(delays).map(|policy| policy.with_max_local_delay(Duration::ZERO))
    };
    let at_broker = sandbox.at_broker("first", "topic")?.with_prefetch(20)?.with_retry(policy(&[delay])?);
    let subscription = at_broker.clone().with_retry(policy(&[delay, LONG_DELAY])?).failures_in_database();
    broker.declare(&subscription).await?;
    let publisher = Arc::from(broker.publisher().await?);
    let ctx = TestContext { to: sandbox.destination("topic"), sandbox, broker, publisher, subscription };
    let TestContext { broker, subscription, .. } = &ctx;

    let findings = broker.check(subscription).await?;
    ensure!(findings.is_empty(), "unexpected findings: {findings:?}");
    let findings = broker.diagnose(subscription).await?;
    ensure!(findings.iter().all(|finding| finding.severity != Severity::Refuse), "refused: {findings:?}");
    broker.lag(subscription).await?;
    ctx.send_numbers(0..1).await?;
    let mut source = ctx.source().await?;
    let received = ctx.consume(&mut source, 1).await?;
    ensure!(received == numbers(0..1), "received {received:?}");
    ctx.close_with(source, 0).await?;

    let error = broker.dead_letters(&at_broker).await.err();
    ensure!(
        matches!(error, Some(BrokerError::Topology { .. })),
        "expected no dead-letter destination, got {error:?}"
    );
    if let Some(retry) = broker.again(&at_broker, Message::new("retry"), delay) {
        let result = ctx.within("a publish result", ctx.publisher.publish(retry)).await?;
        ensure!(result.is_err(), "a retry tier was created");
    }

    // Switching back keeps the source.
    ctx.send_numbers(1..2).await?;
    broker.declare(&at_broker).await?;
    let received = ctx.consume(&mut broker.source(&at_broker).await?, 1).await?;
    ensure!(received == numbers(1..2), "received {received:?} after switching to the broker's queues");
    Ok(())
}

async fn existing_tiers_are_drained(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let mut ctx = TestContext::open(sandbox).await?;
    let delay = ctx.sandbox.delay();
    let old =
        ctx.subscription.clone().with_retry(RetryPolicy::new([delay])?.with_max_local_delay(Duration::ZERO));
    ctx.broker.declare(&old).await?;
    // This policy names no tier.
    ctx.subscription = old.clone().with_retry(RetryPolicy::default().blocking_keys()).failures_in_database();
    let mut expected = BTreeSet::new();
    let mut copies = |when: &str| -> Vec<Outgoing> {
        let copy = |(kind, after)| {
            let body = format!("{kind} {when}");
            ctx.broker.again(&old, Message::new(body.clone()), after).inspect(|_| expected.extend([body]))
        };
        [("retry", delay), ("replay", Duration::ZERO)].into_iter().filter_map(copy).collect()
    };
    let (before, during) = (copies("before the switch"), copies("during the deploy"));
    publish(&ctx, before).await?;
    ctx.broker.declare(&ctx.subscription).await?;
    let findings = ctx.broker.check(&ctx.subscription).await?;
    ensure!(findings.iter().all(|finding| finding.severity != Severity::Refuse), "refused: {findings:?}");
    let mut source = ctx.source().await?;
    publish(&ctx, during).await?;
    while !expected.is_empty() {
        let delivery = receive_when_due(&ctx, &mut source, delay).await?;
        ensure!(expected.remove(&body(&delivery)), "received {}, expected {expected:?}", body(&delivery));
        ack(delivery).await?;
    }
    ctx.close(source).await?;
    ctx.expect_no_delivery(&mut ctx.source().await?).await
}

async fn publish(ctx: &TestContext, copies: Vec<Outgoing>) -> TestResult {
    for copy in copies {
        ctx.within("a publish result", ctx.publisher.publish(copy)).await??;
    }
    Ok(())
}

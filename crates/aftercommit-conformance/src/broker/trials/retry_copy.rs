//! Republishing a failed message with `Broker::again`.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, Message, RetryPolicy, Source, Subscription};

use super::message::{every_type, expect_equal};
use super::settle::receive_when_due;
use crate::broker::context::{Case, TestContext, TestResult, ack, ensure};
use crate::broker::fixture::Ability;
use crate::broker::sandbox::BrokerSandbox;
use crate::case::cases;
use crate::trial::skip;

cases! { "retry_copy":
    immediate_copy_reaches_only_its_consumer [Copies, FailuresAtBroker],
    delayed_copy_reaches_only_its_consumer_after_the_delay [Copies, FailuresAtBroker],
}

async fn immediate_copy_reaches_only_its_consumer(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    expect_redelivery(sandbox, Duration::ZERO).await
}

async fn delayed_copy_reaches_only_its_consumer_after_the_delay(
    sandbox: Arc<dyn BrokerSandbox>,
) -> TestResult {
    let delay = sandbox.delay();
    expect_redelivery(sandbox, delay).await
}

async fn expect_redelivery(sandbox: Arc<dyn BrokerSandbox>, after: Duration) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let policy = RetryPolicy::new([ctx.sandbox.delay()])?.with_max_local_delay(Duration::ZERO);
    let (own, mut source) = open(&ctx, "first", &policy).await?;
    let (_, mut other_source) = open(&ctx, "second", &policy).await?;
    let mut message =
        Message::new(&b"\x00\xff"[..]).with_id("evt-1").with_type("order.created").with_key("k");
    message.headers = every_type();
    let Some(sent) = ctx.broker.again(&own, message.clone(), after) else {
        ensure!(!after.is_zero(), "Broker::again returned None for a zero delay, which replay requires");
        return Err(skip("retry tiers", "the broker delays redeliveries natively"));
    };
    let start = ctx.sandbox.now();
    ctx.within("a publish result", ctx.publisher.publish(sent)).await??;
    let delivery = match after.is_zero() {
        true => ctx.take_one(&mut source).await?,
        false => receive_when_due(&ctx, &mut source, after).await?,
    };
    let waited = ctx.sandbox.now().saturating_sub(start);
    ensure!(waited >= after, "redelivered after {waited:?}, before the delay of {after:?}");
    expect_equal(&ctx.sandbox.expected(&message), &delivery.message)?;
    ack(delivery).await?;
    ctx.expect_no_delivery(&mut source).await?;
    ctx.expect_no_delivery(&mut other_source).await
}

async fn open(
    ctx: &TestContext,
    consumer: &str,
    policy: &RetryPolicy,
) -> Result<(Subscription, Box<dyn Source>), BoxError> {
    let subscription = ctx.sandbox.at_broker(consumer, "topic")?.with_prefetch(20)?;
    let subscription = subscription.with_retry(policy.clone());
    ctx.broker.declare(&subscription).await?;
    let source = ctx.broker.source(&subscription).await?;
    ctx.until_up(&source.health()).await?;
    Ok((subscription, source))
}

//! Republishing a failed message with `Broker::again`.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, Message, RetryPolicy, Source, Subscription};

use super::message::{every_type, same};
use super::settle::due;
use crate::broker::context::{Case, TestContext, TestResult, ack, ensure};
use crate::broker::fixture::Ability;
use crate::broker::stage::Stage;
use crate::case::cases;

cases! { "again":
    at_once_it_comes_to_its_consumer_alone [Copies],
    through_a_tier_it_comes_in_time_to_its_consumer_alone [Copies],
}

async fn at_once_it_comes_to_its_consumer_alone(stage: Arc<dyn Stage>) -> TestResult {
    expect_redelivery(stage, Duration::ZERO).await
}

/// A broker that delays redeliveries natively has no retry tier.
async fn through_a_tier_it_comes_in_time_to_its_consumer_alone(stage: Arc<dyn Stage>) -> TestResult {
    let delay = stage.delay();
    expect_redelivery(stage, delay).await
}

async fn expect_redelivery(stage: Arc<dyn Stage>, after: Duration) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let policy = RetryPolicy::new([ctx.stage.delay()])?.with_max_local_delay(Duration::ZERO);
    let (own, mut source) = open(&ctx, "first", &policy).await?;
    let (_, mut others) = open(&ctx, "second", &policy).await?;
    let mut message =
        Message::new(&b"\x00\xff"[..]).with_id("evt-1").with_type("order.created").with_key("k");
    message.headers = every_type();
    let Some(sent) = ctx.broker.again(&own, message.clone(), after) else {
        ensure!(!after.is_zero(), "Broker::again returned None for a zero delay, which replay requires");
        return Ok(());
    };
    let start = ctx.stage.now();
    ctx.within("a publish result", ctx.publisher.publish(sent)).await??;
    let delivery = match after.is_zero() {
        true => ctx.take_one(&mut source).await?,
        false => due(&ctx, &mut source, after).await?,
    };
    let waited = ctx.stage.now().saturating_sub(start);
    ensure!(waited >= after, "redelivered after {waited:?}, before the delay of {after:?}");
    same(&ctx.stage.expected(&message), &delivery.message)?;
    ack(delivery).await?;
    ctx.expect_no_delivery(&mut source).await?;
    ctx.expect_no_delivery(&mut others).await
}

async fn open(
    ctx: &TestContext,
    consumer: &str,
    policy: &RetryPolicy,
) -> Result<(Subscription, Box<dyn Source>), BoxError> {
    let subscription = ctx.stage.subscription(consumer, "topic")?.with_prefetch(20)?;
    let subscription = subscription.with_retry(policy.clone());
    ctx.broker.declare(&subscription).await?;
    let source = ctx.broker.source(&subscription).await?;
    ctx.until_up(&source.health()).await?;
    Ok((subscription, source))
}

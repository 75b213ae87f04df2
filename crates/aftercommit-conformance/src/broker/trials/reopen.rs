//! Repeated restarts of consumers and dead-letter readers, under a delivery limit if the broker has one.

use std::sync::Arc;

use aftercommit_core::{BoxError, Message, Order, Outgoing};

use crate::broker::context::{Case, TestContext, TestResult, ack, body, ensure, numbers};
use crate::broker::fixture::Ability;
use crate::broker::sandbox::BrokerSandbox;
use crate::case::cases;

cases! { "reopen":
    graceful_shutdowns_lose_repeat_and_reorder_nothing,
    crashes_lose_and_reorder_nothing,
    reading_dead_letters_destroys_none [FailuresAtBroker],
}

const STARTS: usize = 5;
/// More than the prefetch, so that some wait at the broker.
const MESSAGES: u32 = 30;
const PREFETCH: u16 = 10;

async fn limited(sandbox: Arc<dyn BrokerSandbox>) -> Result<TestContext, BoxError> {
    let ctx = TestContext::with_prefetch(sandbox, PREFETCH).await?;
    ctx.sandbox.limit_deliveries(&ctx.subscription).await?;
    Ok(ctx)
}

async fn publish(ctx: &TestContext) -> TestResult {
    for number in numbers(0..MESSAGES) {
        ctx.send(Message::new(number).with_key("key")).await?;
    }
    Ok(())
}

/// Consumes the rest and checks that each message was handled once, in order if the source is ordered.
async fn finish(ctx: &TestContext, mut handled: Vec<String>) -> TestResult {
    let mut source = ctx.source().await?;
    let mut expected = numbers(0..MESSAGES);
    handled.extend(ctx.consume(&mut source, expected.len() - handled.len()).await?);
    if source.capabilities().order == Order::None || ctx.sandbox.reorders_at_delivery_limit() {
        handled.sort();
        expected.sort();
    }
    ensure!(handled == expected, "unexpected message sequence {handled:?}");
    ctx.close_with(source, 0).await
}

async fn graceful_shutdowns_lose_repeat_and_reorder_nothing(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = limited(sandbox).await?;
    publish(&ctx).await?;
    let mut handled = Vec::new();
    for _ in 0..STARTS {
        let mut source = ctx.source().await?;
        handled.extend(ctx.consume(&mut source, 1).await?);
        ctx.close(source).await?;
    }
    finish(&ctx, handled).await
}

async fn crashes_lose_and_reorder_nothing(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = limited(sandbox).await?;
    publish(&ctx).await?;
    for _ in 0..STARTS {
        let mut crashed = ctx.sandbox.connect().await?.source(&ctx.subscription).await?;
        drop(ctx.take(&mut crashed, PREFETCH.into()).await?);
        drop(crashed);
        ctx.until_released().await?;
    }
    finish(&ctx, Vec::new()).await
}

async fn reading_dead_letters_destroys_none(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = limited(sandbox).await?;
    let expected = numbers(0..3);
    for number in &expected {
        let dead_letter =
            Outgoing::new(ctx.broker.dead_letter(&ctx.subscription), Message::new(number.clone()));
        ctx.within("a confirmed dead letter", ctx.publisher.publish(dead_letter)).await??;
    }
    for read in 1..=STARTS {
        let mut dead_letters = ctx.broker.dead_letters(&ctx.subscription).await?;
        let deliveries = ctx.take(&mut dead_letters, expected.len()).await?;
        let mut bodies: Vec<_> = deliveries.iter().map(body).collect();
        bodies.sort();
        ensure!(bodies == expected, "read {read} found {bodies:?}");
        if read == STARTS {
            for delivery in deliveries {
                ack(delivery).await?;
            }
            ctx.expect_no_delivery(&mut dead_letters).await?;
        }
        ctx.close(dead_letters).await?;
    }
    let mut dead_letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    ctx.expect_no_delivery(&mut dead_letters).await
}

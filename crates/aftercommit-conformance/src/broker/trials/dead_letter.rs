//! Publishing and reading dead letters.

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{Backlog, FailureClass, Message, Outgoing, Redelivery};

use super::message::{every_type, expect_equal};
use crate::broker::context::{Case, TestContext, TestResult, ack, body, ensure};
use crate::broker::fixture::Ability;
use crate::case::cases;
use crate::trial::skip;

cases! { "dead_letter" with TestContext:
    dead_letter_is_read_back_unchanged [FailuresAtBroker],
    releasing_a_dead_letter_keeps_it [FailuresAtBroker],
    acknowledging_a_dead_letter_removes_it [FailuresAtBroker],
    backlog_is_drained_only_after_the_last_dead_letter [FailuresAtBroker],
    consumers_have_separate_dead_letters [Copies, FailuresAtBroker],
}

fn dead_letter(ctx: &TestContext, message: &Message) -> Outgoing {
    let diagnostics = Diagnostics::new(ctx.subscription.consumer.clone(), FailureClass::Poison, "broken");
    diagnostics.dead_letter(message, ctx.broker.dead_letter(&ctx.subscription))
}

async fn publish_dead_letter(ctx: &TestContext, message: &Message) -> TestResult {
    let sent = ctx.publisher.publish(dead_letter(ctx, message));
    ctx.within("a confirmed dead letter", sent).await??;
    Ok(())
}

async fn dead_letter_is_read_back_unchanged(ctx: TestContext) -> TestResult {
    let mut message = Message::new(&b"\x00\xff{broken"[..]).with_id("evt-1").with_type("order.created");
    message.headers = every_type();
    let sent = dead_letter(&ctx, &message).message;
    publish_dead_letter(&ctx, &message).await?;
    let mut dead_letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    let delivery = ctx.take_one(&mut dead_letters).await?;
    let mut received = Message::clone(&delivery.message);
    let expected = ctx.sandbox.expected(&sent);
    for name in [header::CONSUMER, header::CLASS, header::ERROR, header::ATTEMPTS, header::EVENT_TYPE] {
        let (expected_value, found) = (expected.headers.get(name), received.headers.get(name));
        ensure!(expected_value == found, "{name}: expected {expected_value:?}, got {found:?}");
    }
    let mut original = expected.clone();
    for headers in [&mut original.headers, &mut received.headers] {
        headers.retain(|name, _| !name.starts_with(aftercommit_core::driver::dead_letter::HEADER_PREFIX));
    }
    expect_equal(&original, &received)?;
    ack(delivery).await?;
    Ok(())
}

async fn releasing_a_dead_letter_keeps_it(ctx: TestContext) -> TestResult {
    publish_dead_letter(&ctx, &Message::new("look")).await?;
    for _ in 0..3 {
        let mut dead_letters = ctx.broker.dead_letters(&ctx.subscription).await?;
        let delivery = ctx.take_one(&mut dead_letters).await?;
        delivery.release(Redelivery::Now).await?;
        let delivery = ctx.take_one(&mut dead_letters).await?;
        ensure!(body(&delivery) == "look", "unexpected message {}", body(&delivery));
        ctx.close(dead_letters).await?;
    }
    Ok(())
}

async fn acknowledging_a_dead_letter_removes_it(ctx: TestContext) -> TestResult {
    publish_dead_letter(&ctx, &Message::new("first")).await?;
    publish_dead_letter(&ctx, &Message::new("second")).await?;
    let mut dead_letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    for delivery in ctx.take(&mut dead_letters, 2).await? {
        if body(&delivery) == "first" {
            ack(delivery).await?;
        } else {
            delivery.release(Redelivery::Now).await?;
        }
    }
    ctx.close(dead_letters).await?;
    let mut dead_letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    let remaining = ctx.take_one(&mut dead_letters).await?;
    ensure!(body(&remaining) == "second", "expected the second dead letter, got {}", body(&remaining));
    ctx.expect_no_delivery(&mut dead_letters).await
}

/// A source may always return `Unknown`. Any other result must be exact, including the client's buffer.
async fn backlog_is_drained_only_after_the_last_dead_letter(ctx: TestContext) -> TestResult {
    publish_dead_letter(&ctx, &Message::new("first")).await?;
    publish_dead_letter(&ctx, &Message::new("second")).await?;
    let mut dead_letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    let (mut unsettled, mut before) = (Vec::new(), Backlog::Unknown);
    for remaining in [2, 1] {
        before = ctx.within("the backlog", dead_letters.backlog()).await??;
        ensure!(before != Backlog::Drained, "the backlog is drained with {remaining} dead letters left");
        unsettled.push(ctx.within("a dead letter", dead_letters.recv(1)).await??);
    }
    let after = ctx.within("the backlog", dead_letters.backlog()).await??;
    let expected = if before == Backlog::Unknown { Backlog::Unknown } else { Backlog::Drained };
    ensure!(after == expected, "after the last dead letter the backlog is {after:?}, not {expected:?}");
    ctx.close(dead_letters).await?;
    if after == Backlog::Unknown {
        return Err(skip("backlog", "the source does not report it"));
    }
    Ok(())
}

async fn consumers_have_separate_dead_letters(ctx: TestContext) -> TestResult {
    let other = ctx.sandbox.at_broker("second", "topic")?.with_prefetch(20)?;
    ctx.broker.declare(&other).await?;
    publish_dead_letter(&ctx, &Message::new("of the first")).await?;
    let mut other_source = ctx.broker.dead_letters(&other).await?;
    ctx.expect_no_delivery(&mut other_source).await?;
    let mut own = ctx.broker.dead_letters(&ctx.subscription).await?;
    let delivery = ctx.take_one(&mut own).await?;
    ensure!(body(&delivery) == "of the first", "unexpected message {}", body(&delivery));
    Ok(())
}

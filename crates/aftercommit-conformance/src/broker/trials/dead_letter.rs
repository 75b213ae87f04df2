//! Publishing and reading dead letters.

use std::sync::Arc;

use aftercommit_core::dead_letter::header;
use aftercommit_core::{Backlog, Diagnostics, FailureClass, Message, Outgoing, Redelivery};

use super::message::{every_type, same};
use crate::broker::context::{Case, TestContext, TestResult, ack, body, ensure};
use crate::broker::fixture::Ability;
use crate::broker::stage::Stage;
use crate::case::cases;

cases! { "dead_letter":
    a_parked_message_is_read_back_exactly,
    looking_at_a_dead_letter_keeps_it,
    taking_a_dead_letter_removes_it,
    the_backlog_is_drained_only_after_the_last_dead_letter,
    two_consumers_have_their_own [Copies],
}

fn letter(ctx: &TestContext, message: &Message) -> Outgoing {
    let diagnostics = Diagnostics::new(ctx.subscription.consumer.clone(), FailureClass::Poison, "broken");
    diagnostics.park(message, ctx.broker.dead_letter(&ctx.subscription))
}

async fn park(ctx: &TestContext, message: &Message) -> TestResult {
    let sent = ctx.publisher.publish(letter(ctx, message));
    ctx.within("a confirmed dead letter", sent).await??;
    Ok(())
}

async fn a_parked_message_is_read_back_exactly(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let mut message = Message::new(&b"\x00\xff{broken"[..]).with_id("evt-1").with_type("order.created");
    message.headers = every_type();
    let parked = letter(&ctx, &message).message;
    park(&ctx, &message).await?;
    let mut letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    let delivery = ctx.take_one(&mut letters).await?;
    let mut received = Message::clone(&delivery.message);
    let expected = ctx.stage.expected(&parked);
    for name in [header::CONSUMER, header::CLASS, header::ERROR, header::ATTEMPTS, header::EVENT_TYPE] {
        let (wanted, found) = (expected.headers.get(name), received.headers.get(name));
        ensure!(wanted == found, "{name}: expected {wanted:?}, got {found:?}");
    }
    let mut foreign = expected.clone();
    for headers in [&mut foreign.headers, &mut received.headers] {
        headers.retain(|name, _| !name.starts_with(aftercommit_core::dead_letter::HEADER_PREFIX));
    }
    same(&foreign, &received)?;
    ack(delivery).await?;
    Ok(())
}

async fn looking_at_a_dead_letter_keeps_it(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    park(&ctx, &Message::new("look")).await?;
    for _ in 0..3 {
        let mut letters = ctx.broker.dead_letters(&ctx.subscription).await?;
        let delivery = ctx.take_one(&mut letters).await?;
        delivery.release(Redelivery::Now).await?;
        let delivery = ctx.take_one(&mut letters).await?;
        ensure!(body(&delivery) == "look", "unexpected message {}", body(&delivery));
        ctx.close(letters).await?;
    }
    Ok(())
}

async fn taking_a_dead_letter_removes_it(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    park(&ctx, &Message::new("first")).await?;
    park(&ctx, &Message::new("second")).await?;
    let mut letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    for delivery in ctx.take(&mut letters, 2).await? {
        if body(&delivery) == "first" {
            ack(delivery).await?;
        } else {
            delivery.release(Redelivery::Now).await?;
        }
    }
    ctx.close(letters).await?;
    let mut letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    let left = ctx.take_one(&mut letters).await?;
    ensure!(body(&left) == "second", "expected the second dead letter, got {}", body(&left));
    ctx.expect_no_delivery(&mut letters).await
}

/// A source may always return `Unknown`. Any other result must be exact, including the client's buffer.
async fn the_backlog_is_drained_only_after_the_last_dead_letter(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    park(&ctx, &Message::new("first")).await?;
    park(&ctx, &Message::new("second")).await?;
    let mut letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    let (mut unsettled, mut before) = (Vec::new(), Backlog::Unknown);
    for left in [2, 1] {
        before = ctx.within("the backlog", letters.backlog()).await??;
        ensure!(before != Backlog::Drained, "the backlog is drained with {left} dead letters left");
        unsettled.push(ctx.within("a dead letter", letters.recv(1)).await??);
    }
    let after = ctx.within("the backlog", letters.backlog()).await??;
    let expected = if before == Backlog::Unknown { Backlog::Unknown } else { Backlog::Drained };
    ensure!(after == expected, "after the last dead letter the backlog is {after:?}, not {expected:?}");
    ctx.close(letters).await
}

async fn two_consumers_have_their_own(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let other = ctx.stage.subscription("second", "topic")?.with_prefetch(20)?;
    ctx.broker.declare(&other).await?;
    park(&ctx, &Message::new("of the first")).await?;
    let mut others = ctx.broker.dead_letters(&other).await?;
    ctx.expect_no_delivery(&mut others).await?;
    let mut own = ctx.broker.dead_letters(&ctx.subscription).await?;
    let delivery = ctx.take_one(&mut own).await?;
    ensure!(body(&delivery) == "of the first", "unexpected message {}", body(&delivery));
    Ok(())
}

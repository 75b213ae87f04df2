//! Each publish returns its own, accurate result.

use aftercommit_core::{BoxError, Destination, Message, Outgoing, PublishError, Receipt};
use futures_util::future::{join, join_all};

use crate::broker::context::{Case, TestContext, TestResult, ensure, numbers, pause};
use crate::broker::fixture::Ability;
use crate::case::cases;

cases! { "publish" with TestContext:
    confirmed_message_is_stored,
    each_publish_stores_one_copy,
    unroutable_message_returns_unroutable [Unroutable],
    missing_destination_returns_a_retryable_refusal [Missing],
    full_destination_returns_a_retryable_refusal [Full],
    oversized_message_returns_too_large [SizeLimit],
    concurrent_publishes_each_get_their_own_result [Unroutable],
    refusal_does_not_spread_to_concurrent_publishes [Missing],
    stalled_publish_returns_unknown_at_its_deadline [Stall],
    lost_confirmation_returns_unknown_without_resending [Stall, Cut],
    publisher_recovers_after_a_connection_cut [Cut],
    confirmed_messages_survive_a_broker_restart [Restart],
}

type PublishResult = Result<Receipt, PublishError>;

async fn publish(
    ctx: &TestContext,
    to: &Destination,
    body: impl Into<bytes::Bytes>,
) -> Result<PublishResult, BoxError> {
    let sent = ctx.publisher.publish(Outgoing::new(to.clone(), Message::new(body)));
    ctx.within("a publish result", sent).await
}

async fn confirmed_message_is_stored(ctx: TestContext) -> TestResult {
    for sent in 1..=5 {
        let receipt = ctx.send(Message::new("kept")).await?;
        ensure!(
            receipt.destination == ctx.to,
            "published to {}, but the receipt names {}",
            ctx.to,
            receipt.destination
        );
        let total = ctx.depth().await?.total();
        ensure!(total >= sent, "{sent} messages confirmed, {total} stored");
    }
    Ok(())
}

async fn each_publish_stores_one_copy(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..50).await?;
    ctx.until_total(50).await
}

async fn unroutable_message_returns_unroutable(ctx: TestContext) -> TestResult {
    let unroutable = ctx.sandbox.unroutable().await?;
    let result = publish(&ctx, &unroutable, "lost").await?;
    ensure!(
        matches!(&result, Err(PublishError::Unroutable { destination }) if *destination == unroutable),
        "expected Unroutable, got {result:?}"
    );
    ctx.send(Message::new("next")).await?;
    Ok(())
}

async fn expect_retryable_refusal(ctx: &TestContext, to: &Destination) -> TestResult {
    let result = publish(ctx, to, "refused").await?;
    ensure!(
        matches!(&result, Err(PublishError::Refused { later: true, destination, .. }) if destination == to),
        "expected a retryable refusal, got {result:?}"
    );
    ctx.send(Message::new("next")).await?;
    ctx.until_total(1).await
}

async fn missing_destination_returns_a_retryable_refusal(ctx: TestContext) -> TestResult {
    expect_retryable_refusal(&ctx, &ctx.sandbox.missing()).await
}

async fn full_destination_returns_a_retryable_refusal(ctx: TestContext) -> TestResult {
    let full = ctx.sandbox.full().await?;
    expect_retryable_refusal(&ctx, &full).await
}

async fn oversized_message_returns_too_large(ctx: TestContext) -> TestResult {
    let result = publish(&ctx, &ctx.to, vec![0; ctx.sandbox.too_large()]).await?;
    ensure!(matches!(result, Err(PublishError::TooLarge { .. })), "expected TooLarge, got {result:?}");
    ctx.send(Message::new("next")).await?;
    ctx.until_total(1).await
}

/// Publishes 100 identical messages without ids concurrently, so results cannot be matched by content.
async fn concurrent_publishes_each_get_their_own_result(ctx: TestContext) -> TestResult {
    let unroutable = ctx.sandbox.unroutable().await?;
    let destinations: Vec<_> =
        (0..100).map(|number| if number % 3 == 1 { &unroutable } else { &ctx.to }).collect();
    let results = join_all(destinations.iter().map(|to| publish(&ctx, to, "alike"))).await;
    for (to, result) in destinations.into_iter().zip(results) {
        let result = result?;
        let is_correct = match &result {
            Ok(receipt) => *to == ctx.to && receipt.destination == *to,
            Err(PublishError::Unroutable { destination }) => *to == unroutable && destination == to,
            Err(_) => false,
        };
        ensure!(is_correct, "the publish to {to} returned {result:?}");
    }
    ctx.until_total(67).await
}

/// If one bad message closes the channel, the others may end as unknown but never as refused. Every confirmed message
/// is stored.
async fn refusal_does_not_spread_to_concurrent_publishes(ctx: TestContext) -> TestResult {
    let missing = ctx.sandbox.missing();
    let to = |number: u32| if number == 7 { &missing } else { &ctx.to };
    let results = join_all((0..20).map(|number| publish(&ctx, to(number), number.to_string()))).await;
    let (mut confirmed, mut unknown) = (0, 0);
    for (number, result) in (0..20).zip(results) {
        match result? {
            Ok(_) if number != 7 => confirmed += 1,
            Err(PublishError::Refused { .. }) if number == 7 => {}
            Err(PublishError::Unknown { .. }) if number != 7 => unknown += 1,
            result => return Err(format!("publish {number} (only 7 is bad) returned {result:?}").into()),
        }
    }
    let next = async {
        loop {
            match publish(&ctx, &ctx.to, "next").await? {
                Ok(_) => return Ok::<_, BoxError>(()),
                Err(PublishError::Unknown { .. }) => pause().await,
                Err(error) => return Err(error.into()),
            }
        }
    };
    ctx.within("the publisher to recover", next).await??;
    let total = ctx.depth().await?.total();
    ensure!(total > confirmed, "{confirmed} + 1 messages confirmed, {total} stored");
    ensure!(unknown > 0 || total == confirmed + 1, "{confirmed} + 1 messages confirmed, {total} stored");
    Ok(())
}

async fn stalled_publish_returns_unknown_at_its_deadline(ctx: TestContext) -> TestResult {
    ctx.sandbox.stall().await?;
    let waiting = publish(&ctx, &ctx.to, "unanswered");
    let passing = async {
        pause().await;
        ctx.sandbox.pass(ctx.sandbox.publish_deadline()).await;
    };
    let (result, ()) = join(waiting, passing).await;
    ctx.sandbox.go_on().await?;
    let result = result?;
    ensure!(matches!(result, Err(PublishError::Unknown { .. })), "expected Unknown, got {result:?}");
    expect_recovery(&ctx, 1).await
}

async fn lost_confirmation_returns_unknown_without_resending(ctx: TestContext) -> TestResult {
    ctx.sandbox.stall().await?;
    let waiting = publish(&ctx, &ctx.to, "unanswered");
    let cutting = async {
        pause().await;
        ctx.sandbox.cut().await
    };
    let (result, cut) = join(waiting, cutting).await;
    cut?;
    ctx.sandbox.go_on().await?;
    let result = result?;
    ensure!(matches!(result, Err(PublishError::Unknown { .. })), "expected Unknown, got {result:?}");
    expect_recovery(&ctx, 1).await
}

/// Checks that the publisher recovers, and that each unconfirmed publish left at most one copy.
async fn expect_recovery(ctx: &TestContext, unanswered: u64) -> TestResult {
    let next = async {
        let mut tries = 0;
        loop {
            tries += 1;
            match publish(ctx, &ctx.to, "next").await? {
                Ok(_) => return Ok::<u64, BoxError>(tries),
                Err(PublishError::Unknown { .. }) => pause().await,
                Err(error) => return Err(error.into()),
            }
        }
    };
    let tries = ctx.within("the publisher to recover", next).await??;
    let total = ctx.depth().await?.total();
    ensure!(total >= 1, "a confirmed message is missing");
    ensure!(
        total <= unanswered + tries,
        "{total} copies from {unanswered} unconfirmed and {tries} further publishes"
    );
    Ok(())
}

async fn publisher_recovers_after_a_connection_cut(ctx: TestContext) -> TestResult {
    ctx.send(Message::new("before")).await?;
    ctx.sandbox.cut().await?;
    expect_recovery(&ctx, 1).await
}

async fn confirmed_messages_survive_a_broker_restart(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..20).await?;
    ctx.sandbox.restart().await?;
    let mut source = ctx.within("a source after the restart", reopen_source(&ctx)).await?;
    let mut bodies = ctx.consume(&mut source, 20).await?;
    let mut expected = numbers(0..20);
    expected.sort();
    bodies.sort();
    ensure!(bodies == expected, "expected 20 confirmed messages, got {bodies:?}");
    ctx.close_with(source, 0).await
}

async fn reopen_source(ctx: &TestContext) -> Box<dyn aftercommit_core::Source> {
    loop {
        if let Ok(source) = ctx.source().await {
            return source;
        }
        pause().await;
    }
}

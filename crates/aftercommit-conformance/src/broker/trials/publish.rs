//! Each publish returns its own, accurate result.

use std::sync::Arc;

use aftercommit_core::{BoxError, Destination, Message, Outgoing, PublishError, Receipt};
use futures_util::future::{join, join_all};

use crate::broker::context::{Case, TestContext, TestResult, ensure, numbers, pause};
use crate::broker::fixture::Ability;
use crate::broker::stage::Stage;
use crate::case::cases;

cases! { "publish":
    ok_means_kept,
    one_publish_is_one_copy,
    h17_unroutable_is_named [Unroutable],
    a_missing_destination_refuses_for_now [Missing],
    a_full_destination_refuses_for_now [Full],
    too_large_is_named [SizeLimit],
    h17_each_publish_gets_its_own_answer [Unroutable],
    a_bad_publish_harms_no_other [Missing],
    a_publish_ends_by_its_deadline [Stall],
    a_lost_answer_is_unknown_and_not_sent_again [Stall, Cut],
    publishing_goes_on_after_a_cut [Cut],
    what_is_confirmed_survives_a_restart [Restart],
}

type Answer = Result<Receipt, PublishError>;

async fn publish(
    ctx: &TestContext,
    to: &Destination,
    body: impl Into<bytes::Bytes>,
) -> Result<Answer, BoxError> {
    let sent = ctx.publisher.publish(Outgoing::new(to.clone(), Message::new(body)));
    ctx.within("a publish result", sent).await
}

async fn ok_means_kept(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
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

async fn one_publish_is_one_copy(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..50).await?;
    ctx.until_total(50).await
}

async fn h17_unroutable_is_named(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let nowhere = ctx.stage.unroutable().await?;
    let answer = publish(&ctx, &nowhere, "lost").await?;
    ensure!(
        matches!(&answer, Err(PublishError::Unroutable { destination }) if *destination == nowhere),
        "expected Unroutable, got {answer:?}"
    );
    ctx.send(Message::new("next")).await?;
    Ok(())
}

async fn expect_retryable_refusal(ctx: &TestContext, to: &Destination) -> TestResult {
    let answer = publish(ctx, to, "refused").await?;
    ensure!(
        matches!(&answer, Err(PublishError::Refused { later: true, destination, .. }) if destination == to),
        "expected a retryable refusal, got {answer:?}"
    );
    ctx.send(Message::new("next")).await?;
    ctx.until_total(1).await
}

async fn a_missing_destination_refuses_for_now(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    expect_retryable_refusal(&ctx, &ctx.stage.missing()).await
}

async fn a_full_destination_refuses_for_now(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let full = ctx.stage.full().await?;
    expect_retryable_refusal(&ctx, &full).await
}

async fn too_large_is_named(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let answer = publish(&ctx, &ctx.to, vec![0; ctx.stage.too_large()]).await?;
    ensure!(matches!(answer, Err(PublishError::TooLarge { .. })), "expected TooLarge, got {answer:?}");
    ctx.send(Message::new("next")).await?;
    ctx.until_total(1).await
}

/// Publishes 100 identical messages without ids concurrently, so results cannot be matched by content.
async fn h17_each_publish_gets_its_own_answer(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let nowhere = ctx.stage.unroutable().await?;
    let destinations: Vec<_> =
        (0..100).map(|number| if number % 3 == 1 { &nowhere } else { &ctx.to }).collect();
    let answers = join_all(destinations.iter().map(|to| publish(&ctx, to, "alike"))).await;
    for (to, answer) in destinations.into_iter().zip(answers) {
        let answer = answer?;
        let right = match &answer {
            Ok(receipt) => *to == ctx.to && receipt.destination == *to,
            Err(PublishError::Unroutable { destination }) => *to == nowhere && destination == to,
            Err(_) => false,
        };
        ensure!(right, "the publish to {to} returned {answer:?}");
    }
    ctx.until_total(67).await
}

/// If one bad message closes the channel, the others may end as unknown but never as refused. Every confirmed message
/// is stored.
async fn a_bad_publish_harms_no_other(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let missing = ctx.stage.missing();
    let to = |number: u32| if number == 7 { &missing } else { &ctx.to };
    let answers = join_all((0..20).map(|number| publish(&ctx, to(number), number.to_string()))).await;
    let (mut kept, mut open) = (0, 0);
    for (number, answer) in (0..20).zip(answers) {
        match answer? {
            Ok(_) if number != 7 => kept += 1,
            Err(PublishError::Refused { .. }) if number == 7 => {}
            Err(PublishError::Unknown { .. }) if number != 7 => open += 1,
            answer => return Err(format!("publish {number} (only 7 is bad) returned {answer:?}").into()),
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
    ensure!(total > kept, "{kept} + 1 messages confirmed, {total} stored");
    ensure!(open > 0 || total == kept + 1, "{kept} + 1 messages confirmed, {total} stored");
    Ok(())
}

async fn a_publish_ends_by_its_deadline(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.stage.stall().await?;
    let waiting = publish(&ctx, &ctx.to, "unanswered");
    let passing = async {
        pause().await;
        ctx.stage.pass(ctx.stage.publish_deadline()).await;
    };
    let (answer, ()) = join(waiting, passing).await;
    ctx.stage.go_on().await?;
    let answer = answer?;
    ensure!(matches!(answer, Err(PublishError::Unknown { .. })), "expected Unknown, got {answer:?}");
    expect_recovery(&ctx, 1).await
}

async fn a_lost_answer_is_unknown_and_not_sent_again(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.stage.stall().await?;
    let waiting = publish(&ctx, &ctx.to, "unanswered");
    let cutting = async {
        pause().await;
        ctx.stage.cut().await
    };
    let (answer, cut) = join(waiting, cutting).await;
    cut?;
    ctx.stage.go_on().await?;
    let answer = answer?;
    ensure!(matches!(answer, Err(PublishError::Unknown { .. })), "expected Unknown, got {answer:?}");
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

async fn publishing_goes_on_after_a_cut(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send(Message::new("before")).await?;
    ctx.stage.cut().await?;
    expect_recovery(&ctx, 1).await
}

async fn what_is_confirmed_survives_a_restart(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..20).await?;
    ctx.stage.restart().await?;
    let mut source = ctx.within("a source after the restart", reopened(&ctx)).await?;
    let mut bodies = ctx.consume(&mut source, 20).await?;
    let mut expected = numbers(0..20);
    expected.sort();
    bodies.sort();
    ensure!(bodies == expected, "expected 20 confirmed messages, got {bodies:?}");
    ctx.close_with(source, 0).await
}

async fn reopened(ctx: &TestContext) -> Box<dyn aftercommit_core::Source> {
    loop {
        if let Ok(source) = ctx.source().await {
            return source;
        }
        pause().await;
    }
}

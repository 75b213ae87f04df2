//! Settling affects exactly one delivery and reports its result accurately.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aftercommit_core::driver::broker::check_failure_storage;
use aftercommit_core::{
    BoxError, Delivery, Hint, Message, Redelivered, Redelivery, SettleError, Settled, Source,
};

use crate::broker::context::{Case, TestContext, TestResult, ack, body, ensure, numbers};
use crate::broker::fixture::Ability;
use crate::case::cases;
use crate::trial::skip;

cases! { "settle" with TestContext:
    acknowledging_affects_only_that_delivery,
    releasing_affects_only_that_delivery,
    dropping_a_delivery_does_not_settle_it,
    released_message_is_redelivered_immediately,
    releases_do_not_count_towards_a_delivery_limit,
    delayed_release_is_redelivered_when_due,
    delay_above_the_maximum_is_refused,
    redelivered_flag_matches_the_reported_hint,
    acknowledged_messages_are_not_redelivered_after_a_cut [Cut],
    acker_is_lost_after_connection_loss [Cut],
    acker_is_lost_after_close,
}

/// The bodies that a new source delivers, left unsettled.
async fn remaining_bodies(ctx: &TestContext, count: usize) -> Result<BTreeSet<String>, BoxError> {
    let mut source = ctx.source().await?;
    let taken = ctx.take(&mut source, count).await?;
    let bodies = taken.iter().map(body).collect();
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close(source).await?;
    Ok(bodies)
}

fn pick(unsettled: &mut Vec<Delivery>, expected_body: &str) -> Result<Delivery, BoxError> {
    let at = unsettled.iter().position(|delivery| body(delivery) == expected_body);
    Ok(unsettled.swap_remove(at.ok_or_else(|| format!("message {expected_body} was not delivered"))?))
}

async fn acknowledging_affects_only_that_delivery(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..6).await?;
    let mut source = ctx.source().await?;
    let mut unsettled = ctx.take(&mut source, 6).await?;
    let mut acked = BTreeMap::new();
    for expected_body in ["4", "1", "5"] {
        acked.insert(expected_body.to_owned(), ack(pick(&mut unsettled, expected_body)?).await?);
    }
    ctx.close_with_remaining(source, 3, 3).await?;
    ctx.expect_redelivery(&["0", "2", "3"], &acked).await
}

async fn releasing_affects_only_that_delivery(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..6).await?;
    let mut source = ctx.source().await?;
    let mut unsettled = ctx.take(&mut source, 6).await?;
    pick(&mut unsettled, "3")?.release(Redelivery::Now).await?;
    let redelivered = ctx.take_one(&mut source).await?;
    ensure!(body(&redelivered) == "3", "released message 3, but received {}", body(&redelivered));
    ctx.expect_no_delivery(&mut source).await?;
    for delivery in unsettled.into_iter().chain([redelivered]) {
        ensure!(!delivery.is_lost(), "releasing one delivery invalidated another");
        ack(delivery).await?;
    }
    ctx.close_with(source, 0).await
}

async fn dropping_a_delivery_does_not_settle_it(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..3).await?;
    let mut source = ctx.source().await?;
    drop(ctx.take(&mut source, 3).await?);
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close_with(source, 3).await?;
    let bodies = remaining_bodies(&ctx, 3).await?;
    ensure!(bodies.into_iter().eq(numbers(0..3)), "a dropped delivery was not redelivered");
    Ok(())
}

async fn released_message_is_redelivered_immediately(ctx: TestContext) -> TestResult {
    ctx.send(Message::new("once more").with_id("id")).await?;
    let mut source = ctx.source().await?;
    for _ in 0..3 {
        ctx.take_one(&mut source).await?.release(Redelivery::Now).await?;
    }
    let delivery = ctx.take_one(&mut source).await?;
    ensure!(body(&delivery) == "once more", "unexpected message {}", body(&delivery));
    ensure!(delivery.message.id.as_deref() == Some(b"id"), "the id changed to {:?}", delivery.message.id);
    ack(delivery).await?;
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close_with(source, 0).await
}

/// If a release counted against the broker's delivery limit, the broker would drop or dead-letter the message.
async fn releases_do_not_count_towards_a_delivery_limit(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..1).await?;
    let mut source = ctx.source().await?;
    for _ in 0..50 {
        ctx.take_one(&mut source).await?.release(Redelivery::Now).await?;
    }
    let delivery = ctx.take_one(&mut source).await?;
    ack(delivery).await?;
    ctx.close_with(source, 0).await?;
    let has_dead_letters = check_failure_storage(&*ctx.broker, &ctx.subscription).is_ok();
    if !has_dead_letters {
        return Ok(());
    }
    let mut dead_letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    ctx.expect_no_delivery(&mut dead_letters).await
}

async fn delayed_release_is_redelivered_when_due(ctx: TestContext) -> TestResult {
    let delay = ctx.sandbox.delay();
    let mut source = ctx.source().await?;
    ctx.send_numbers(0..1).await?;
    let mut delivery = ctx.take_one(&mut source).await?;
    let longest = source.capabilities().delay.longest();
    ensure!(delay <= longest, "BrokerSandbox::delay is {delay:?}, above the broker's maximum of {longest:?}");
    let mut other = 0;
    let start = loop {
        other += 1;
        let start = ctx.sandbox.now();
        delivery.release(Redelivery::After(delay)).await?;
        ctx.send_numbers(other..other + 1).await?;
        let received = ctx.take_one(&mut source).await?;
        if body(&received) == other.to_string() {
            ack(received).await?;
            break start;
        }
        let waited = ctx.sandbox.now().saturating_sub(start);
        ensure!(waited >= delay, "{} arrived after {waited:?}, while 0 was delayed", body(&received));
        // Inconclusive: on a slow machine, 0 can be due before the other message arrives. Try again.
        ack(ctx.take_one(&mut source).await?).await?;
        delivery = received;
    };
    let redelivered = receive_when_due(&ctx, &mut source, delay).await?;
    let waited = ctx.sandbox.now().saturating_sub(start);
    ensure!(waited >= delay, "redelivered after {waited:?}, before the delay of {delay:?}");
    ensure!(body(&redelivered) == "0", "unexpected message {}", body(&redelivered));
    ack(redelivered).await?;
    ctx.close_with(source, 0).await
}

/// Advances the clock in small steps until a message arrives.
pub(super) async fn receive_when_due(
    ctx: &TestContext,
    source: &mut Box<dyn Source>,
    delay: Duration,
) -> Result<Delivery, BoxError> {
    let step = delay / 10;
    let latest = ctx.sandbox.now() + delay + ctx.sandbox.patience();
    while ctx.sandbox.now() < latest {
        if let Ok(batch) = tokio::time::timeout(step, source.recv(1)).await {
            return batch?.into_iter().next().ok_or_else(|| "recv returned an empty batch".into());
        }
        ctx.sandbox.pass(step).await;
    }
    Err(format!("no redelivery after a delay of {delay:?}").into())
}

async fn delay_above_the_maximum_is_refused(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..1).await?;
    let mut source = ctx.source().await?;
    let Some(too_long) = source.capabilities().delay.longest().checked_add(Duration::from_secs(1)) else {
        return Err(skip("maximum delay", "the broker accepts any delay"));
    };
    let result = ctx.take_one(&mut source).await?.release(Redelivery::After(too_long)).await;
    ensure!(
        matches!(result, Err(SettleError::Unsupported { .. })),
        "expected Unsupported for a delay of {too_long:?}, got {result:?}"
    );
    ctx.close_with(source, 1).await
}

async fn redelivered_flag_matches_the_reported_hint(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..2).await?;
    let mut source = ctx.source().await?;
    let hint = source.capabilities().hint;
    ensure!(hint == ctx.sandbox.hint(), "BrokerSandbox::hint differs from the source's capabilities");
    let first = if hint == Hint::Never { Redelivered::Unknown } else { Redelivered::No };
    let is_valid_redelivery = |reported: Redelivered| match hint {
        Hint::Always => reported == Redelivered::Yes,
        Hint::FirstTime => reported != Redelivered::No,
        _ => reported == Redelivered::Unknown,
    };
    let mut unsettled = ctx.take(&mut source, 2).await?;
    for delivery in &unsettled {
        ensure!(delivery.redelivered == first, "{:?} on the first delivery", delivery.redelivered);
    }
    if let Some(delivery) = unsettled.pop() {
        delivery.release(Redelivery::Now).await?;
    }
    let released = ctx.take_one(&mut source).await?;
    let reported = released.redelivered;
    ensure!(is_valid_redelivery(reported), "{reported:?} on a released message");
    ctx.close(source).await?;
    let mut source = ctx.source().await?;
    for delivery in ctx.take(&mut source, 2).await? {
        ensure!(
            is_valid_redelivery(delivery.redelivered),
            "{:?} after the source was closed",
            delivery.redelivered
        );
    }
    Ok(())
}

/// A settlement that the broker has recorded survives a connection loss.
async fn acknowledged_messages_are_not_redelivered_after_a_cut(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..10).await?;
    let mut source = ctx.source().await?;
    let strongest = source.capabilities().settled;
    let settlement = source.capabilities().settlement;
    ensure!(
        settlement == ctx.sandbox.settlement(),
        "BrokerSandbox::settlement differs from the source's {settlement:?}"
    );
    let mut weakest = strongest;
    for delivery in ctx.take(&mut source, 10).await? {
        let settled = ack(delivery).await?;
        ensure!(settled <= strongest, "{settled:?} exceeds the reported {strongest:?}");
        weakest = weakest.min(settled);
    }
    match weakest {
        Settled::Confirmed => {}
        // The broker may not have read the acks yet.
        Settled::Sent => ctx.until_total(0).await?,
        Settled::Staged => {
            return Err(skip("durable acks", "the acks were staged, which permits a redelivery"));
        }
    }
    ctx.sandbox.cut().await?;
    ctx.until_up(&source.health()).await?;
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close_with(source, 0).await
}

/// Old delivery tags now refer to other messages or to none, so the client must not send them.
async fn acker_is_lost_after_connection_loss(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..4).await?;
    let mut source = ctx.source().await?;
    let stale = ctx.take(&mut source, 4).await?;
    ctx.sandbox.lose().await?;
    let fresh = ctx.take(&mut source, 4).await?;
    for (at, delivery) in stale.into_iter().enumerate() {
        let result = match at % 2 {
            0 => ack(delivery).await,
            _ => delivery.release(Redelivery::Now).await,
        };
        ensure!(matches!(result, Err(SettleError::Lost { .. })), "a stale acker returned {result:?}");
    }
    ctx.expect_no_delivery(&mut source).await?;
    let total = ctx.depth().await?.total();
    ensure!(total == 4, "{total} of 4 unsettled messages remain");
    let received: BTreeSet<_> = fresh.iter().map(body).collect();
    ensure!(received.into_iter().eq(numbers(0..4)), "not every message was redelivered");
    for delivery in fresh {
        ack(delivery).await?;
    }
    ctx.close_with(source, 0).await
}

async fn acker_is_lost_after_close(ctx: TestContext) -> TestResult {
    ctx.send_numbers(0..2).await?;
    let mut source = ctx.source().await?;
    let stale = ctx.take(&mut source, 2).await?;
    ctx.close(source).await?;
    for (at, delivery) in stale.into_iter().enumerate() {
        let result = match at {
            0 => ack(delivery).await,
            _ => delivery.release(Redelivery::Now).await,
        };
        ensure!(
            matches!(result, Err(SettleError::Lost { .. })),
            "a closed source's acker returned {result:?}"
        );
    }
    ctx.until_total(2).await
}

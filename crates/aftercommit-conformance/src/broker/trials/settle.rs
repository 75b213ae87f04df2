//! Settling affects exactly one delivery and reports its result accurately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    BoxError, Delivery, Hint, Message, Redelivered, Redelivery, SettleError, Settled, Source,
};

use crate::broker::context::{Case, TestContext, TestResult, ack, body, ensure, numbers};
use crate::broker::fixture::Ability;
use crate::broker::stage::Stage;
use crate::case::cases;

cases! { "settle":
    acking_touches_no_neighbour,
    giving_back_touches_no_neighbour,
    dropping_settles_nothing,
    given_back_comes_at_once,
    giving_back_often_costs_nothing,
    given_back_for_later_comes_when_due,
    too_long_a_delay_is_refused,
    the_redelivered_hint_is_true,
    what_is_settled_never_comes_again [Cut],
    an_acker_is_lost_with_what_it_came_over [Cut],
    an_acker_is_lost_after_a_close,
}

/// The bodies that a new source delivers, left unsettled.
async fn left(ctx: &TestContext, count: usize) -> Result<BTreeSet<String>, BoxError> {
    let mut source = ctx.source().await?;
    let taken = ctx.take(&mut source, count).await?;
    let bodies = taken.iter().map(body).collect();
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close(source).await?;
    Ok(bodies)
}

fn pick(out: &mut Vec<Delivery>, wanted: &str) -> Result<Delivery, BoxError> {
    let at = out.iter().position(|delivery| body(delivery) == wanted);
    Ok(out.swap_remove(at.ok_or_else(|| format!("message {wanted} was not delivered"))?))
}

async fn acking_touches_no_neighbour(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..6).await?;
    let mut source = ctx.source().await?;
    let mut out = ctx.take(&mut source, 6).await?;
    let mut acked = BTreeMap::new();
    for wanted in ["4", "1", "5"] {
        acked.insert(wanted.to_owned(), ack(pick(&mut out, wanted)?).await?);
    }
    ctx.close_left(source, 3, 3).await?;
    ctx.expect_redelivery(&["0", "2", "3"], &acked).await
}

async fn giving_back_touches_no_neighbour(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..6).await?;
    let mut source = ctx.source().await?;
    let mut out = ctx.take(&mut source, 6).await?;
    pick(&mut out, "3")?.give_back(Redelivery::Now).await?;
    let again = ctx.take_one(&mut source).await?;
    ensure!(body(&again) == "3", "released message 3, but received {}", body(&again));
    ctx.expect_no_delivery(&mut source).await?;
    for delivery in out.into_iter().chain([again]) {
        ensure!(!delivery.is_lost(), "releasing one delivery invalidated another");
        ack(delivery).await?;
    }
    ctx.close_with(source, 0).await
}

async fn dropping_settles_nothing(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..3).await?;
    let mut source = ctx.source().await?;
    drop(ctx.take(&mut source, 3).await?);
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close_with(source, 3).await?;
    let left = left(&ctx, 3).await?;
    ensure!(left.into_iter().eq(numbers(0..3)), "a dropped delivery was not redelivered");
    Ok(())
}

async fn given_back_comes_at_once(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send(Message::new("once more").with_id("id")).await?;
    let mut source = ctx.source().await?;
    for _ in 0..3 {
        ctx.take_one(&mut source).await?.give_back(Redelivery::Now).await?;
    }
    let delivery = ctx.take_one(&mut source).await?;
    ensure!(body(&delivery) == "once more", "unexpected message {}", body(&delivery));
    ensure!(delivery.message.id.as_deref() == Some(b"id"), "the id changed to {:?}", delivery.message.id);
    ack(delivery).await?;
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close_with(source, 0).await
}

/// If a release counted against the broker's delivery limit, the broker would drop or dead-letter the message.
async fn giving_back_often_costs_nothing(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..1).await?;
    let mut source = ctx.source().await?;
    for _ in 0..50 {
        ctx.take_one(&mut source).await?.give_back(Redelivery::Now).await?;
    }
    let delivery = ctx.take_one(&mut source).await?;
    ack(delivery).await?;
    ctx.close_with(source, 0).await?;
    let mut letters = ctx.broker.dead_letters(&ctx.subscription).await?;
    ctx.expect_no_delivery(&mut letters).await
}

async fn given_back_for_later_comes_when_due(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    let delay = ctx.stage.delay();
    let mut source = ctx.source().await?;
    ctx.send_numbers(0..1).await?;
    let mut delivery = ctx.take_one(&mut source).await?;
    let longest = source.capabilities().delay.longest();
    ensure!(delay <= longest, "Stage::delay is {delay:?}, above the broker's maximum of {longest:?}");
    let mut other = 0;
    let start = loop {
        other += 1;
        let start = ctx.stage.now();
        delivery.release(Redelivery::After(delay)).await?;
        ctx.send_numbers(other..other + 1).await?;
        let received = ctx.take_one(&mut source).await?;
        if body(&received) == other.to_string() {
            ack(received).await?;
            break start;
        }
        let waited = ctx.stage.now().saturating_sub(start);
        ensure!(waited >= delay, "{} arrived after {waited:?}, while 0 was delayed", body(&received));
        // Inconclusive: on a slow machine, 0 can be due before the other message arrives. Try again.
        ack(ctx.take_one(&mut source).await?).await?;
        delivery = received;
    };
    let again = due(&ctx, &mut source, delay).await?;
    let waited = ctx.stage.now().saturating_sub(start);
    ensure!(waited >= delay, "redelivered after {waited:?}, before the delay of {delay:?}");
    ensure!(body(&again) == "0", "unexpected message {}", body(&again));
    ack(again).await?;
    ctx.close_with(source, 0).await
}

/// Advances the clock in small steps until a message arrives.
pub(super) async fn due(
    ctx: &TestContext,
    source: &mut Box<dyn Source>,
    delay: Duration,
) -> Result<Delivery, BoxError> {
    let step = delay / 10;
    let latest = ctx.stage.now() + delay + ctx.stage.patience();
    while ctx.stage.now() < latest {
        if let Ok(batch) = tokio::time::timeout(step, source.recv(1)).await {
            return batch?.into_iter().next().ok_or_else(|| "recv returned an empty batch".into());
        }
        ctx.stage.pass(step).await;
    }
    Err(format!("no redelivery after a delay of {delay:?}").into())
}

async fn too_long_a_delay_is_refused(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..1).await?;
    let mut source = ctx.source().await?;
    let Some(too_long) = source.capabilities().delay.longest().checked_add(Duration::from_secs(1)) else {
        return Ok(());
    };
    let answer = ctx.take_one(&mut source).await?.give_back(Redelivery::After(too_long)).await;
    ensure!(
        matches!(answer, Err(SettleError::Unsupported { .. })),
        "expected Unsupported for a delay of {too_long:?}, got {answer:?}"
    );
    ctx.close_with(source, 1).await
}

async fn the_redelivered_hint_is_true(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..2).await?;
    let mut source = ctx.source().await?;
    let hint = source.capabilities().hint;
    ensure!(hint == ctx.stage.hint(), "Stage::hint differs from the source's capabilities");
    let first = if hint == Hint::Never { Redelivered::Unknown } else { Redelivered::No };
    let again = |reported: Redelivered| match hint {
        Hint::Always => reported == Redelivered::Yes,
        Hint::FirstTime => reported != Redelivered::No,
        _ => reported == Redelivered::Unknown,
    };
    let mut out = ctx.take(&mut source, 2).await?;
    for delivery in &out {
        ensure!(delivery.redelivered == first, "{:?} on the first delivery", delivery.redelivered);
    }
    if let Some(delivery) = out.pop() {
        delivery.release(Redelivery::Now).await?;
    }
    let given_back = ctx.take_one(&mut source).await?;
    let reported = given_back.redelivered;
    ensure!(again(reported), "{reported:?} on a released message");
    ctx.close(source).await?;
    let mut source = ctx.source().await?;
    for delivery in ctx.take(&mut source, 2).await? {
        ensure!(again(delivery.redelivered), "{:?} after the source was closed", delivery.redelivered);
    }
    Ok(())
}

/// A settlement that the broker has recorded survives a connection loss.
async fn what_is_settled_never_comes_again(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..10).await?;
    let mut source = ctx.source().await?;
    let strongest = source.capabilities().settled;
    let remembers = source.capabilities().settlement;
    ensure!(remembers == ctx.stage.settlement(), "Stage::settlement differs from the source's {remembers:?}");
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
        // A staged ack permits a redelivery.
        Settled::Staged => return Ok(()),
    }
    ctx.stage.cut().await?;
    ctx.until_up(&source.health()).await?;
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close_with(source, 0).await
}

/// Old delivery tags now refer to other messages or to none, so the client must not send them.
async fn an_acker_is_lost_with_what_it_came_over(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..4).await?;
    let mut source = ctx.source().await?;
    let stale = ctx.take(&mut source, 4).await?;
    ctx.stage.lose().await?;
    let fresh = ctx.take(&mut source, 4).await?;
    for (at, delivery) in stale.into_iter().enumerate() {
        let answer = match at % 2 {
            0 => ack(delivery).await,
            _ => delivery.release(Redelivery::Now).await,
        };
        ensure!(matches!(answer, Err(SettleError::Lost { .. })), "a stale acker returned {answer:?}");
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

async fn an_acker_is_lost_after_a_close(stage: Arc<dyn Stage>) -> TestResult {
    let ctx = TestContext::open(stage).await?;
    ctx.send_numbers(0..2).await?;
    let mut source = ctx.source().await?;
    let stale = ctx.take(&mut source, 2).await?;
    ctx.close(source).await?;
    for (at, delivery) in stale.into_iter().enumerate() {
        let answer = match at {
            0 => ack(delivery).await,
            _ => delivery.release(Redelivery::Now).await,
        };
        ensure!(
            matches!(answer, Err(SettleError::Lost { .. })),
            "a closed source's acker returned {answer:?}"
        );
    }
    ctx.until_total(2).await
}

//! Connection loss, restarts, closing and cancellation lose no message.

use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use aftercommit_core::{BoxError, Message, Outgoing, Redelivery, SettleError, Settled, Settlement};

use crate::broker::context::{Case, TestContext, TestResult, ack, body, ensure, numbers, pause};
use crate::broker::fixture::Ability;
use crate::broker::sandbox::{BrokerSandbox, Part};
use crate::case::cases;

cases! { "connection":
    connection_cuts_under_load_lose_no_message [Cut],
    broker_restart_under_load_loses_no_message [Restart],
    pending_recv_resumes_after_a_connection_cut [Cut],
    health_reflects_outage_recovery_and_close [Outage],
    unavailable_broker_returns_retryable_errors [Outage],
    source_resumes_after_its_queue_is_recreated [RemovedSource],
    cancelled_recv_loses_no_message,
    close_redelivers_unsettled_messages,
    close_redelivers_delayed_messages,
    close_flushes_staged_acks,
    close_concurrent_with_acks_settles_or_redelivers_each_message,
    consumer_crash_redelivers_unsettled_messages,
}

const STREAM: u32 = 200;

#[derive(Clone, Copy)]
enum Disruption {
    Cut,
    Restart,
}

async fn connection_cuts_under_load_lose_no_message(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    stream(TestContext::open(sandbox).await?, Disruption::Cut, &[25, 90, 170]).await
}

async fn broker_restart_under_load_loses_no_message(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    stream(TestContext::open(sandbox).await?, Disruption::Restart, &[100]).await
}

/// Publishes and consumes concurrently, and disrupts the broker, with deliveries in flight, at each count in `at`. A
/// message is done when its ack succeeds; one that was lost before its ack must be redelivered. An ack that failed in
/// flight may have been applied, so only the empty source at the end accounts for it.
async fn stream(ctx: TestContext, disruption: Disruption, at: &[usize]) -> TestResult {
    let mut source = ctx.source().await?;
    let mut done = BTreeSet::new();
    let publishing = async {
        for number in 0..STREAM {
            send_until_ok(&ctx, number).await?;
            tokio::task::yield_now().await;
        }
        Ok::<_, BoxError>(())
    };
    let consuming = async {
        let mut disruptions = at.iter();
        let mut next = disruptions.next();
        while done.len() < STREAM as usize {
            let what = format!("messages after {} of {STREAM}", done.len());
            let batch = ctx.within(&what, source.recv(7)).await??;
            if next.is_some_and(|at| *at <= done.len()) {
                disrupt(&ctx, disruption).await?;
                next = disruptions.next();
            }
            for delivery in batch {
                let (body, was_lost) = (body(&delivery), delivery.is_lost());
                match ack(delivery).await {
                    Ok(_) => drop(done.insert(body)),
                    Err(SettleError::Lost { .. } | SettleError::Backend(_)) if was_lost => {}
                    Err(error @ (SettleError::Lost { .. } | SettleError::Backend(_))) => {
                        tracing::info!(body, %error, "an ack failed in flight");
                        done.insert(body);
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }
        ensure!(next.is_none(), "the stream ended before the last disruption");
        Ok(())
    };
    tokio::try_join!(publishing, consuming)?;
    // Duplicates may remain, from unconfirmed publishes and from acks that were in flight.
    ctx.drain(source).await.map(drop)
}

async fn disrupt(ctx: &TestContext, disruption: Disruption) -> TestResult {
    match disruption {
        Disruption::Cut => ctx.sandbox.cut().await,
        Disruption::Restart => ctx.sandbox.restart().await,
    }
}

/// Retries until the publish is confirmed. Duplicates are acceptable here.
async fn send_until_ok(ctx: &TestContext, number: u32) -> TestResult {
    let sending = async {
        loop {
            let message = Message::new(number.to_string());
            match ctx.publisher.publish(Outgoing::new(ctx.to.clone(), message)).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_retryable() => pause().await,
                Err(error) => return Err(error.into()),
            }
        }
    };
    ctx.within("a confirmed publish", sending).await?
}

async fn pending_recv_resumes_after_a_connection_cut(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut source = ctx.source().await?;
    let waiting = async { Ok(ctx.within("a message after a cut", source.recv(1)).await??) };
    let cutting = async {
        pause().await;
        ctx.sandbox.cut().await?;
        send_until_ok(&ctx, 0).await
    };
    let (batch, ()) = tokio::try_join!(waiting, cutting)?;
    ensure!(batch.len() == 1, "{} deliveries of one message", batch.len());
    for delivery in batch {
        ack(delivery).await?;
    }
    ctx.close_with(source, 0).await
}

async fn health_reflects_outage_recovery_and_close(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut source = ctx.source().await?;
    let health = source.health();
    ctx.sandbox.take_down().await?;
    ctx.until_down(&health).await?;
    ensure!(
        health.reason().is_some_and(|reason| !reason.is_empty()),
        "the source is unhealthy without a reason"
    );
    ctx.expect_no_delivery(&mut source).await?;
    ctx.sandbox.bring_up().await?;
    ctx.until_up(&health).await?;
    send_until_ok(&ctx, 0).await?;
    let received = ctx.take_one(&mut source).await?;
    ack(received).await?;
    ctx.close(source).await?;
    ensure!(!health.is_up(), "a closed source is still healthy");
    Ok(())
}

async fn source_resumes_after_its_queue_is_recreated(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut source = ctx.source().await?;
    ctx.send_numbers(0..1).await?;
    let stale = ctx.take_one(&mut source).await?;
    ctx.sandbox.remove(Part::Source, &ctx.subscription).await?;
    ctx.until_down(&source.health()).await?;
    ctx.broker.declare(&ctx.subscription).await?;
    ctx.until_up(&source.health()).await?;
    let result = ack(stale).await;
    ensure!(
        matches!(result, Err(SettleError::Lost { .. })),
        "an ack for the deleted queue returned {result:?}"
    );
    send_until_ok(&ctx, 1).await?;
    let received = ctx.take_one(&mut source).await?;
    ensure!(body(&received) == "1", "unexpected message {}", body(&received));
    ack(received).await?;
    ctx.close_with(source, 0).await
}

/// Opening a source or checking the topology during an outage returns a retryable error.
async fn unavailable_broker_returns_retryable_errors(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    ctx.sandbox.take_down().await?;
    let opened = ctx.within("an error", ctx.broker.source(&ctx.subscription)).await?;
    let error = opened.err().ok_or("opened a source while the broker is unavailable")?;
    ensure!(error.is_retryable(), "the error for an unavailable broker is not retryable: {error}");
    let checked = ctx.within("an error", ctx.broker.check(&ctx.subscription)).await?;
    let error = checked.err().ok_or("the check succeeded while the broker is unavailable")?;
    ensure!(error.is_retryable(), "the error for an unavailable broker is not retryable: {error}");
    ctx.sandbox.bring_up().await?;
    let opened = async {
        while ctx.broker.source(&ctx.subscription).await.is_err() {
            pause().await;
        }
    };
    ctx.within("a source after the outage", opened).await
}

/// Cancels `recv` after one to three polls or a few microseconds. Nothing is settled and the connection stays open, so
/// a message that a cancelled call had taken would never arrive.
async fn cancelled_recv_loses_no_message(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::with_prefetch(sandbox, 40).await?;
    let mut source = ctx.source().await?;
    ctx.send_numbers(0..30).await?;
    let mut unsettled = Vec::new();
    for round in 0..60_u64 {
        let received = match round % 4 {
            0 => {
                let wait = Duration::from_micros(round * 7919 % 3000);
                tokio::time::timeout(wait, source.recv(1)).await.ok()
            }
            polls => poll_at_most(source.recv(1), polls, ctx.sandbox.quiet()).await,
        };
        if let Some(batch) = received {
            unsettled.extend(batch?);
        }
        if unsettled.len() >= 25 {
            break;
        }
        tokio::task::yield_now().await;
    }
    let rest = 30_usize.saturating_sub(unsettled.len());
    unsettled.extend(ctx.take(&mut source, rest).await?);
    ctx.expect_no_delivery(&mut source).await?;
    let bodies: BTreeSet<_> =
        unsettled.iter().map(|delivery| body(delivery).parse::<u32>()).collect::<Result<_, _>>()?;
    ensure!(
        unsettled.len() == 30 && bodies.into_iter().eq(0..30),
        "expected 30 distinct messages, got {}",
        unsettled.len()
    );
    Ok(())
}

/// Returns the future's output if it completes within `polls` polls.
async fn poll_at_most<F: Future + Send>(future: F, polls: u64, timeout: Duration) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut left = polls;
    let bounded = poll_fn(|context| {
        if let Poll::Ready(found) = future.as_mut().poll(context) {
            return Poll::Ready(Some(found));
        }
        left -= 1;
        if left == 0 { Poll::Ready(None) } else { Poll::Pending }
    });
    tokio::time::timeout(timeout, bounded).await.ok().flatten()
}

async fn close_redelivers_unsettled_messages(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    ctx.send_numbers(0..5).await?;
    let mut source = ctx.source().await?;
    let unsettled = ctx.take(&mut source, 5).await?;
    ctx.close_with(source, 5).await?;
    let mut source = ctx.source().await?;
    let mut bodies = ctx.consume(&mut source, 5).await?;
    bodies.sort();
    ensure!(bodies == numbers(0..5), "expected 5 redeliveries, got {bodies:?}");
    drop(unsettled);
    ctx.close_with(source, 0).await
}

async fn close_redelivers_delayed_messages(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let delay = ctx.sandbox.delay();
    ctx.send_numbers(0..3).await?;
    let mut source = ctx.source().await?;
    for delivery in ctx.take(&mut source, 3).await? {
        delivery.release(Redelivery::After(delay)).await?;
    }
    ctx.close_with(source, 3).await?;
    let mut source = ctx.source().await?;
    ctx.sandbox.pass(delay).await;
    let mut bodies = ctx.consume(&mut source, 3).await?;
    bodies.sort();
    ensure!(bodies == numbers(0..3), "expected 3 redeliveries, got {bodies:?}");
    ctx.close_with(source, 0).await
}

/// Sends more acks than a broker processes at once, so that a close could overtake some.
async fn close_flushes_staged_acks(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    const MANY: u16 = 200;
    let ctx = TestContext::with_prefetch(sandbox, MANY).await?;
    let sent = (0..MANY).map(|number| ctx.send(Message::new(number.to_string())));
    futures_util::future::try_join_all(sent).await?;
    let mut source = ctx.source().await?;
    let taken = ctx.take(&mut source, MANY.into()).await?;
    futures_util::future::try_join_all(taken.into_iter().map(ack)).await?;
    ctx.close_with(source, 0).await
}

/// Every call returns, and each message is either settled or redelivered.
async fn close_concurrent_with_acks_settles_or_redelivers_each_message(
    sandbox: Arc<dyn BrokerSandbox>,
) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    ctx.send_numbers(0..20).await?;
    let mut source = ctx.source().await?;
    let mut unsettled = ctx.take(&mut source, 20).await?;
    let kept = unsettled.split_off(18);
    let acking = unsettled.into_iter().enumerate().map(|(at, delivery)| async move {
        for _ in 0..at {
            tokio::task::yield_now().await;
        }
        let body = body(&delivery);
        (body, ack(delivery).await)
    });
    let closing = async {
        tokio::task::yield_now().await;
        source.close().await
    };
    let (results, closed) = ctx
        .within(
            "the close and the acks",
            futures_util::future::join(futures_util::future::join_all(acking), closing),
        )
        .await?;
    closed?;
    drop(kept);
    let redelivered = ctx.drain(ctx.source().await?).await?;
    for (body, result) in results {
        match result {
            Ok(Settled::Staged) if ctx.sandbox.settlement() == Settlement::UpTo => {}
            Ok(settled) => {
                ensure!(!redelivered.contains(&body), "{body} was redelivered after {settled:?} and a close");
            }
            Err(SettleError::Lost { .. }) => {
                ensure!(redelivered.contains(&body), "{body} was lost and not redelivered");
            }
            Err(SettleError::Backend(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Drops the source and its connection without closing, like a killed process. The ackers outlive them and must have no
/// effect.
async fn consumer_crash_redelivers_unsettled_messages(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    ctx.send_numbers(0..4).await?;
    let other = ctx.sandbox.connect().await?;
    let mut crashed = other.source(&ctx.subscription).await?;
    let unsettled = ctx.take(&mut crashed, 4).await?;
    drop(crashed);
    drop(other);
    let mut source = ctx.source().await?;
    let mut bodies = ctx.consume(&mut source, 4).await?;
    bodies.sort();
    ensure!(bodies == numbers(0..4), "expected 4 redeliveries, got {bodies:?}");
    drop(unsettled);
    ctx.close_with(source, 0).await
}

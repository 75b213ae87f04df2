//! At-least-once delivery, ordering and prefetch.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::{BoxError, Delay, Message, Order, Redelivery};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::broker::context::{Case, TestContext, TestResult, ack, body, ensure, numbers};
use crate::broker::fixture::Ability;
use crate::broker::sandbox::BrokerSandbox;
use crate::case::cases;
use crate::trial::skip;

cases! { "delivery":
    every_message_arrives_once,
    order_holds [Order],
    concurrent_publishes_of_one_task_keep_their_order [Order],
    recv_returns_at_most_the_requested_count,
    recv_does_not_wait_for_a_full_batch,
    prefetch_limits_unsettled_deliveries,
    memory_budget_limits_unsettled_deliveries,
    two_processes_share_a_source [SharedSource],
    two_consumers_each_get_a_copy [Copies],
}

/// Duplicates count as errors: without a failure there must be none.
async fn every_message_arrives_once(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut source = ctx.source().await?;
    ctx.send_numbers(0..200).await?;
    let mut bodies = Vec::new();
    while bodies.len() < 200 {
        let delivery = ctx.take_one(&mut source).await?;
        ensure!(!delivery.is_lost(), "a new delivery reports that it is lost");
        bodies.push(body(&delivery));
        ack(delivery).await?;
    }
    ctx.expect_no_delivery(&mut source).await?;
    ctx.close_with(source, 0).await?;
    let mut expected = numbers(0..200);
    expected.sort();
    bodies.sort();
    ensure!(bodies == expected, "expected each message once, got {bodies:?}");
    Ok(())
}

async fn order_holds(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    expect_order(sandbox, 100, 1).await
}

/// More are in flight than a publisher queues, and than tokio lets a task start before it yields.
async fn concurrent_publishes_of_one_task_keep_their_order(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    expect_order(sandbox, 1500, 300).await
}

async fn expect_order(sandbox: Arc<dyn BrokerSandbox>, count: usize, in_flight: usize) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut source = ctx.source().await?;
    let order = source.capabilities().order;
    ensure!(order != Order::None, "the source reports no order: declare the ability absent");
    let send = |number: usize| {
        let key = if order == Order::PerKey { (number % 3).to_string() } else { "key".to_owned() };
        ctx.send(Message::new(number.to_string()).with_key(key))
    };
    stream::iter(0..count).map(send).buffered(in_flight).try_collect::<Vec<_>>().await?;
    let mut received: Vec<(Option<bytes::Bytes>, u32)> = Vec::new();
    while received.len() < count {
        for delivery in ctx.within("more messages", source.recv(7)).await?? {
            received.push((delivery.message.key.clone(), body(&delivery).parse()?));
            ack(delivery).await?;
        }
    }
    for (at, (key, number)) in received.iter().enumerate() {
        let overtaken = received[..at].iter().find(|(other, earlier)| other == key && earlier > number);
        ensure!(overtaken.is_none(), "{number} arrived after {overtaken:?}");
    }
    Ok(())
}

async fn recv_returns_at_most_the_requested_count(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut source = ctx.source().await?;
    ctx.send_numbers(0..10).await?;
    let mut left = 10;
    for max in [3, 1, 0, 2] {
        let batch = ctx.within("a batch", source.recv(max)).await??;
        ensure!(batch.len() <= max.max(1), "received {} deliveries, requested {max}", batch.len());
        left -= batch.len().min(left);
    }
    while left > 0 {
        let batch = ctx.within("the remaining messages", source.recv(2)).await??;
        left -= batch.len().min(left);
    }
    Ok(())
}

async fn recv_does_not_wait_for_a_full_batch(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut source = ctx.source().await?;
    ctx.send_numbers(0..1).await?;
    let batch = ctx.within("a partial batch", source.recv(10)).await??;
    ensure!(batch.len() == 1, "{} deliveries of one message", batch.len());
    Ok(())
}

/// Unsettled deliveries never exceed the prefetch, as counted by both the client and the broker. Each settlement makes
/// room for one more.
async fn prefetch_limits_unsettled_deliveries(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::with_prefetch(sandbox, 4).await?;
    let ahead = ctx.sandbox.ahead(4);
    let sent = 12 + 2 * ahead;
    ctx.send_numbers(0..u32::try_from(sent)?).await?;
    let mut source = ctx.source().await?;
    ensure!(
        source.capabilities().prefetch == 4,
        "the reported prefetch is {}",
        source.capabilities().prefetch
    );
    let mut unsettled = ctx.take(&mut source, 4).await?;
    ctx.expect_no_delivery(&mut source).await?;
    let at_broker = ctx.depth().await?.unsettled;
    ensure!(
        at_broker <= 4 + ahead,
        "the broker counts {at_broker} unsettled messages, expected at most {}",
        4 + ahead
    );
    if let Some(delivery) = unsettled.pop() {
        ack(delivery).await?;
    }
    unsettled.extend(ctx.take(&mut source, 1).await?);
    ctx.expect_no_delivery(&mut source).await?;
    if let (Delay::Held { longest }, Some(delivery)) = (source.capabilities().delay, unsettled.pop())
        && !longest.is_zero()
    {
        delivery.release(Redelivery::After(longest)).await?;
        ctx.expect_no_delivery(&mut source).await?;
    }
    ctx.close_with_remaining(source, sent - 1, 1).await
}

/// Both receive messages and no message goes to both. The distribution is up to the broker.
async fn two_processes_share_a_source(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::with_prefetch(sandbox, 5).await?;
    let other = ctx.sandbox.connect().await?;
    let mut sources = [ctx.source().await?, other.source(&ctx.subscription).await?];
    let mut counts = [0, 0];
    let mut bodies = BTreeSet::new();
    let sharing = async {
        let mut sent = 0;
        while counts.contains(&0) || bodies.len() < sent as usize {
            if bodies.len() == sent as usize {
                ctx.send_numbers(sent..sent + 20).await?;
                sent += 20;
            }
            // Hold both deliveries at once, so that one given to both sources is detected.
            let mut unsettled = Vec::new();
            for (at, source) in sources.iter_mut().enumerate() {
                if let Ok(batch) = tokio::time::timeout(ctx.sandbox.quiet() / 10, source.recv(1)).await {
                    unsettled.extend(batch?.into_iter().map(|delivery| (at, delivery)));
                }
            }
            for (at, delivery) in unsettled {
                let body = body(&delivery);
                // An ack can fail while the sources rebalance; the message is then redelivered.
                if ack(delivery).await.is_ok() {
                    ensure!(bodies.insert(body.clone()), "{body} was redelivered after its ack");
                    counts[at] += 1;
                }
            }
        }
        Ok::<_, BoxError>(())
    };
    ctx.within("both sources to receive", sharing).await??;
    let [one, mut two] = sources;
    ctx.expect_no_delivery(&mut two).await?;
    ctx.close(two).await?;
    ctx.close_with(one, 0).await
}

async fn two_consumers_each_get_a_copy(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let other = ctx.sandbox.at_broker("second", "topic")?.with_prefetch(20)?;
    ctx.broker.declare(&other).await?;
    ctx.send_numbers(0..3).await?;
    for subscription in [&ctx.subscription, &other] {
        let mut source = ctx.broker.source(subscription).await?;
        let mut bodies = ctx.consume(&mut source, 3).await?;
        bodies.sort();
        ensure!(bodies == numbers(0..3), "{} got {bodies:?}", subscription.consumer);
        ctx.expect_no_delivery(&mut source).await?;
    }
    Ok(())
}

/// A source that reports no budget must still deliver every message.
async fn memory_budget_limits_unsettled_deliveries(sandbox: Arc<dyn BrokerSandbox>) -> TestResult {
    let mut ctx = TestContext::open(sandbox).await?;
    // Half of it is for deliveries, and is used up by the third.
    ctx.subscription.memory_budget = Some(500_000);
    let sent: BTreeSet<Vec<u8>> = (1..=12).map(|byte| vec![byte; 100_000]).collect();
    for body in &sent {
        ctx.send(Message::new(body.clone())).await?;
    }
    let mut source = ctx.source().await?;
    let has_budget = source.capabilities().memory_budget.is_some();
    let at_once = if has_budget { 3 } else { sent.len() };
    let mut received = BTreeSet::new();
    for round in 0..sent.len() / at_once {
        let deliveries = ctx.take(&mut source, at_once).await?;
        if round == 0 {
            ctx.expect_no_delivery(&mut source).await?;
        }
        for delivery in deliveries {
            received.insert(delivery.message.body.as_deref().unwrap_or_default().to_vec());
            ack(delivery).await?;
        }
    }
    ensure!(received == sent, "{} distinct bodies arrived, or some have changed", received.len());
    ctx.close_with(source, 0).await?;
    if has_budget { Ok(()) } else { Err(skip("memory budget", "the source is limited only by its prefetch")) }
}

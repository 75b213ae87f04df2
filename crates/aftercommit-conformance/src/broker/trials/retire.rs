//! Removing a binding or a subscription affects no other, and the broker tells whether a subscription is being read.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::{Binding, BoxError, BrokerError, Message, Outgoing, SourceState};
use futures_util::future::try_join;

use crate::broker::context::{Case, TestContext, TestResult, ensure, numbers};
use crate::broker::fixture::Ability;
use crate::case::cases;
use crate::poll::Pacer;
use crate::trial::skip;

cases! { "retire" with TestContext:
    unbinding_removes_only_that_binding [RemovedRoute, Copies],
    retiring_removes_only_that_subscription [Copies],
    subscription_has_readers_only_while_it_is_open,
}

/// Declares another subscription, without retry tiers.
async fn declare_another(ctx: &TestContext, consumer: &str, topic: &str) -> Result<TestContext, BoxError> {
    let subscription = ctx.sandbox.at_broker(consumer, topic)?.with_prefetch(20)?.failures_in_database();
    ctx.broker.declare(&subscription).await?;
    Ok(TestContext {
        sandbox: Arc::clone(&ctx.sandbox),
        broker: Arc::clone(&ctx.broker),
        publisher: Arc::clone(&ctx.publisher),
        subscription,
        to: ctx.sandbox.destination(topic),
    })
}

/// The methods' defaults refuse with a configuration error.
fn skip_if_refused(method: &str, result: Result<(), BrokerError>) -> TestResult {
    match result {
        Err(BrokerError::Config(error)) => Err(skip(method, &error.to_string())),
        result => Ok(result?),
    }
}

async fn until<F: Future<Output = Result<bool, BoxError>>>(
    ctx: &TestContext,
    what: &str,
    is_reached: impl Fn() -> F,
) -> TestResult {
    let polling = async {
        let mut pacer = Pacer::start();
        while !is_reached().await? {
            pacer.pause().await;
        }
        Ok(())
    };
    ctx.within(what, polling).await?
}

async fn unbinding_removes_only_that_binding(ctx: TestContext) -> TestResult {
    let Some(removed) = ctx.subscription.bindings.first() else {
        return Err(skip("bindings", "the broker's subscriptions have none"));
    };
    let kept = ctx.to.clone().with_routing_key("kept");
    let subscription = ctx.subscription.clone().with_binding(&kept.name, &kept.routing_key);
    ctx.broker.declare(&subscription).await?;
    let second = declare_another(&ctx, "second", "topic").await?;

    skip_if_refused("unbind", ctx.broker.unbind(&subscription, removed).await)?;
    ctx.broker.unbind(&subscription, removed).await?;
    let of_missing_exchange = Binding::new(ctx.sandbox.destination("undeclared").name, "key");
    ctx.broker.unbind(&subscription, &of_missing_exchange).await?;
    ctx.broker.unbind(&ctx.sandbox.at_broker("undeclared", "topic")?, removed).await?;

    ctx.send(Message::new("unbound")).await?;
    second.until_total(1).await?;
    ctx.within("a publish result", ctx.publisher.publish(Outgoing::new(kept, Message::new("kept"))))
        .await??;
    let mut source = ctx.source().await?;
    let received = ctx.consume(&mut source, 1).await?;
    ensure!(received == ["kept"], "received {received:?}");
    ctx.close_with(source, 0).await
}

/// Leaves the subscription with message 0 consumed and message 1 as its backlog.
async fn consume_one_of_two(ctx: &TestContext) -> TestResult {
    ctx.send_numbers(0..1).await?;
    let mut source = ctx.source().await?;
    ctx.consume(&mut source, 1).await?;
    ctx.close_with(source, 0).await?;
    ctx.send_numbers(1..2).await
}

async fn retiring_removes_only_that_subscription(ctx: TestContext) -> TestResult {
    let other_consumer = declare_another(&ctx, "second", "topic").await?;
    let other_source = declare_another(&ctx, "first", "other").await?;
    try_join(consume_one_of_two(&ctx), consume_one_of_two(&other_source)).await?;

    skip_if_refused("retire", ctx.broker.retire(&ctx.subscription).await)?;
    ctx.broker.retire(&ctx.subscription).await?;
    ctx.broker.retire(&ctx.sandbox.at_broker("undeclared", "undeclared")?).await?;

    other_consumer.until_total(2).await?;
    other_source.until_total(1).await?;
    until(&ctx, "the dead letters to be deleted", || async {
        Ok(matches!(ctx.broker.dead_letters(&ctx.subscription).await, Err(BrokerError::Topology { .. })))
    })
    .await?;
    let is_queue = !ctx.subscription.bindings.is_empty();
    if is_queue {
        let state = ctx.broker.source_state(&ctx.subscription).await?;
        ensure!(
            matches!(state, SourceState::Missing | SourceState::Unknown),
            "the retired queue is {state:?}"
        );
    }

    // It starts as a new subscription does: with the next message, or with all that a topic has kept.
    let renewed = declare_another(&ctx, "first", "topic").await?;
    renewed.send_numbers(2..3).await?;
    let mut source = renewed.source().await?;
    let mut received = BTreeSet::new();
    while !received.contains("2") {
        received.extend(renewed.consume(&mut source, 1).await?);
    }
    let has_earlier_messages = received.len() > 1;
    ensure!(!(is_queue && has_earlier_messages), "the new queue delivered {received:?}");
    while has_earlier_messages && !received.iter().eq(&numbers(0..3)) {
        let next = renewed.consume(&mut source, 1).await;
        received
            .extend(next.map_err(|error| format!("the old position remains, with {received:?}: {error}"))?);
    }
    renewed.close(source).await?;
    other_consumer.until_total(3).await
}

async fn subscription_has_readers_only_while_it_is_open(ctx: TestContext) -> TestResult {
    let observer = ctx.sandbox.connect().await?;
    let Some(has_readers) = observer.has_readers(&ctx.subscription).await? else {
        return Err(skip("has_readers", "the broker does not report its readers"));
    };
    ensure!(!has_readers, "a subscription that was never opened has readers");
    let other_source = declare_another(&ctx, "first", "other").await?.subscription;
    let undeclared = ctx.sandbox.at_broker("undeclared", "undeclared")?;

    let mut source = ctx.source().await?;
    let has_reader = || async { Ok(observer.has_readers(&ctx.subscription).await? == Some(true)) };
    // A broker may not tell a source that does not poll from a killed one.
    tokio::select! {
        result = until(&ctx, "a reader", has_reader) => result?,
        received = source.recv(1) => return Err(format!("an empty source has returned {received:?}").into()),
    }
    for unread in [&other_source, &undeclared] {
        let has_readers = observer.has_readers(unread).await?;
        ensure!(has_readers == Some(false), "has_readers is {has_readers:?} for {}", unread.source);
    }

    ctx.close(source).await?;
    until(&ctx, "no reader", || async { Ok(observer.has_readers(&ctx.subscription).await? == Some(false)) })
        .await
}

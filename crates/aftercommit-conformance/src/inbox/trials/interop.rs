//! Messages as other producers write them, and consumers with several sources.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{BoxError, IdPolicy, IdSource, Message, Outgoing};
use aftercommit_inbox::{ConsumerError, InboxStore, Outcome, Router};

use super::retry::with_tiers;
use crate::faults::Script;
use crate::inbox::case::cases;
use crate::inbox::context::{
    CONSUMER, TestContext, TestResult, ensure, id, ids, message, short_retries, text, until,
};
use crate::inbox::probe::{Single, Step};

cases! { "interop" where InboxStore:
    position_id_survives_retry_and_replay,
    cloud_events_are_routed_by_type_in_both_modes,
    oversized_body_is_dead_lettered_without_decoding,
    messages_larger_than_the_memory_budget_are_retried_and_applied,
    several_subscriptions_share_health_and_shutdown,
}

async fn position_id_survives_retry_and_replay<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let subscription = with_tiers(&ctx, &[ctx.delay() / 4]).await?;
    // The probe names a message by its id. If a copy had another one, it would fail again and never be applied.
    let probe = ctx.probe(|call| if call.nth < 3 { Step::Fail } else { Step::Apply });
    let setup = ctx.consumer(&probe).await?.set(|consumer| consumer.max_batch(1).ids(IdPolicy::position()));
    let consumer = match ctx.start_as(setup, subscription.clone()).await {
        Err(error) if matches!(error.downcast_ref(), Some(ConsumerError::Config(_))) => {
            let source = ctx.broker.source(&subscription).await?;
            ensure!(!source.capabilities().has_positions, "position ids are refused: {error}");
            source.close().await?;
            return ctx.skip("positions", "the broker gives messages no unique position").await;
        }
        started => started?,
    };
    for _ in 0..2 {
        ctx.send(Message::new("identical")).await?;
    }
    ctx.until_outcome(&consumer, Outcome::DeadLettered, 2..=2).await?;

    let listed = BTreeSet::from_iter(ctx.replay(&subscription, 2).await?);
    ctx.until_effects(2).await?;
    ctx.stop(consumer).await?;

    ensure!(listed.len() == 2 && probe.calls().len() == 6, "the calls were {:?}", probe.calls());
    for id in &listed {
        let resolved = |message: &Message| message.resolved_id().is_some_and(|found| found.as_str() == id);
        ensure!(
            probe.calls_with_messages(id).iter().all(|(_, message)| resolved(message)),
            "the handler did not see {id}"
        );
    }
    ctx.expect_each_once(listed).await
}

async fn cloud_events_are_routed_by_type_in_both_modes<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let (created, paid) = (ctx.probe(|_| Step::Apply), ctx.probe(|_| Step::Apply));
    let router = Router::new()
        .on_type("created", Single(Arc::clone(&created)))
        .on_type("paid", Single(Arc::clone(&paid)));
    let setup = ctx.consumer_of(router, &Script::record()).await?;
    let consumer =
        ctx.start(setup.set(|consumer| consumer.ids(IdPolicy::new(IdSource::CloudEvents)))).await?;
    let mut binary = Message::new("{}");
    for (name, value) in [
        ("specversion", "1.0"),
        ("source", "/shop"),
        ("id", "1"),
        ("type", "created"),
        ("time", "1970-01-01T00:00:07Z"),
    ] {
        binary.headers.append(format!("ce_{name}"), value);
    }
    ctx.send(binary).await?;
    let structured =
        r#"{"specversion":"1.0","source":"/shop","id":"2","type":"paid","time":"1970-01-01T00:00:07Z"}"#;
    ctx.send(Message::new(structured)).await?;
    ctx.until_effects(2).await?;
    ctx.stop(consumer).await?;
    for (probe, id) in [(created, "/shop:1"), (paid, "/shop:2")] {
        let times: Vec<_> = probe
            .calls_with_messages(id)
            .iter()
            .map(|(_, message)| message.occurred_at.map(|at| at.unix_timestamp()))
            .collect();
        ensure!(times == [Some(7)], "the route for {id} saw the times {times:?}");
    }
    Ok(())
}

async fn oversized_body_is_dead_lettered_without_decoding<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let probe = ctx.probe(|_| Step::Apply);
    let consumer = ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.max_body_size(100))).await?;
    for (id, size) in [("above", 101), ("at", 100)] {
        ctx.send(Message::new(vec![b'x'; size]).with_id(id)).await?;
    }
    ctx.stop_when_empty(consumer).await?;
    let dead_letter = ctx.dead_letters(1).await?.remove(0);
    let error = text(&dead_letter, header::ERROR);
    ensure!(error.contains("101 bytes") && error.contains("max_body_size"), "the reason is {error:?}");
    ensure!(
        ctx.has_attempts(&dead_letter, 1) && !probe.has_decoded("above"),
        "the message was decoded or retried"
    );
    ctx.expect_each_once(["at"]).await
}

async fn messages_larger_than_the_memory_budget_are_retried_and_applied<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let body = |number: usize| -> Vec<u8> { id(number).bytes().cycle().take(600_000).collect() };
    for number in 0..6 {
        ctx.send(Message::new(body(number)).with_id(id(number))).await?;
    }
    let probe = ctx.probe(|call| if call.nth == 1 { Step::Fail } else { Step::Apply });
    let consumer =
        ctx.start(ctx.consumer(&probe).await?.set(|consumer| consumer.memory_budget(1 << 20))).await?;
    ctx.until_effects(6).await?;
    ctx.stop(consumer).await?;
    for number in 0..6 {
        let is_intact = |message: &Message| message.body.as_deref() == Some(&body(number));
        ensure!(
            probe.calls_with_messages(&id(number)).iter().all(|(_, message)| is_intact(message)),
            "body {number} has changed"
        );
    }
    ctx.expect_each_once(ids(0..6)).await
}

async fn several_subscriptions_share_health_and_shutdown<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let refunds = ctx.subscription_of(CONSUMER, "refunds")?.with_retry(short_retries());
    let probe = ctx.probe(|_| Step::Apply);
    let start = async || -> Result<_, BoxError> {
        let consumer = ctx.consumer(&probe).await?.consumer;
        Ok(consumer
            .start_all(ctx.sandbox.connect().await?, [ctx.subscription.clone(), refunds.clone()])
            .await)
    };
    ctx.send_ids(0..3).await?;
    let undeclared = start().await?;
    ensure!(
        undeclared.is_err() && probe.calls().is_empty(),
        "one subscription started although the other could not"
    );

    ctx.broker.declare(&refunds).await?;
    for number in 3..6 {
        let sent =
            ctx.publisher.publish(Outgoing::new(ctx.sandbox.destination("refunds"), message(&id(number))));
        ctx.within("a publish result", sent).await??;
    }
    let running = start().await??;
    let health = running.health();
    ctx.until_effects(6).await?;
    ctx.within("the consumer to be ready", until(|| health.is_ready())).await?;
    ctx.within("the shutdown", running.until(async {})).await??;
    let stopped = health.not_alive();
    ensure!(stopped.len() == 2 && stopped[1].reason.contains(&refunds.source), "the health is {stopped:?}");
    ctx.expect_each_once(ids(0..6)).await
}

//! Events that the broker refuses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::Message;
use aftercommit_outbox::{Event, OutboxStore};

use crate::broker::Part;
use crate::inbox::case::cases;
use crate::relay::context::{TestContext, TestResult, ensure, event};

cases! { "refusal" where OutboxStore:
    unroutable_events_are_published_once_the_route_is_restored [RemovedRoute],
    missing_required_route_stops_publishing [RemovedRoute],
    missing_destination_fails_only_its_own_event [Missing],
    backlog_of_a_missing_destination_delays_no_other [Missing],
    oversized_event_fails_without_a_retry [SizeLimit],
}

async fn unroutable_events_are_published_once_the_route_is_restored<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.sandbox.remove(Part::Route, &ctx.subscription).await?;
    ctx.write_ids(0..10).await?;
    let relay = ctx.start(ctx.relay().await?.attempts(1000)).await?;
    ctx.until_all("every event to be refused", |row| row.attempts > 0 && row.status != "published").await?;
    ctx.broker.declare(&ctx.subscription).await?;
    ctx.until_published().await?;
    ctx.stop(relay).await?;
    ctx.expect_received_once(0..10).await
}

/// A second consumer is bound too, so the broker would confirm the publishes.
async fn missing_required_route_stops_publishing<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let other = ctx.sandbox.at_broker("billing", "orders-too")?;
    let other = ctx
        .subscription
        .bindings
        .iter()
        .fold(other, |other, route| other.with_binding(&route.from, &route.key));
    ctx.broker.declare(&other).await?;
    ctx.sandbox.remove(Part::Route, &ctx.subscription).await?;
    ctx.write_ids(0..10).await?;
    let relay =
        ctx.relay().await?.check_every(Duration::from_millis(50)).require_route(ctx.subscription.clone());
    let relay = ctx.start(relay).await?;
    let is_down = relay.running.signals().iter().any(|signal| signal.part() == "routes" && !signal.is_up());
    ensure!(is_down, "the relay did not report the missing route");
    ctx.until_all("all events to be unclaimed", |row| row.status == "pending" && row.claims == 0).await?;
    ctx.broker.declare(&ctx.subscription).await?;
    ctx.until_published().await?;
    ctx.stop(relay).await?;
    ctx.expect_received(0..10).await.map(drop)
}

async fn missing_destination_fails_only_its_own_event<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[event(&ctx.sandbox.missing(), "misrouted")?]).await?;
    ctx.write_ids(0..30).await?;
    let relay = ctx.start(ctx.relay().await?.attempts(3)).await?;
    let is_final = |row: &crate::outbox::Row| match &*row.id {
        "misrouted" => row.status == "failed" && row.attempts == 3 && row.last_error.is_some(),
        _ => row.status == "published" && row.attempts == 0,
    };
    ctx.until_all("one event to fail and the rest to be published", is_final).await?;
    ctx.stop(relay).await?;
    ctx.expect_received(0..30).await.map(drop)
}

/// The last event has another missing destination, so the order of the failures shows how much of the backlog it waited for.
async fn backlog_of_a_missing_destination_delays_no_other<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    const BACKLOG: usize = 1000;
    let missing = ctx.sandbox.missing();
    let backlog: Result<Vec<_>, _> =
        (0..BACKLOG).map(|number| event(&missing, &format!("misrouted-{number}"))).collect();
    ctx.write(&backlog?).await?;
    let other = missing.clone().with_routing_key(format!("{}0", missing.routing_key));
    ctx.write(&[event(&other, "last")?]).await?;
    ctx.write_ids(0..10).await?;
    let failures = AtomicUsize::new(0);
    let overtaken_by = Arc::new(AtomicUsize::new(0));
    let recorded = Arc::clone(&overtaken_by);
    let relay = ctx.relay().await?.attempts(1).on_failed(move |failed| {
        let earlier = failures.fetch_add(1, Ordering::SeqCst);
        if failed.event_id == "last" {
            recorded.store(earlier, Ordering::SeqCst);
        }
    });
    let relay = ctx.start(relay).await?;
    let is_done = |row: &crate::outbox::Row| {
        row.id.starts_with("misrouted") || matches!(&*row.status, "published" | "failed")
    };
    ctx.until_all("the events behind the backlog to be sent", is_done).await?;
    ctx.stop(relay).await?;
    let overtaken_by = overtaken_by.load(Ordering::SeqCst);
    ensure!(overtaken_by < BACKLOG / 2, "an event waited for {overtaken_by} events of another destination");
    ctx.expect_received(0..10).await.map(drop)
}

async fn oversized_event_fails_without_a_retry<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let large = Message::new(vec![b'x'; ctx.sandbox.too_large()]).with_id("large");
    ctx.write(&[Event::new(ctx.to.clone(), large)?]).await?;
    ctx.write_ids(0..5).await?;
    let notified = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&notified);
    let relay = ctx.relay().await?.on_failed(move |failed| {
        assert!(failed.event_id == "large" && failed.attempts == 1);
        count.fetch_add(1, Ordering::SeqCst);
    });
    let relay = ctx.start(relay).await?;
    let is_final =
        |row: &crate::outbox::Row| row.status == if row.id == "large" { "failed" } else { "published" };
    ctx.until_all("one event to fail and the rest to be published", is_final).await?;
    ctx.stop(relay).await?;
    let notified = notified.load(Ordering::SeqCst);
    ensure!(notified == 1, "on_failed ran {notified} times for one event");
    ctx.expect_received(0..5).await.map(drop)
}

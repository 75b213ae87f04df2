//! What the broker says no to.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::Message;
use aftercommit_outbox::{Event, OutboxStore};

use super::cases;
use crate::broker::Part;
use crate::relay::context::{Done, Scene, ensure, event};

cases! { "refusal":
    h17_without_a_route_nothing_is_published_and_after_the_repair_it_leaves [RemovedRoute],
    while_a_consumer_cannot_be_reached_nothing_is_sent [RemovedRoute],
    h15_a_missing_destination_harms_no_other [Missing],
    h15_what_is_too_large_fails_at_once [SizeLimit],
}

async fn h17_without_a_route_nothing_is_published_and_after_the_repair_it_leaves<S: OutboxStore>(
    scene: Scene<S>,
) -> Done {
    scene.stage.remove(Part::Route, &scene.subscription).await?;
    scene.write_ids(0..10).await?;
    let player = scene.start(scene.relay().await?.attempts(1000)).await?;
    scene.until_all("every event was refused", |row| row.attempts > 0 && row.status != "published").await?;
    scene.broker.declare(&scene.subscription).await?;
    scene.until_published().await?;
    scene.stop(player).await?;
    let received = scene.expect_received(0..10).await?;
    ensure!(received.len() == 10, "10 events became {} messages", received.len());
    Ok(())
}

/// Another consumer gets them, so that the broker would say yes.
async fn while_a_consumer_cannot_be_reached_nothing_is_sent<S: OutboxStore>(scene: Scene<S>) -> Done {
    let other = scene.stage.subscription("billing", "orders-too")?;
    let other = scene
        .subscription
        .bindings
        .iter()
        .fold(other, |other, route| other.with_binding(&route.from, &route.key));
    scene.broker.declare(&other).await?;
    scene.stage.remove(Part::Route, &scene.subscription).await?;
    scene.write_ids(0..10).await?;
    let relay =
        scene.relay().await?.check_every(Duration::from_millis(50)).reaching(scene.subscription.clone());
    let player = scene.start(relay).await?;
    let is_down = player.running.signals().iter().any(|signal| signal.part() == "routes" && !signal.is_up());
    ensure!(is_down, "the relay does not see that a route is missing");
    scene.until_all("no event was touched", |row| row.status == "pending" && row.claims == 0).await?;
    scene.broker.declare(&scene.subscription).await?;
    scene.until_published().await?;
    scene.stop(player).await?;
    scene.expect_received(0..10).await.map(drop)
}

async fn h15_a_missing_destination_harms_no_other<S: OutboxStore>(scene: Scene<S>) -> Done {
    scene.write(&[event(&scene.stage.missing(), "astray")?]).await?;
    scene.write_ids(0..30).await?;
    let player = scene.start(scene.relay().await?.attempts(3)).await?;
    let ends = |row: &crate::outbox::Row| match &*row.id {
        "astray" => row.status == "failed" && row.attempts == 3 && row.last_error.is_some(),
        _ => row.status == "published" && row.attempts == 0,
    };
    scene.until_all("one has failed and all others are published", ends).await?;
    scene.stop(player).await?;
    scene.expect_received(0..30).await.map(drop)
}

async fn h15_what_is_too_large_fails_at_once<S: OutboxStore>(scene: Scene<S>) -> Done {
    let large = Message::new(vec![b'x'; scene.stage.too_large()]).with_id("large");
    scene.write(&[Event::new(scene.to.clone(), large)?]).await?;
    scene.write_ids(0..5).await?;
    let told = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&told);
    let relay = scene.relay().await?.on_failed(move |failed| {
        assert!(failed.event_id == "large" && failed.attempts == 1);
        count.fetch_add(1, Ordering::SeqCst);
    });
    let player = scene.start(relay).await?;
    let ends =
        |row: &crate::outbox::Row| row.status == if row.id == "large" { "failed" } else { "published" };
    scene.until_all("one has failed and all others are published", ends).await?;
    scene.stop(player).await?;
    let told = told.load(Ordering::SeqCst);
    ensure!(told == 1, "of one failed event {told} were told");
    scene.expect_received(0..5).await.map(drop)
}

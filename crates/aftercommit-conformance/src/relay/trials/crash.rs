//! Relays that die or stand still.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_outbox::{OutboxStore, metric};

use super::cases;
use crate::faults::{Fault, FaultyBroker, FaultyOutbox, Script, Seam, Side};
use crate::relay::context::{Done, LEASE, Player, Scene, ensure, quick};

cases! { "crash":
    killed_at_any_step_another_relay_finishes,
    a_relay_that_stood_still_past_its_lease_changes_nothing,
    a_shutdown_finishes_what_is_on_its_way,
}

/// Claimed; publishing; published and not marked; marking.
const STEPS: [(Seam, Side); 6] = [
    (Seam::Claim, Side::After),
    (Seam::Publish, Side::Before),
    (Seam::Publish, Side::After),
    (Seam::Complete, Side::Before),
    (Seam::Complete, Side::After),
    (Seam::Claim, Side::Before),
];

async fn scripted<S: OutboxStore>(
    scene: &Scene<S>,
    script: &Script,
) -> Result<Player, aftercommit_core::BoxError> {
    let broker = Arc::new(FaultyBroker::new(scene.stage.connect().await?, script.clone()));
    let store = FaultyOutbox::new(scene.database.store().await?, script.clone());
    // Another lane's claim could be on its way when this one dies, and be done when its lease should have passed.
    scene.start_on(quick(store).lanes(1), broker).await
}

async fn killed_at_any_step_another_relay_finishes<S: OutboxStore>(scene: Scene<S>) -> Done {
    const EACH: usize = 5;
    for (step, (seam, side)) in STEPS.into_iter().enumerate() {
        scene.write_ids(step * EACH..(step + 1) * EACH).await?;
        let script = Script::record().at(seam, side, 0, Fault::Crash);
        let dead = scripted(&scene, &script).await?;
        scene.within("the relay dies", script.crashed()).await?;
        drop(dead);
        scene.database.pass(LEASE + Duration::from_secs(1)).await?;
        let heir = scene.start(scene.relay().await?).await?;
        scene.until_published().await?;
        scene.stop(heir).await?;
    }
    scene.expect_received(0..STEPS.len() * EACH).await.map(drop)
}

async fn a_relay_that_stood_still_past_its_lease_changes_nothing<S: OutboxStore>(scene: Scene<S>) -> Done {
    scene.write_ids(0..5).await?;
    // It claims nothing more: its own lanes would take the events up again when their lease has ended.
    let script =
        (1..10).fold(Script::record(), |script, nth| script.at(Seam::Claim, Side::Before, nth, Fault::Delay));
    let script = script.at(Seam::Publish, Side::After, 2, Fault::Delay);
    let zombie = scripted(&scene, &script).await?;
    scene.within("the relay stands still", script.delayed()).await?;
    scene.database.pass(LEASE + Duration::from_secs(1)).await?;
    // They are in its hands when the first one goes on. Once they are published nobody could change them.
    let held = Script::record().at(Seam::Complete, Side::Before, 0, Fault::Delay);
    let heir = scripted(&scene, &held).await?;
    scene.within("another relay has its events", held.delayed()).await?;
    let before = scene.database.rows().await?;
    script.release();
    // Others of its claim may have been marked before it stood still.
    let sees = || zombie.tally.count(metric::TAKEN_OVER, "") >= 1;
    scene.within("the relay sees that it was taken over", crate::inbox::until(sees)).await?;
    scene.stop(zombie).await?;
    ensure!(scene.database.rows().await? == before, "the relay changed what was another's");
    held.release();
    scene.until_published().await?;
    scene.stop(heir).await?;
    scene.expect_received(0..5).await.map(drop)
}

async fn a_shutdown_finishes_what_is_on_its_way<S: OutboxStore>(scene: Scene<S>) -> Done {
    scene.write_ids(0..100).await?;
    let script = Script::record().at(Seam::Publish, Side::After, 0, Fault::Delay);
    let player = scripted(&scene, &script).await?;
    scene.within("an event is on its way", script.delayed()).await?;
    player.running.shut_down();
    script.release();
    scene.stop(player).await?;
    let rows = scene.database.rows().await?;
    let held = rows.iter().filter(|row| row.status == "processing").count();
    ensure!(held == 0, "{held} events are still held");
    let published = rows.iter().filter(|row| row.status == "published").count();
    let received = scene.received(published).await?.len();
    ensure!(published > 0 && received == published, "{published} are published, {received} are in the queue");
    Ok(())
}

//! Consumers and dead-letter readers that start many times, under a delivery limit where the broker has one.

use std::sync::Arc;

use aftercommit_core::{BoxError, Message, Order, Outgoing};

use super::cases;
use crate::broker::context::{Scene, ack, body, ensure, numbers};
use crate::broker::stage::Stage;

cases! { "reopen":
    graceful_shutdowns_lose_repeat_and_reorder_nothing,
    crashes_lose_and_reorder_nothing,
    reading_dead_letters_destroys_none,
}

type Done = Result<(), BoxError>;

const STARTS: usize = 5;
/// More than the prefetch, so that some wait at the broker.
const MESSAGES: u32 = 30;
const PREFETCH: u16 = 10;

async fn limited(stage: Arc<dyn Stage>) -> Result<Scene, BoxError> {
    let scene = Scene::with_prefetch(stage, PREFETCH).await?;
    scene.stage.limit_deliveries(&scene.subscription).await?;
    Ok(scene)
}

async fn publish(scene: &Scene) -> Done {
    for number in numbers(0..MESSAGES) {
        scene.send(Message::new(number).with_key("key")).await?;
    }
    Ok(())
}

/// Consumes the rest, and fails unless `handled` then has each message once, in order where the source has one.
async fn finish(scene: &Scene, mut handled: Vec<String>) -> Done {
    let mut source = scene.source().await?;
    let mut expected = numbers(0..MESSAGES);
    handled.extend(scene.consume(&mut source, expected.len() - handled.len()).await?);
    if source.capabilities().order == Order::None {
        handled.sort();
        expected.sort();
    }
    ensure!(handled == expected, "the messages came as {handled:?}");
    scene.close_with(source, 0).await
}

async fn graceful_shutdowns_lose_repeat_and_reorder_nothing(stage: Arc<dyn Stage>) -> Done {
    let scene = limited(stage).await?;
    publish(&scene).await?;
    let mut handled = Vec::new();
    for _ in 0..STARTS {
        let mut source = scene.source().await?;
        handled.extend(scene.consume(&mut source, 1).await?);
        scene.close(source).await?;
    }
    finish(&scene, handled).await
}

async fn crashes_lose_and_reorder_nothing(stage: Arc<dyn Stage>) -> Done {
    let scene = limited(stage).await?;
    publish(&scene).await?;
    for _ in 0..STARTS {
        let mut dying = scene.stage.connect().await?.source(&scene.subscription).await?;
        drop(scene.take(&mut dying, PREFETCH.into()).await?);
        drop(dying);
        scene.until_released().await?;
    }
    finish(&scene, Vec::new()).await
}

async fn reading_dead_letters_destroys_none(stage: Arc<dyn Stage>) -> Done {
    let scene = limited(stage).await?;
    let expected = numbers(0..3);
    for number in &expected {
        let letter =
            Outgoing::new(scene.broker.dead_letter(&scene.subscription), Message::new(number.clone()));
        scene.within("the confirm of a dead letter", scene.publisher.publish(letter)).await??;
    }
    for read in 1..=STARTS {
        let mut letters = scene.broker.dead_letters(&scene.subscription).await?;
        let deliveries = scene.take(&mut letters, expected.len()).await?;
        let mut bodies: Vec<_> = deliveries.iter().map(body).collect();
        bodies.sort();
        ensure!(bodies == expected, "read {read} found {bodies:?}");
        if read == STARTS {
            for delivery in deliveries {
                ack(delivery).await?;
            }
            scene.nothing_comes(&mut letters).await?;
        }
        scene.close(letters).await?;
    }
    let mut letters = scene.broker.dead_letters(&scene.subscription).await?;
    scene.nothing_comes(&mut letters).await
}

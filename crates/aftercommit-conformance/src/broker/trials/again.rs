//! The way back of a message that failed.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, Message, RetryPolicy, Source, Subscription};

use super::cases;
use super::message::{every_type, same};
use super::settle::due;
use crate::broker::context::{Scene, ack, ensure};
use crate::broker::stage::Stage;

cases! { "again":
    at_once_it_comes_to_its_consumer_alone [Copies],
    through_a_tier_it_comes_in_time_to_its_consumer_alone [Copies],
}

type Done = Result<(), BoxError>;

async fn at_once_it_comes_to_its_consumer_alone(stage: Arc<dyn Stage>) -> Done {
    comes_again(stage, Duration::ZERO).await
}

/// Where the source itself keeps what is given back for later there is no tier.
async fn through_a_tier_it_comes_in_time_to_its_consumer_alone(stage: Arc<dyn Stage>) -> Done {
    let delay = stage.delay();
    comes_again(stage, delay).await
}

/// Also H19: headers of every type.
async fn comes_again(stage: Arc<dyn Stage>, after: Duration) -> Done {
    let scene = Scene::open(stage).await?;
    let policy = RetryPolicy::new([scene.stage.delay()])?.with_held(Duration::ZERO);
    let (own, mut source) = open(&scene, "first", &policy).await?;
    let (_, mut others) = open(&scene, "second", &policy).await?;
    let mut message =
        Message::new(&b"\x00\xff"[..]).with_id("evt-1").with_type("order.created").with_key("k");
    message.headers = every_type();
    let Some(sent) = scene.broker.again(&own, message.clone(), after) else {
        ensure!(!after.is_zero(), "there is no way back at once, as a replay needs it");
        return Ok(());
    };
    let start = scene.stage.now();
    scene.within("the answer to a publish", scene.publisher.publish(sent)).await??;
    let delivery = match after.is_zero() {
        true => scene.take_one(&mut source).await?,
        false => due(&scene, &mut source, after).await?,
    };
    let waited = scene.stage.now().saturating_sub(start);
    ensure!(waited >= after, "it came after {waited:?}, not before {after:?} was asked for");
    same(&scene.stage.expected(&message), &delivery.message)?;
    ack(delivery).await?;
    scene.nothing_comes(&mut source).await?;
    scene.nothing_comes(&mut others).await
}

async fn open(
    scene: &Scene,
    consumer: &str,
    policy: &RetryPolicy,
) -> Result<(Subscription, Box<dyn Source>), BoxError> {
    let subscription = scene.stage.subscription(consumer, "topic")?.with_prefetch(20)?;
    let subscription = subscription.with_retry(policy.clone());
    scene.broker.declare(&subscription).await?;
    let source = scene.broker.source(&subscription).await?;
    scene.until_up(&source.health()).await?;
    Ok((subscription, source))
}

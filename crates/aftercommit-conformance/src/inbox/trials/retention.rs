//! A consumer that prunes its inbox.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, RetryPolicy};
use aftercommit_inbox::admin::{State, Summary};
use aftercommit_inbox::letters::{Filter, Objection, Replayed};
use aftercommit_inbox::retention::Prune;
use aftercommit_inbox::{ConsumerError, DeadLetters, Outcome, Retention, metric};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::FullStore;
use crate::inbox::lease_probe::{entry, succeed};
use crate::inbox::probe::Step;
use crate::inbox::context::{Done, Scene, ensure, id, ids, message, until};

super::cases! { "retention" where FullStore:
    a_pruned_message_is_applied_again,
    a_record_outlives_downtime_and_a_backlog,
    h27_a_replay_after_a_prune_is_refused,
    h27_a_retention_within_the_retry_delays_is_refused,
}

/// Just above the retry delays of the tests.
const AGE: Duration = Duration::from_millis(700);

async fn summary<S: FullStore>(store: &S) -> Result<Summary, BoxError> {
    Ok(store.stats(None).await?.pop().ok_or("the inbox has no consumer")?)
}

async fn a_pruned_message_is_applied_again<S: FullStore>(scene: Scene<S>) -> Done {
    let (cast, calls) = scene.leased(succeed).await?;
    let player = scene.start(cast.set(|consumer| consumer.retention(Retention::new(AGE).archive()))).await?;
    scene.send(message(&id(1))).await?;
    scene.within("the record is pruned", until(|| player.tally.count(metric::PRUNED, "") == 1)).await?;
    let archived = entry(&scene.ledger.store().await?, &id(1)).await?;
    ensure!(archived.state == State::Archived, "{archived:?}");
    scene.send(message(&id(1))).await?;
    scene.until_effects(2).await?;
    scene.stop(player).await?;
    ensure!(calls.attempts() == [1, 1], "{:?}", calls.all());
    Ok(())
}

/// A handled message is still at the broker, behind a backlog, when its record has long expired.
async fn a_record_outlives_downtime_and_a_backlog<S: FullStore>(scene: Scene<S>) -> Done {
    let permits = Arc::new(Semaphore::new(0));
    let (gate, store) = (Arc::clone(&permits), scene.ledger.store().await?);
    let effect = move |_| {
        let gate = Arc::clone(&gate);
        async move { Ok(gate.acquire().await.map(drop)?) }
    };
    let before = scene.start(scene.leased(succeed).await?.0).await?;
    scene.send(message("old")).await?;
    scene.until_empty().await?;
    scene.stop(before).await?;
    for id in ids(0..6).iter().map(String::as_str).chain(["old"]) {
        scene.send(message(id).with_key("one")).await?;
    }

    let cast = scene.leased(effect).await?.0.set(|consumer| consumer.lanes(1).retention(AGE));
    let player = scene
        .start_on(cast, scene.stage.connect().await?, scene.subscription.clone().with_prefetch(2)?)
        .await?;
    // An idle consumer would have pruned after two or three seconds.
    let deadline = summary(&store).await?.now + Duration::from_secs(4);
    scene.poll("the backlog has lasted", || async { Ok(summary(&store).await?.now > deadline) }).await?;
    let behind = summary(&store).await?;
    ensure!((behind.done, behind.caught_up_at) == (1, None), "{behind:?}");

    permits.add_permits(1);
    scene.until_empty().await?;
    scene.poll("all records are pruned", || async { Ok(summary(&store).await?.done == 0) }).await?;
    scene.stop(player).await?;
    scene.each_once(ids(0..6).into_iter().chain(["old".to_owned()])).await
}

/// `pruned` is dead-lettered, then handled from a second copy, then pruned. `failed` is dead-lettered after that.
async fn h27_a_replay_after_a_prune_is_refused<S: FullStore>(scene: Scene<S>) -> Done {
    let store = scene.ledger.store().await?;
    let probe = scene.probe(|call| if call.nth == 1 { Step::Invariant } else { Step::Apply });
    let player = scene.start(scene.consumer(&probe).await?).await?;
    let tally = &player.tally;
    let parked =
        |count| scene.within("a dead letter", until(move || tally.outcome(Outcome::Parked) == count));
    scene.send(message("pruned")).await?;
    parked(1).await?;
    scene.send(message("pruned")).await?;
    scene.until_effects(1).await?;
    scene.until_empty().await?;
    let prune = Prune::new(scene.subscription.consumer.clone(), summary(&store).await?.now + AGE);
    prune.run(&store, &CancellationToken::new(), |_| {}).await?;
    scene.send(message("failed")).await?;
    parked(2).await?;

    let letters = DeadLetters::new(Arc::clone(&scene.broker), scene.subscription.clone());
    let mut taking = letters.inbox(store).silence(scene.stage.patience()).take(&Filter::new()).await?;
    for _ in 0..2 {
        let letter = taking.next().await?.ok_or("a dead letter is missing")?;
        let was_pruned = letter.message.id.as_deref() == Some(b"pruned");
        let replayed = letter.replay().await?;
        ensure!((replayed == Replayed::Kept(Objection::Forgotten)) == was_pruned, "{replayed:?}");
    }
    taking.close().await?;
    scene.until_effects(2).await?;
    scene.stop(player).await?;
    scene.each_once(["pruned", "failed"]).await
}

async fn h27_a_retention_within_the_retry_delays_is_refused<S: FullStore>(scene: Scene<S>) -> Done {
    let subscription = scene.subscription.clone().with_retry(RetryPolicy::default());
    let consumer = scene.leased(succeed).await?.0.consumer.retention(Duration::from_mins(35));
    let started = consumer.start(Arc::clone(&scene.broker), subscription).await;
    ensure!(matches!(started, Err(ConsumerError::Config(_))), "{started:?}");
    Ok(())
}

//! Lease mode, with a lease that another instance holds or takes.

use std::time::Duration;

use aftercommit_core::{Failure, Message, RetryPolicy};
use aftercommit_inbox::lease::Acquisition;
use aftercommit_inbox::{Lease, Outcome, metric};

use super::FullStore;
use crate::inbox::lease_probe::{acquire, entry, expire, key, succeed};
use crate::inbox::context::{Done, Scene, ensure, id, ids, message, until};

super::cases! { "takeover" where FullStore:
    a_live_lease_is_waited_for_and_then_taken_over,
    a_key_waits_behind_its_message_in_flight [Order],
    six_copies_on_two_instances_make_one_call [SharedSource],
    a_stale_holder_that_succeeds_changes_nothing,
    a_stale_holder_that_fails_changes_nothing,
}

/// The policy dead-letters at the first failure and the second start, so waiting must count as neither.
async fn a_live_lease_is_waited_for_and_then_taken_over<S: FullStore>(scene: Scene<S>) -> Done {
    const CHECKS: u32 = 3;
    let (store, crashed) = (scene.ledger.store().await?, key(&id(1))?);
    acquire(&store, &crashed).await?;
    let (cast, calls) = scene.leased(succeed).await?;
    let player = scene.start_with(cast, RetryPolicy::new([])?.with_starts(1)?).await?;
    let sent = scene.stage.now();
    scene.send(message(&id(1))).await?;
    scene
        .within("it is checked again", until(|| player.tally.outcome(Outcome::InFlight) >= CHECKS.into()))
        .await?;
    let waited = scene.stage.now() - sent;
    ensure!(waited >= Duration::from_millis(800) * (CHECKS - 1), "{CHECKS} checks within {waited:?}");
    scene.until_total(1).await?;
    let waiting = entry(&store, &id(1)).await?;
    ensure!((waiting.leases, waiting.failures, waiting.starts) == (Some(1), 0, 0), "{waiting:?}");
    ensure!(calls.all().is_empty(), "the handler ran under another instance's lease");

    expire(&store, &crashed).await?;
    scene.until_effects(1).await?;
    scene.until_empty().await?;
    ensure!(player.tally.count(metric::TAKEOVERS, "") == 1, "the takeover was not counted");
    scene.stop(player).await?;
    ensure!(calls.attempts() == [2] && calls.all()[0].may_have_run(), "{:?}", calls.all());
    let done = entry(&store, &id(1)).await?;
    ensure!((done.leases, done.taken_from.as_ref()) == (Some(2), Some(&crashed.token)), "{done:?}");
    scene.no_letters().await
}

async fn a_key_waits_behind_its_message_in_flight<S: FullStore>(scene: Scene<S>) -> Done {
    let (store, crashed) = (scene.ledger.store().await?, key(&id(0))?);
    acquire(&store, &crashed).await?;
    let (cast, calls) = scene.leased(succeed).await?;
    let player = scene.start(cast).await?;
    for id in ids(0..3) {
        scene.send(message(&id).with_key("waits")).await?;
    }
    scene.send(message("other").with_key("other")).await?;
    scene.until_effects(1).await?;
    scene.within("the first is in flight", until(|| player.tally.outcome(Outcome::InFlight) > 0)).await?;
    expire(&store, &crashed).await?;
    scene.until_empty().await?;
    scene.stop(player).await?;
    let order: Vec<_> = calls.all().iter().map(|lease| lease.idempotency_key().to_owned()).collect();
    ensure!(order == ["other", "evt-0000", "evt-0001", "evt-0002"], "{order:?}");
    Ok(())
}

async fn six_copies_on_two_instances_make_one_call<S: FullStore>(scene: Scene<S>) -> Done {
    let slow = async |_| {
        tokio::time::sleep(Duration::from_millis(200)).await;
        Ok(())
    };
    let narrow = scene.subscription.clone().with_prefetch(3)?;
    let mut instances = Vec::new();
    for _ in 0..2 {
        let (cast, calls) = scene.leased(slow).await?;
        let cast = cast.set(|consumer| consumer.lanes(3));
        instances.push((scene.start_on(cast, scene.stage.connect().await?, narrow.clone()).await?, calls));
    }
    for _ in 0..6 {
        scene.send(message(&id(1))).await?;
    }
    scene.until_empty().await?;
    let mut attempts = Vec::new();
    for (player, calls) in instances {
        scene.stop(player).await?;
        attempts.extend(calls.attempts());
    }
    ensure!(attempts == [1], "the handler was called for the attempts {attempts:?}");
    scene.each_once(ids(1..2)).await
}

async fn a_stale_holder_that_succeeds_changes_nothing<S: FullStore>(scene: Scene<S>) -> Done {
    stale_holder(scene, "succeeds").await
}

async fn a_stale_holder_that_fails_changes_nothing<S: FullStore>(scene: Scene<S>) -> Done {
    stale_holder(scene, "fails").await
}

async fn stale_holder<S: FullStore>(scene: Scene<S>, body: &'static str) -> Done {
    let (stolen, is_stolen) = tokio::sync::watch::channel(false);
    let effect = move |lease: Lease| {
        let mut is_stolen = is_stolen.clone();
        async move {
            if *is_stolen.borrow() {
                return Ok(());
            }
            is_stolen.wait_for(|is_stolen| *is_stolen).await.map(drop)?;
            lease.lost().await;
            if body == "fails" { Err(Failure::poison("rejected")) } else { Ok(()) }
        }
    };
    let (cast, calls) = scene.leased(effect).await?;
    let player =
        scene.start(cast.set(|consumer| consumer.lease_duration(Duration::from_millis(1500)))).await?;
    scene.send(Message::new(body).with_id(id(1))).await?;
    scene.within("the handler runs", until(|| !calls.all().is_empty())).await?;

    let (store, successor, mut stale) = (scene.ledger.store().await?, key(&id(1))?, key(&id(1))?);
    calls.all()[0].token().clone_into(&mut stale.token);
    // The heartbeat may renew the lease between the two calls.
    let take_over = || async {
        expire(&store, &stale).await?;
        Ok(matches!(acquire(&store, &successor).await?, Acquisition::Granted { .. }))
    };
    scene.poll("the takeover", take_over).await?;
    stolen.send(true)?;
    scene
        .within("the attempt is discarded", until(|| player.tally.count(metric::LEASES_LOST, "") == 1))
        .await?;
    scene.until_total(1).await?;
    let after = entry(&store, &id(1)).await?;
    ensure!((after.holder.as_ref(), after.failures) == (Some(&successor.token), 0), "{after:?}");
    ensure!(scene.completed_attempts().await?.is_empty(), "the stale holder's rows were committed");

    expire(&store, &successor).await?;
    scene.until_effects(1).await?;
    scene.until_empty().await?;
    scene.stop(player).await?;
    scene.no_letters().await?;
    scene.each_once(ids(1..2)).await
}

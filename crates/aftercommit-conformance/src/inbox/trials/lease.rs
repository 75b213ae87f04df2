//! Lease mode, while no instance loses a lease.

use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::{Failure, Message, RetryPolicy};
use aftercommit_inbox::lease::Acquisition;
use aftercommit_inbox::{Lease, Outcome, Session as _, metric};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::FullStore;
use crate::faults::{Fault, Script, Seam, Side};
use crate::inbox::lease_probe::{HOUR, acquire, entry, key, succeed};
use crate::inbox::probe::Step;
use crate::inbox::context::{Done, Scene, ensure, id, ids, message, until};

super::cases! { "lease" where FullStore:
    delivered_three_times_applied_once,
    two_failures_make_three_calls_with_one_idempotency_key,
    handlers_hold_no_connection,
    the_heartbeat_extends_the_lease,
    a_shutdown_completes_a_running_handler,
    a_lost_connection_completes_a_running_handler [Cut],
    a_database_outage_does_not_repeat_the_effect,
    an_infrastructure_failure_spends_no_attempt,
    a_dead_letter_leaves_no_row_and_no_live_lease,
    an_abandoned_call_delays_the_next_attempt,
    changing_the_mode_keeps_the_history,
}

/// An effect that lasts until the sender sends.
fn gated() -> (watch::Sender<bool>, impl Fn(Lease) -> BoxFuture<'static, Result<(), Failure>> + Clone) {
    let (open, opened) = watch::channel(false);
    let effect = move |_| -> BoxFuture<'static, _> {
        let mut opened = opened.clone();
        Box::pin(async move { Ok(opened.wait_for(|is_open| *is_open).await.map(drop)?) })
    };
    (open, effect)
}

async fn delivered_three_times_applied_once<S: FullStore>(scene: Scene<S>) -> Done {
    let (cast, calls) = scene.leased(succeed).await?;
    let player = scene.start(cast).await?;
    for _ in 0..3 {
        scene.send(message(&id(1))).await?;
        scene.until_empty().await?;
    }
    player.counted(Outcome::Applied, 1)?;
    player.counted(Outcome::Duplicate, 2)?;
    scene.stop(player).await?;
    let calls = calls.all();
    ensure!(
        matches!(&calls[..], [only] if only.idempotency_key() == id(1) && !only.may_have_run()),
        "{calls:?}"
    );
    scene.each_once(ids(1..2)).await
}

async fn two_failures_make_three_calls_with_one_idempotency_key<S: FullStore>(scene: Scene<S>) -> Done {
    let flaky =
        async |lease: Lease| if lease.attempt() < 3 { Err(Failure::transient("503")) } else { Ok(()) };
    let (cast, calls) = scene.leased(flaky).await?;
    let player = scene.start(cast).await?;
    scene.send(message(&id(1))).await?;
    scene.until_effects(1).await?;
    scene.until_empty().await?;
    player.counted(Outcome::Retried, 2)?;
    ensure!(player.tally.count(metric::TAKEOVERS, "") == 0, "a retry counted as a takeover");
    scene.stop(player).await?;
    let calls = calls.all();
    let seen: Vec<_> = calls.iter().map(|lease| (lease.idempotency_key(), lease.may_have_run())).collect();
    ensure!(seen == [false, true, true].map(|again| ("evt-0001", again)), "{seen:?}");
    ensure!(calls.iter().map(Lease::token).collect::<HashSet<_>>().len() == 3, "a token was reused");
    ensure!(scene.completed_attempts().await? == ["3"], "another attempt was committed");
    Ok(())
}

/// Each message has its own key, and no two keys share a lane while others are free.
async fn handlers_hold_no_connection<S: FullStore>(scene: Scene<S>) -> Done {
    const HANDLERS: usize = 30;
    let (store, (open, effect)) = (scene.ledger.store().await?, gated());
    let (cast, calls) = scene.leased_on(store.clone(), &Script::record(), effect);
    let player = scene.start(cast.set(|consumer| consumer.lanes(HANDLERS))).await?;
    for id in ids(0..HANDLERS) {
        scene.send(message(&id).with_key(id)).await?;
    }
    scene.within("all handlers run at once", until(|| calls.all().len() == HANDLERS)).await?;
    let mut sessions = Vec::new();
    for _ in 0..store.max_sessions() + 2 {
        sessions.push(store.open().await?);
    }
    // On SQLite this needs the file's write lock.
    sessions[0].begin().await?;
    sessions[0].rollback().await?;
    drop(sessions);
    open.send(true)?;
    scene.until_empty().await?;
    scene.stop(player).await?;
    scene.each_once(ids(0..HANDLERS)).await
}

async fn the_heartbeat_extends_the_lease<S: FullStore>(scene: Scene<S>) -> Done {
    const LEASE: Duration = Duration::from_millis(900);
    let (store, (open, effect)) = (scene.ledger.store().await?, gated());
    let (cast, calls) = scene.leased(effect).await?;
    let player = scene.start(cast.set(|consumer| consumer.lease_duration(LEASE))).await?;
    scene.send(message(&id(1))).await?;
    scene.within("the handler runs", until(|| !calls.all().is_empty())).await?;
    let has_doubled = || async {
        let entry = entry(&store, &id(1)).await?;
        Ok(entry.lease_expires_at > entry.at.map(|acquired| acquired + 2 * LEASE))
    };
    scene.poll("the lease is renewed", has_doubled).await?;
    open.send(true)?;
    scene.until_empty().await?;
    scene.stop(player).await?;
    ensure!(calls.all().len() == 1, "{:?}", calls.all());
    scene.each_once(ids(1..2)).await
}

async fn a_shutdown_completes_a_running_handler<S: FullStore>(scene: Scene<S>) -> Done {
    let (open, effect) = gated();
    let (cast, calls) = scene.leased(effect).await?;
    let player = scene.start(cast.set(|consumer| consumer.lanes(1))).await?;
    for id in ids(0..3) {
        scene.send(message(&id).with_key("one")).await?;
    }
    scene.within("the handler runs", until(|| !calls.all().is_empty())).await?;
    player.running.shut_down();
    open.send(true)?;
    scene.stop(player).await?;
    scene.until_left(2, 1).await?;
    ensure!(calls.all().len() == 1, "a handler was started during the shutdown");
    scene.each_once(calls.all().iter().map(Lease::idempotency_key)).await
}

async fn a_lost_connection_completes_a_running_handler<S: FullStore>(scene: Scene<S>) -> Done {
    let (open, effect) = gated();
    let (cast, calls) = scene.leased(effect).await?;
    let player = scene.start(cast).await?;
    scene.send(message(&id(1))).await?;
    scene.within("the handler runs", until(|| !calls.all().is_empty())).await?;
    scene.stage.cut().await?;
    scene.send_surely(message(&id(2))).await?;
    scene.within("the consumer has reconnected", until(|| calls.all().len() == 2)).await?;
    open.send(true)?;
    scene.until_empty().await?;
    scene.stop(player).await?;
    ensure!(calls.attempts() == [1, 1], "{:?}", calls.all());
    scene.each_once(ids(1..3)).await
}

/// The completion meets an outage, then a commit that is not made, then one without a response.
async fn a_database_outage_does_not_repeat_the_effect<S: FullStore>(scene: Scene<S>) -> Done {
    let script = Script::record().at(Seam::Commit, Side::Before, 0, Fault::Fail);
    let script = script.at(Seam::Commit, Side::Before, 1, Fault::LoseAnswer);
    let (open, effect) = gated();
    let (cast, calls) = scene.leased_on(scene.ledger.store().await?, &script, effect);
    let player = scene.start(cast).await?;
    scene.send(message(&id(1))).await?;
    scene.within("the handler runs", until(|| !calls.all().is_empty())).await?;
    player.outage.begin();
    open.send(true)?;
    scene.until_complaint(&player, "database").await?;
    player.outage.end();
    scene.until_empty().await?;
    player.counted(Outcome::Applied, 1)?;
    scene.stop(player).await?;
    ensure!(calls.attempts() == [1] && scene.ledger.failures().await? == 0, "{:?}", calls.all());
    scene.each_once(ids(1..2)).await
}

async fn an_infrastructure_failure_spends_no_attempt<S: FullStore>(scene: Scene<S>) -> Done {
    let effect = async |lease: Lease| {
        if lease.may_have_run() { Ok(()) } else { Err(Failure::infrastructure("no cache")) }
    };
    let player = scene.start_with(scene.leased(effect).await?.0, RetryPolicy::new([])?).await?;
    scene.send(message(&id(1))).await?;
    scene.until_effects(1).await?;
    ensure!(player.tally.count(metric::PAUSES, "") == 1, "consumption did not pause");
    scene.stop(player).await?;
    ensure!(scene.ledger.failures().await? == 0, "it spent an attempt");
    scene.no_letters().await
}

async fn a_dead_letter_leaves_no_row_and_no_live_lease<S: FullStore>(scene: Scene<S>) -> Done {
    let effect = async |lease: Lease| match lease.idempotency_key() {
        "in-handler" => Err(Failure::transient("503")),
        _ => Ok(()),
    };
    let (cast, calls) = scene.leased(effect).await?;
    let player = scene.start(cast).await?;
    scene.send(message("in-handler")).await?;
    scene.send(Message::new("refused").with_id("in-completion")).await?;
    scene.within("both are dead-lettered", until(|| player.tally.outcome(Outcome::Parked) == 2)).await?;
    scene.stop(player).await?;
    scene.letters(2).await?;
    ensure!(calls.all().len() == 4 && scene.ledger.handled().await?.is_empty(), "{:?}", calls.all());
    let store = scene.ledger.store().await?;
    for (id, attempt) in [("in-handler", 4), ("in-completion", 2)] {
        let replay = acquire(&store, &key(id)?).await?;
        ensure!(replay == Acquisition::Granted { attempt, taken_from: None }, "{id}: {replay:?}");
    }
    scene.each_once(ids(0..0)).await
}

async fn an_abandoned_call_delays_the_next_attempt<S: FullStore>(scene: Scene<S>) -> Done {
    let (cast, calls) = scene.leased(|_| std::future::pending()).await?;
    let player =
        scene.start(cast.set(|consumer| consumer.deadline(Some(Duration::from_millis(100))))).await?;
    scene.send(message(&id(1))).await?;
    scene.within("the retry waits", until(|| player.tally.outcome(Outcome::InFlight) > 0)).await?;
    scene.stop(player).await?;
    let next = acquire(&scene.ledger.store().await?, &key(&id(1))?).await?;
    ensure!(matches!(next, Acquisition::InFlight { remaining } if remaining > HOUR / 2), "{next:?}");
    ensure!(calls.attempts() == [1] && scene.ledger.failures().await? == 1, "{:?}", calls.all());
    Ok(())
}

async fn changing_the_mode_keeps_the_history<S: FullStore>(scene: Scene<S>) -> Done {
    let probe = scene.probe(|_| Step::Apply);
    let (leased, calls) = scene.leased(succeed).await?;
    let casts = [scene.consumer(&probe).await?, leased, scene.consumer(&probe).await?];
    for (messages, cast) in (1..).zip(casts) {
        let player = scene.start(cast).await?;
        scene.send_ids(0..messages).await?;
        scene.until_empty().await?;
        scene.stop(player).await?;
    }
    ensure!(probe.calls().len() == 2 && calls.all().len() == 1, "{:?} and {:?}", probe.calls(), calls.all());
    scene.each_once(ids(0..3)).await
}

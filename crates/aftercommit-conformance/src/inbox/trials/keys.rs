//! Keys that wait for a message of theirs that failed, where the policy says so.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::{BoxError, Message, RetryPolicy};
use aftercommit_inbox::{InboxStore, Outcome};

use crate::faults::{Fault, FaultyBroker, Script, Seam, Side};
use crate::inbox::probe::{Call, Probe, Step};
use crate::inbox::context::{Cast, Done, Player, Scene, ensure, id, ids, message, until};

super::cases! { "keys":
    their_order_holds_over_failures [Order],
    their_order_holds_where_batches_are_halved [Order],
    a_blocked_key_holds_up_no_other_or_it_says_so,
    a_blocked_key_goes_on_when_its_message_is_parked,
    a_blocked_key_comes_again_with_its_connection [Order, Cut],
    a_blocked_key_is_given_back_at_a_shutdown,
}

/// Far longer than a trial.
const LONG: Duration = Duration::from_secs(500);

fn blocking(delay: Duration) -> Result<RetryPolicy, BoxError> {
    Ok(RetryPolicy::new([delay; 1000])?.blocking_keys())
}

/// A message of the key that most trials block.
fn keyed(number: usize) -> Message {
    message(&id(number)).with_key("blocked")
}

async fn their_order_holds_over_failures<S: InboxStore>(scene: Scene<S>) -> Done {
    let probe = scene.probe(|call| if fails(call) { Step::Fail } else { Step::Apply });
    let cast = scene.consumer(&probe).await?;
    order_holds(scene, cast, &probe).await
}

async fn their_order_holds_where_batches_are_halved<S: InboxStore>(scene: Scene<S>) -> Done {
    let probe = scene.probe(|call| if fails(call) { Step::Fail } else { Step::Apply });
    let cast = scene.batch_consumer(&probe).await?;
    order_holds(scene, cast, &probe).await
}

/// Calls are repeated while their batch is taken apart: alone, each of these fails once at least.
fn fails(call: &Call) -> bool {
    call.id.ends_with('3') && call.nth <= 8
}

async fn order_holds<S: InboxStore>(scene: Scene<S>, cast: Cast<S>, probe: &Probe<S>) -> Done {
    const KEYS: usize = 7;
    for number in 0..140 {
        let message = message(&id(number));
        // Some without a key among them.
        let keyed = number % 10 != 9;
        scene.send(if keyed { message.with_key(format!("key-{}", number % KEYS)) } else { message }).await?;
    }
    let cast = cast.set(|consumer| consumer.max_batch(9));
    let player = scene.start_with(cast, blocking(Duration::from_millis(100))?).await?;
    scene.until_empty().await?;
    let retried = player.tally.outcome(Outcome::Retried);
    ensure!(retried >= 14, "14 messages were to fail, and {retried} did");
    scene.stop(player).await?;
    nothing_begins_behind_a_failed_one(&probe.calls())?;
    scene.each_once(ids(0..140)).await?;
    scene.no_letters().await?;
    let mut last: HashMap<usize, usize> = HashMap::new();
    for effect in scene.ledger.effects().await? {
        let number: usize = String::from_utf8_lossy(&effect.id).trim_start_matches("evt-").parse()?;
        let before = if number % 10 == 9 { None } else { last.insert(number % KEYS, number) };
        ensure!(before < Some(number), "{number} was applied after {before:?} of its key");
    }
    Ok(())
}

/// From a message's failure until it succeeds, only it and those before it are handled of its key.
fn nothing_begins_behind_a_failed_one(calls: &[Call]) -> Done {
    let mut failed: HashMap<&str, &str> = HashMap::new();
    for call in calls {
        let Some(key) = call.key.as_deref() else { continue };
        let first = failed.get(key).copied();
        ensure!(first.is_none_or(|first| *call.id <= *first), "{} began behind {first:?}", call.id);
        if fails(call) {
            failed.insert(key, &call.id);
        } else if first == Some(&*call.id) {
            failed.remove(key);
        }
    }
    Ok(())
}

/// The first of the key fails for as long as the switch is on.
async fn with_first_failing<S: InboxStore>(
    scene: &Scene<S>,
    delay: Duration,
    places: u16,
) -> Result<(Player, Arc<AtomicBool>, Arc<Probe<S>>), BoxError> {
    let failing = Arc::new(AtomicBool::new(true));
    let fails = Arc::clone(&failing);
    let probe = scene.probe(move |call| match call.id == id(0) && fails.load(Ordering::SeqCst) {
        true => Step::Fail,
        false => Step::Apply,
    });
    let cast = scene.consumer(&probe).await?.set(|consumer| consumer.lanes(1).max_batch(1));
    let subscription = scene.subscription.clone().with_retry(blocking(delay)?).with_prefetch(places)?;
    let player = scene.start_on(cast, scene.stage.connect().await?, subscription).await?;
    scene.send(keyed(0)).await?;
    scene.within("it failed", until(|| player.tally.outcome(Outcome::Retried) > 0)).await?;
    Ok((player, failing, probe))
}

async fn a_blocked_key_holds_up_no_other_or_it_says_so<S: InboxStore>(scene: Scene<S>) -> Done {
    const PLACES: u16 = 6;
    let (player, failing, probe) = with_first_failing(&scene, Duration::from_secs(1), PLACES).await?;
    scene.send(keyed(1)).await?;
    for number in 10..40 {
        let other = message(&id(number));
        scene.send(if number % 2 == 0 { other } else { other.with_key(id(number)) }).await?;
    }
    scene.until_effects(30).await?;
    scene.each_once(ids(10..40)).await?;
    for number in 2..PLACES.into() {
        scene.send(keyed(number)).await?;
    }
    scene.until_complaint(&player, "prefetch").await?;
    ensure!(player.health.is_alive(), "it heals by itself");
    let behind = probe.calls().into_iter().find(|call| (id(1)..id(10)).contains(&call.id));
    ensure!(behind.is_none(), "it began behind one that fails: {behind:?}");
    failing.store(false, Ordering::SeqCst);
    scene.until_empty().await?;
    scene.until_ready(&player).await?;
    scene.stop(player).await?;
    scene.each_once(ids(0..PLACES.into()).into_iter().chain(ids(10..40))).await
}

/// Until its dead letter is confirmed the broker may hand it out again, and then it would be handled.
async fn a_blocked_key_goes_on_when_its_message_is_parked<S: InboxStore>(scene: Scene<S>) -> Done {
    let probe = scene.probe(|call| if call.id == id(0) { Step::Invariant } else { Step::Apply });
    let script = Script::record().at(Seam::Publish, Side::After, 0, Fault::Delay);
    let broker = Arc::new(FaultyBroker::new(scene.stage.connect().await?, script.clone()));
    let subscription = scene.subscription.clone().with_retry(blocking(LONG)?);
    let player = scene.start_on(scene.consumer(&probe).await?, broker, subscription).await?;
    scene.send(keyed(0)).await?;
    scene.within("its letter is published", script.delayed()).await?;
    scene.send(keyed(1)).await?;
    scene.send(message(&id(2))).await?;
    scene.until_effects(1).await?;
    tokio::time::sleep(scene.stage.quiet()).await;
    ensure!(probe.calls_of(&id(1)) == 0, "its key went on before the letter was confirmed");
    script.release();
    scene.until_empty().await?;
    scene.stop(player).await?;
    scene.letters(1).await?;
    scene.each_once(ids(1..3)).await
}

/// What the client keeps is void then. The attempt is spent, the delay is lost.
async fn a_blocked_key_comes_again_with_its_connection<S: InboxStore>(scene: Scene<S>) -> Done {
    let (player, failing, _) = with_first_failing(&scene, LONG, 20).await?;
    for number in 1..6 {
        scene.send(keyed(number)).await?;
    }
    failing.store(false, Ordering::SeqCst);
    scene.stage.lose().await?;
    scene.until_empty().await?;
    scene.stop(player).await?;
    let applied: Vec<_> = scene.ledger.effects().await?.into_iter().map(|effect| effect.id).collect();
    let order: Vec<_> = ids(0..6).into_iter().map(String::into_bytes).collect();
    ensure!(applied == order, "{applied:?}");
    scene.no_letters().await
}

async fn a_blocked_key_is_given_back_at_a_shutdown<S: InboxStore>(scene: Scene<S>) -> Done {
    let (player, failing, probe) = with_first_failing(&scene, LONG, 20).await?;
    for number in 1..6 {
        scene.send(keyed(number)).await?;
    }
    scene.stop(player).await?;
    scene.until_total(6).await?;
    ensure!(probe.calls().len() == 1, "{:?}", probe.calls());
    failing.store(false, Ordering::SeqCst);
    let second = scene.start(scene.consumer(&probe).await?).await?;
    scene.until_empty().await?;
    scene.stop(second).await?;
    scene.each_once(ids(0..6)).await
}

//! Messages that share a transaction.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::RetryPolicy;
use aftercommit_core::dead_letter::header;
use aftercommit_inbox::{InboxStore, Outcome};
use tokio::sync::Semaphore;

use super::text;
use crate::inbox::probe::{Step, name_of};
use crate::inbox::context::{Done, Scene, ensure, id, ids, until};

super::cases! { "batch":
    a_handler_that_ends_the_transaction_harms_no_other_message,
    a_batch_handler_that_ends_the_transaction_harms_no_other_message,
    a_slow_batch_commits_in_parts,
    a_shutdown_commits_finished_work_and_starts_no_handler,
}

async fn a_handler_that_ends_the_transaction_harms_no_other_message<S: InboxStore>(scene: Scene<S>) -> Done {
    ends_the_transaction(scene, false).await
}

async fn a_batch_handler_that_ends_the_transaction_harms_no_other_message<S: InboxStore>(
    scene: Scene<S>,
) -> Done {
    ends_the_transaction(scene, true).await
}

/// In each five messages, the second ends the transaction and the fourth fails.
async fn ends_the_transaction<S: InboxStore>(scene: Scene<S>, batch_handler: bool) -> Done {
    const ENDINGS: [&str; 4] = ["COMMIT", "ROLLBACK", "COMMIT; BEGIN", "ROLLBACK; BEGIN"];
    const ALL: usize = 5 * ENDINGS.len();
    let step = |name: &str| match (0..ALL).find(|n| id(*n) == name) {
        Some(n) if n % 5 == 1 => Step::Raw(ENDINGS[n / 5]),
        Some(n) if n % 5 == 3 => Step::Fail,
        _ => Step::Apply,
    };
    let probe = scene.probe(move |call| step(&call.id));
    let cast =
        if batch_handler { scene.batch_consumer(&probe).await? } else { scene.consumer(&probe).await? };
    let player = scene.start_with(cast.in_one_batch(ALL), RetryPolicy::new([])?).await?;
    scene.send_ids(0..ALL).await?;
    scene.until_empty().await?;
    player.counted(Outcome::Applied, 12)?;
    scene.stop(player).await?;
    let recorded = scene.ledger.handled().await?;
    let mut applied = ids(0..ALL);
    for letter in scene.letters(ALL - 12).await? {
        let (name, error) = (name_of(&letter), text(&letter, header::ERROR));
        let cause = match step(&name) {
            Step::Raw(_) => "a handler ended the transaction",
            Step::Fail => "503",
            _ => return Err(format!("the healthy message {name} was dead-lettered: {error}").into()),
        };
        ensure!(error.contains(cause), "{name} failed with {error:?}");
        // Where the database cannot refuse a lone handler's COMMIT, the effect is stored with the claim.
        let committed = matches!(step(&name), Step::Raw(sql) if sql.starts_with("COMMIT"))
            && recorded.iter().any(|(_, id)| *id == name);
        applied.retain(|id| committed || *id != name);
    }
    scene.each_once(applied).await
}

async fn a_slow_batch_commits_in_parts<S: InboxStore>(scene: Scene<S>) -> Done {
    let permits = Arc::new(Semaphore::new(0));
    let wait = Step::Wait(Arc::clone(&permits));
    let probe =
        scene.probe(
            move |call| if call.id == id(0) { Step::Slow(Duration::from_millis(150)) } else { wait.clone() },
        );
    let player = scene.start(scene.consumer(&probe).await?.in_one_batch(3)).await?;
    for number in 0..3 {
        scene.send(super::message(&id(number)).with_key("in order")).await?;
    }
    scene.until_effects(1).await?;
    let claims = scene.ledger.handled().await?;
    ensure!(claims.len() == 1, "claims of unhandled messages were committed: {claims:?}");
    permits.add_permits(2);
    scene.until_empty().await?;
    scene.stop(player).await?;
    scene.each_once(ids(0..3)).await
}

async fn a_shutdown_commits_finished_work_and_starts_no_handler<S: InboxStore>(scene: Scene<S>) -> Done {
    let permits = Arc::new(Semaphore::new(2));
    let wait = Step::Wait(Arc::clone(&permits));
    let probe = scene.probe(move |_| wait.clone());
    let player = scene.start(scene.consumer(&probe).await?.in_one_batch(10)).await?;
    scene.send_ids(0..10).await?;
    scene.within("the third handler runs", until(|| probe.calls().len() == 3)).await?;
    player.running.shut_down();
    permits.add_permits(8);
    scene.stop(player).await?;
    let calls = probe.calls();
    ensure!(calls.len() == 3, "{} handlers started after the shutdown began", calls.len() - 3);
    scene.each_once(calls.into_iter().map(|call| call.id)).await?;
    let second = scene.start(scene.consumer(&probe).await?).await?;
    scene.until_empty().await?;
    scene.stop(second).await?;
    ensure!(scene.ledger.failures().await? == 0, "a shutdown cost attempts");
    scene.each_once(ids(0..10)).await
}

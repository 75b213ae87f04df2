//! Messages that share a transaction.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::RetryPolicy;
use aftercommit_core::driver::dead_letter::header;
use aftercommit_inbox::{InboxStore, Outcome};
use tokio::sync::Semaphore;

use crate::inbox::case::cases;
use crate::inbox::context::{TestContext, TestResult, ensure, id, ids, message, text, until};
use crate::inbox::probe::{Step, name_of};

cases! { "batch" where InboxStore:
    handler_ending_the_transaction_affects_no_other_message,
    batch_handler_ending_the_transaction_affects_no_other_message,
    slow_batch_commits_in_parts,
    shutdown_commits_finished_work_and_starts_no_handler,
}

async fn handler_ending_the_transaction_affects_no_other_message<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ends_the_transaction(ctx, false).await
}

async fn batch_handler_ending_the_transaction_affects_no_other_message<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ends_the_transaction(ctx, true).await
}

/// Of every five messages, the second ends the transaction and the fourth fails.
async fn ends_the_transaction<S: InboxStore>(ctx: TestContext<S>, batch_handler: bool) -> TestResult {
    const ENDINGS: [&str; 4] = ["COMMIT", "ROLLBACK", "COMMIT; BEGIN", "ROLLBACK; BEGIN"];
    const ALL: usize = 5 * ENDINGS.len();
    let step = |name: &str| match (0..ALL).find(|n| id(*n) == name) {
        Some(n) if n % 5 == 1 => Step::Raw(ENDINGS[n / 5]),
        Some(n) if n % 5 == 3 => Step::Fail,
        _ => Step::Apply,
    };
    let probe = ctx.probe(move |call| step(&call.id));
    let setup = if batch_handler { ctx.batch_consumer(&probe).await? } else { ctx.consumer(&probe).await? };
    let consumer = ctx.start_with(setup.in_one_batch(ALL), RetryPolicy::new([])?).await?;
    ctx.send_ids(0..ALL).await?;
    ctx.until_empty().await?;
    consumer.expect_count(Outcome::Applied, 12)?;
    ctx.stop(consumer).await?;
    let recorded = ctx.database.handled().await?;
    let mut applied = ids(0..ALL);
    for dead_letter in ctx.dead_letters(ALL - 12).await? {
        let (name, error) = (name_of(&dead_letter), text(&dead_letter, header::ERROR));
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
    ctx.expect_each_once(applied).await
}

async fn slow_batch_commits_in_parts<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let permits = Arc::new(Semaphore::new(0));
    let wait = Step::Wait(Arc::clone(&permits));
    let probe =
        ctx.probe(
            move |call| if call.id == id(0) { Step::Slow(Duration::from_millis(150)) } else { wait.clone() },
        );
    let consumer = ctx.start(ctx.consumer(&probe).await?.in_one_batch(3)).await?;
    for number in 0..3 {
        ctx.send(message(&id(number)).with_key("in order")).await?;
    }
    ctx.until_effects(1).await?;
    let claims = ctx.database.handled().await?;
    ensure!(claims.len() == 1, "claims of unhandled messages were committed: {claims:?}");
    permits.add_permits(2);
    ctx.stop_when_empty(consumer).await?;
    ctx.expect_each_once(ids(0..3)).await
}

async fn shutdown_commits_finished_work_and_starts_no_handler<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let (probe, permits) = ctx.gated_probe(|_| true);
    permits.add_permits(2);
    let consumer = ctx.start(ctx.consumer(&probe).await?.in_one_batch(10)).await?;
    ctx.send_ids(0..10).await?;
    ctx.within("the third handler call", until(|| probe.calls().len() == 3)).await?;
    consumer.running.shut_down();
    permits.add_permits(8);
    ctx.stop(consumer).await?;
    let calls = probe.calls();
    ensure!(calls.len() == 3, "{} handlers started after the shutdown began", calls.len() - 3);
    ctx.expect_each_once(calls.into_iter().map(|call| call.id)).await?;
    let second = ctx.start(ctx.consumer(&probe).await?).await?;
    ctx.stop_when_empty(second).await?;
    ensure!(ctx.database.failures().await? == 0, "the shutdown consumed attempts");
    ctx.expect_each_once(ids(0..10)).await
}

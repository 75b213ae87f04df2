//! Claims and the handler's writes commit or roll back together.

use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use crate::case::cases;
use crate::store::context::{Case, TestContext, TestResult, ensure, expect_fault, ids};
use crate::store::sandbox::Act;

cases! { <S: InboxStore> "transaction" with TestContext:
    commit_keeps_claim_and_effect,
    rollback_discards_claim_and_effect,
    released_savepoints_keep_their_effects,
    rollback_to_a_savepoint_discards_only_its_effects,
    nested_transactions_are_savepoints,
    unclaimed_id_can_be_claimed_again,
    unclaiming_a_previously_handled_id_fails,
    one_session_serves_many_transactions,
}

async fn commit_keeps_claim_and_effect<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ctx.act(&mut session, Act::Effect("1")).await?;
    ctx.expect_effects(&[]).await?;
    ctx.finish(&mut session, &one).await?;
    ctx.expect_effects(&["1"]).await?;
    ctx.expect_claims(&one).await
}

async fn rollback_discards_claim_and_effect<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ctx.act(&mut session, Act::Effect("1")).await?;
    session.prove(&ctx.consumer, &one.refs()).await?;
    session.rollback().await?;
    ctx.expect_effects(&[]).await?;
    ctx.expect_claims(&ids::<&str>(&[])?).await?;
    let repeated = ctx.handle(&mut session, &one).await?;
    ensure!(repeated.new == 1, "a claim survived its rollback");
    Ok(())
}

async fn released_savepoints_keep_their_effects<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let two = ids(&["1", "2"])?;
    let mut session = ctx.claimed(&two).await?;
    for effect in ["1", "2"] {
        session.savepoint().await?;
        ctx.act(&mut session, Act::Effect(effect)).await?;
        session.release().await?;
    }
    ctx.finish(&mut session, &two).await?;
    ctx.expect_effects(&["1", "2"]).await
}

/// Models the second pass over a batch: each handler runs in a savepoint, and failed messages are unclaimed.
async fn rollback_to_a_savepoint_discards_only_its_effects<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let all = ids(&["1", "2", "3", "4", "5"])?;
    let mut session = ctx.claimed(&all).await?;
    for (effect, good) in [("1", true), ("2", false), ("3", false), ("4", true), ("5", false)] {
        session.savepoint().await?;
        ctx.act(&mut session, Act::Effect(effect)).await?;
        if good {
            session.release().await?;
        } else {
            let failed = ctx.act(&mut session, Act::Fail).await;
            ensure!(failed.is_err(), "expected the statement to fail");
            session.rollback_to().await?;
            session.unclaim(&ctx.consumer, &ids(&[effect])?.refs()).await?;
        }
    }
    let kept = ids(&["1", "4"])?;
    ctx.finish(&mut session, &kept).await?;
    ctx.expect_effects(&["1", "4"]).await?;
    ctx.expect_claims(&kept).await?;
    ctx.expect_usable(&mut session).await
}

async fn nested_transactions_are_savepoints<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ctx.act(&mut session, Act::Nested("nested")).await?;
    ctx.act(&mut session, Act::NestedUndone("undone")).await?;
    ctx.expect_effects(&[]).await?;
    session.rollback().await?;
    ctx.expect_effects(&[]).await?;
    session.begin().await?;
    session.claim(&ctx.consumer, &one.refs()).await?;
    session.savepoint().await?;
    ctx.act(&mut session, Act::Nested("nested")).await?;
    ctx.act(&mut session, Act::NestedUndone("undone")).await?;
    session.release().await?;
    ctx.finish(&mut session, &one).await?;
    ctx.expect_effects(&["nested"]).await
}

async fn unclaimed_id_can_be_claimed_again<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let (both, kept) = (ids(&["1", "2"])?, ids(&["1"])?);
    let mut session = ctx.claimed(&both).await?;
    session.unclaim(&ctx.consumer, &ids(&["2"])?.refs()).await?;
    ctx.finish(&mut session, &kept).await?;
    ctx.expect_claims(&kept).await?;
    session.begin().await?;
    let results = session.claim(&ctx.consumer, &both.refs()).await?;
    ensure!(results == [false, true], "the claim returned {results:?}");
    Ok(session.rollback().await?)
}

/// Unclaiming an id that was handled earlier would delete its record.
async fn unclaiming_a_previously_handled_id_fails<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.store.open().await?;
    ctx.handle(&mut session, &one).await?;
    session.begin().await?;
    session.claim(&ctx.consumer, &ids(&["1", "2"])?.refs()).await?;
    expect_fault(
        "unclaiming an earlier claim",
        session.unclaim(&ctx.consumer, &one.refs()).await,
        Fault::Aborted,
    )?;
    session.rollback().await?;
    ctx.expect_claims(&one).await
}

async fn one_session_serves_many_transactions<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    for number in 0..50 {
        let one = ids(&[format!("{number:02}")])?;
        if number % 3 == 0 {
            session.begin().await?;
            session.claim(&ctx.consumer, &one.refs()).await?;
            session.rollback().await?;
        }
        let handled = ctx.handle(&mut session, &one).await?;
        ensure!(handled.new == 1, "message {number} was reported as a duplicate");
        session.record_failure(&ctx.consumer, &one.0[0], "between transactions").await?;
    }
    ensure!(ctx.sandbox.effects().await?.len() == 50, "not every transaction left its effect");
    ctx.until_none_is_open().await
}

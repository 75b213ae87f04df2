//! The proof before COMMIT detects anything a handler did to break the transaction.

use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use crate::case::cases;
use crate::store::context::{
    CONSUMER, Case, Ids, TestContext, TestResult, ensure, expect_fault, fault, ids, numbers,
};
use crate::store::fixture::Ability;
use crate::store::sandbox::Act;

cases! { <S: InboxStore> "proof" with TestContext:
    intact_transaction_passes,
    transaction_without_claims_is_checked,
    swallowed_error_is_detected_before_commit [FailedTransactions],
    swallowed_error_is_detected_at_the_savepoint [FailedTransactions],
    handler_rollback_is_detected [EndByHandler],
    handler_commit_is_detected [EndByHandler],
    handler_commit_and_begin_is_detected [EndByHandler],
    statement_that_ends_the_transaction_is_detected [EndInStatement],
    only_the_store_can_commit [GuardedCommit],
    deleted_claim_is_detected,
    unclaimed_id_fails_the_proof,
    previously_handled_id_fails_the_proof,
    claim_of_an_unhandled_id_is_detected,
    commit_requires_a_current_proof,
    non_durable_transaction_is_detected [UnsafeTransactions],
}

async fn intact_transaction_passes<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let ids = numbers(100)?;
    let mut session = ctx.claimed(&ids).await?;
    session.prove(&ctx.consumer, &ids.refs()).await?;
    ctx.act(&mut session, Act::Effect("1")).await?;
    ctx.finish(&mut session, &ids).await?;
    ctx.expect_claims(&ids).await
}

async fn transaction_without_claims_is_checked<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let (one, none) = (ids(&["1"])?, Ids(Vec::new()));
    let mut session = ctx.store.open().await?;
    ctx.handle(&mut session, &one).await?;
    let repeated = ctx.handle(&mut session, &one).await?;
    ensure!(repeated.new == 0, "a handled id was claimed again");
    session.begin().await?;
    ctx.finish(&mut session, &none).await?;
    session.begin().await?;
    let has_ended = ctx.act(&mut session, Act::Rollback).await.is_ok();
    let proof = session.prove(&ctx.consumer, &[]).await;
    if has_ended {
        expect_fault("the proof of a transaction without claims", proof, Fault::Aborted)?;
    } else {
        proof?;
    }
    session.discard();
    ctx.expect_claims(&one).await
}

/// PostgreSQL answers COMMIT of an aborted transaction with ROLLBACK, which drivers report as success.
async fn swallowed_error_is_detected_before_commit<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ctx.act(&mut session, Act::Effect("1")).await?;
    ensure!(ctx.act(&mut session, Act::Fail).await.is_err(), "expected the statement to fail");
    expect_fault("the proof", session.prove(&ctx.consumer, &one.refs()).await, Fault::Aborted)?;
    session.rollback().await?;
    ctx.expect_effects(&[]).await?;
    ctx.expect_usable(&mut session).await
}

async fn swallowed_error_is_detected_at_the_savepoint<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.claimed(&ids(&["1", "2"])?).await?;
    session.savepoint().await?;
    ctx.act(&mut session, Act::Effect("1")).await?;
    ensure!(ctx.act(&mut session, Act::Fail).await.is_err(), "expected the statement to fail");
    expect_fault("the release", session.release().await, Fault::Aborted)?;
    session.rollback_to().await?;
    session.unclaim(&ctx.consumer, &ids(&["1"])?.refs()).await?;
    session.savepoint().await?;
    ctx.act(&mut session, Act::Effect("2")).await?;
    session.release().await?;
    let kept = ids(&["2"])?;
    ctx.finish(&mut session, &kept).await?;
    ctx.expect_effects(&["2"]).await?;
    ctx.expect_claims(&kept).await
}

async fn handler_rollback_is_detected<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    ended_by(ctx, Act::Rollback).await
}

async fn handler_commit_is_detected<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    ended_by(ctx, Act::Commit).await
}

async fn handler_commit_and_begin_is_detected<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    ended_by(ctx, Act::CommitAndBegin).await
}

async fn statement_that_ends_the_transaction_is_detected<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    ended_by(ctx, Act::EndInStatement).await
}

/// After a handler ends the transaction, the proof fails and the session cannot be reused.
async fn ended_by<S: InboxStore>(ctx: TestContext<S>, end: Act<'_>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    let _ = ctx.act(&mut session, end).await;
    expect_fault("the proof", session.prove(&ctx.consumer, &one.refs()).await, Fault::Aborted)?;
    ensure!(session.rollback().await.is_err(), "a session is reusable after a handler ended its transaction");
    session.discard();
    ctx.until_none_is_open().await?;
    let mut session = ctx.store.open().await?;
    ctx.expect_usable(&mut session).await
}

/// Writes that a handler makes after ending the transaction are discarded too.
async fn only_the_store_can_commit<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    for end in [Act::Rollback, Act::Commit, Act::CommitAndBegin, Act::EndInStatement] {
        let mut session = ctx.within("the next claim", ctx.claimed(&one)).await??;
        ctx.act(&mut session, Act::Effect("before")).await?;
        let _ = ctx.act(&mut session, end).await;
        let _ = ctx.act(&mut session, Act::Effect("behind")).await;
        let _ = ctx.act(&mut session, Act::Nested("nested")).await;
        let _ = ctx.act(&mut session, Act::Commit).await;
        let proof = fault(session.prove(&ctx.consumer, &one.refs()).await)?;
        ensure!(proof == Fault::Aborted, "after {end:?} the proof failed as {proof:?}");
        session.discard();
        ctx.until_none_is_open().await?;
        let found = ctx.sandbox.effects().await?;
        ensure!(found.is_empty(), "effects survived {end:?}: {found:?}");
        ctx.expect_claims(&Ids(Vec::new())).await?;
    }
    Ok(())
}

async fn deleted_claim_is_detected<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let three = ids(&["1", "2", "3"])?;
    let mut session = ctx.claimed(&three).await?;
    ctx.act(&mut session, Act::DeleteClaim { consumer: CONSUMER, id: "2" }).await?;
    expect_fault("the proof", session.prove(&ctx.consumer, &three.refs()).await, Fault::Aborted)?;
    session.rollback().await?;
    ctx.expect_claims(&Ids(Vec::new())).await
}

async fn unclaimed_id_fails_the_proof<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.claimed(&ids(&["1"])?).await?;
    let proof = session.prove(&ctx.consumer, &ids(&["1", "2"])?.refs()).await;
    expect_fault("the proof of more than was claimed", proof, Fault::Aborted)?;
    session.rollback().await?;
    ctx.expect_claims(&Ids(Vec::new())).await
}

async fn previously_handled_id_fails_the_proof<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.store.open().await?;
    ctx.handle(&mut session, &one).await?;
    session.begin().await?;
    session.claim(&ctx.consumer, &one.refs()).await?;
    let proof = session.prove(&ctx.consumer, &one.refs()).await;
    expect_fault("the proof of an earlier claim", proof, Fault::Aborted)?;
    session.rollback().await?;
    ctx.expect_claims(&one).await
}

/// Committing a claim for an unhandled message would lose the message.
async fn claim_of_an_unhandled_id_is_detected<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.claimed(&ids(&["1", "2"])?).await?;
    let proof = session.prove(&ctx.consumer, &ids(&["1"])?.refs()).await;
    expect_fault("the proof of less than was claimed", proof, Fault::Aborted)?;
    session.rollback().await?;
    ctx.expect_claims(&Ids(Vec::new())).await
}

async fn commit_requires_a_current_proof<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ensure!(session.commit().await.is_err(), "a commit without proof succeeded");
    session.rollback().await?;
    session.begin().await?;
    session.claim(&ctx.consumer, &one.refs()).await?;
    session.prove(&ctx.consumer, &one.refs()).await?;
    ctx.act(&mut session, Act::Effect("late")).await?;
    ensure!(session.commit().await.is_err(), "a commit succeeded though the handler wrote after the proof");
    session.rollback().await?;
    ctx.expect_effects(&[]).await?;
    ctx.expect_claims(&Ids(Vec::new())).await
}

async fn non_durable_transaction_is_detected<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ctx.act(&mut session, Act::UnsafeCommit).await?;
    expect_fault("the proof", session.prove(&ctx.consumer, &one.refs()).await, Fault::Aborted)?;
    session.rollback().await?;
    ctx.expect_usable(&mut session).await
}

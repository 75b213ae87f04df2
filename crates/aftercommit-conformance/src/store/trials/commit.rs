//! Refused commits and commits with an unknown outcome.

use std::sync::Arc;

use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use crate::case::cases;
use crate::store::context::{Case, Ids, TestContext, TestResult, ensure, expect_fault, ids};
use crate::store::fixture::Ability;
use crate::store::sandbox::{Act, Lost};

cases! { <S: InboxStore> "commit" with TestContext:
    refused_commit_is_reported_and_stores_nothing [DeferredConstraints],
    lost_request_is_unknown_and_the_id_can_be_claimed_again [LostAnswers],
    lost_response_is_unknown_and_the_id_is_then_a_duplicate [LostAnswers],
}

async fn refused_commit_is_reported_and_stores_nothing<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ctx.act(&mut session, Act::Effect("1")).await?;
    ctx.act(&mut session, Act::RefuseAtCommit).await?;
    session.prove(&ctx.consumer, &one.refs()).await?;
    expect_fault("the commit", session.commit().await, Fault::Refused)?;
    session.rollback().await?;
    ctx.expect_effects(&[]).await?;
    ctx.expect_claims(&Ids(Vec::new())).await?;
    ctx.expect_usable(&mut session).await
}

async fn lost_request_is_unknown_and_the_id_can_be_claimed_again<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    lost(ctx, Lost::Request).await
}

async fn lost_response_is_unknown_and_the_id_is_then_a_duplicate<S: InboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    lost(ctx, Lost::Answer).await
}

/// Claiming again on a new connection resolves the outcome, and there is one effect either way.
async fn lost<S: InboxStore>(ctx: TestContext<S>, lost: Lost) -> TestResult {
    let store = ctx.sandbox.losing(lost).await?;
    let losing = TestContext { store, sandbox: Arc::clone(&ctx.sandbox), consumer: ctx.consumer.clone() };
    let one = ids(&["1"])?;
    let mut session = losing.claimed(&one).await?;
    losing.act(&mut session, Act::Effect("1")).await?;
    session.prove(&losing.consumer, &one.refs()).await?;
    let result = losing.within("the commit to return", session.commit()).await?;
    expect_fault("the commit", result, Fault::Unknown)?;
    session.discard();
    let mut session = ctx.store.open().await?;
    let repeated = ctx.within("the repeated claim", ctx.handle(&mut session, &one)).await??;
    let expected = usize::from(lost == Lost::Request);
    ensure!(
        repeated.new == expected,
        "after a lost {lost:?}, the repeated claim found {} new ids",
        repeated.new
    );
    ctx.expect_effects(&["1"]).await?;
    ctx.until_none_is_open().await
}

//! Errors are classified by code, through the source chain, never by text.

use std::error::Error;
use std::fmt;

use aftercommit_core::{BoxError, Fault};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use crate::case::cases;
use crate::store::context::{Case, Ids, Sandbox, TestContext, TestResult, ensure, fault, ids};
use crate::store::fixture::Ability;
use crate::store::sandbox::Act;

cases! { <S: InboxStore> "fault":
    wrapped_error_is_classified_by_its_source,
    handler_errors_are_not_database_faults,
    error_text_does_not_affect_classification,
    localised_conflict_is_classified_by_its_code [RaisedCodes],
    terminated_connection_is_classified_as_unavailable [Kill],
}

/// An application error that wraps another.
#[derive(Debug)]
struct Wrapper(BoxError);

impl fmt::Display for Wrapper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the reservation failed")
    }
}

impl Error for Wrapper {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.0.as_ref())
    }
}

fn classify<S: InboxStore>(store: &S, error: BoxError) -> Option<Fault> {
    store.classify(&Wrapper(Box::new(Wrapper(error))))
}

async fn wrapped_error_is_classified_by_its_source<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::with_connections(sandbox, 1).await?;
    let _held = ctx.store.open().await?;
    let error = ctx.store.open().await.err().ok_or("a pool of one returned a second connection")?;
    let found = classify(&ctx.store, Box::new(error));
    ensure!(found == Some(Fault::Unavailable), "a wrapped pool timeout was classified as {found:?}");
    Ok(())
}

async fn handler_errors_are_not_database_faults<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let foreign = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
    let found = classify(&ctx.store, Box::new(foreign));
    ensure!(found.is_none(), "a non-database error was classified as {found:?}");
    let mut session = ctx.claimed(&ids(&["1"])?).await?;
    let error = ctx.act(&mut session, Act::Fail).await.err().ok_or("expected the statement to fail")?;
    let found = classify(&ctx.store, error);
    ensure!(found.is_none(), "an invalid statement was classified as {found:?}");
    Ok(session.rollback().await?)
}

async fn error_text_does_not_affect_classification<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut session = ctx.claimed(&ids(&["1"])?).await?;
    let error = ctx.act(&mut session, Act::Misleading).await.err().ok_or("expected the act to fail")?;
    let found = classify(&ctx.store, error);
    ensure!(found.is_none(), "a misleading error was classified as {found:?}");
    Ok(())
}

async fn localised_conflict_is_classified_by_its_code<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let mut session = ctx.claimed(&ids(&["1"])?).await?;
    let error = ctx.act(&mut session, Act::ForeignConflict).await.err().ok_or("expected the act to fail")?;
    let found = classify(&ctx.store, error);
    ensure!(found == Some(Fault::Conflict), "a serialization failure was classified as {found:?}");
    session.rollback().await?;
    ctx.expect_usable(&mut session).await
}

async fn terminated_connection_is_classified_as_unavailable<S: InboxStore>(
    sandbox: Sandbox<S>,
) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ctx.act(&mut session, Act::Effect("1")).await?;
    ctx.sandbox.kill().await?;
    let written = ctx.act(&mut session, Act::Effect("2")).await;
    let error = written.err().ok_or("a statement on a terminated connection succeeded")?;
    let found = classify(&ctx.store, error);
    ensure!(found == Some(Fault::Unavailable), "the handler's connection error was classified as {found:?}");
    let found = fault(session.prove(&ctx.consumer, &one.refs()).await)?;
    ensure!(found == Fault::Unavailable, "the store's connection error was classified as {found:?}");
    session.discard();
    ctx.expect_effects(&[]).await?;
    ctx.expect_claims(&Ids(Vec::new())).await?;
    let mut session = ctx.within("a new connection", ctx.store.open()).await??;
    ctx.expect_usable(&mut session).await
}

//! Migrations and the startup check.

use aftercommit_core::{BoxError, Fault};
use aftercommit_inbox::InboxStore;

use crate::case::cases;
use crate::store::context::{Case, Sandbox, TestContext, TestResult, ensure, expect_fault, ids};
use crate::store::fixture::Ability;

cases! { <S: InboxStore> "setup":
    migrated_store_passes_its_check,
    missing_tables_are_refused [Migrations],
    concurrent_migrations_succeed [Migrations],
    repeated_migration_keeps_inbox_records [Migrations],
    newer_tables_are_refused [Migrations],
    non_durable_settings_are_refused [UnsafeSettings],
}

async fn migrated_store_passes_its_check<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    Ok(ctx.store.check().await?)
}

async fn missing_tables_are_refused<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let store = sandbox.store(3).await?;
    expect_fault("the check without tables", store.check().await, Fault::Schema)
}

async fn concurrent_migrations_succeed<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let one = async || {
        let store = sandbox.store(1).await?;
        sandbox.migrate(&store).await?;
        store.check().await?;
        Ok::<_, BoxError>(())
    };
    tokio::try_join!(one(), one(), one(), one(), one(), one(), one(), one())?;
    let ctx = TestContext::open(sandbox).await?;
    let mut session = ctx.store.open().await?;
    ctx.expect_usable(&mut session).await
}

async fn repeated_migration_keeps_inbox_records<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let one = ids(&["1"])?;
    let mut session = ctx.store.open().await?;
    ctx.handle(&mut session, &one).await?;
    drop(session);
    ctx.sandbox.migrate(&ctx.store).await?;
    ctx.expect_claims(&one).await
}

async fn newer_tables_are_refused<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    ctx.sandbox.pretend_newer().await?;
    expect_fault("the check of newer tables", ctx.store.check().await, Fault::Schema)?;
    ensure!(ctx.sandbox.migrate(&ctx.store).await.is_err(), "newer tables were migrated");
    Ok(())
}

async fn non_durable_settings_are_refused<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let unsafe_stores = ctx.sandbox.unsafe_stores().await?;
    ensure!(!unsafe_stores.is_empty(), "StoreSandbox::unsafe_stores returned no store");
    for (setting, store) in unsafe_stores {
        let checked = store.check().await;
        let text = checked.as_ref().err().map(ToString::to_string).unwrap_or_default();
        expect_fault(&format!("the check with {setting}"), checked, Fault::Unsafe)?;
        ensure!(text.contains(setting), "the refusal does not name {setting}: {text}");
    }
    Ok(())
}

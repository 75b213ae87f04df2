//! Sessions clean up when dropped and do not exhaust the pool.

use aftercommit_core::{BoxError, Fault};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use crate::case::cases;
use crate::store::context::{Case, Ids, Sandbox, TestContext, TestResult, ensure, expect_fault, ids};
use crate::store::sandbox::Act;

cases! { <S: InboxStore> "session":
    session_dropped_at_any_step_rolls_back,
    cancelled_transactions_leave_no_partial_state,
    exhausted_pool_is_reported_as_unavailable,
    discarded_sessions_free_their_pool_slots,
    session_can_be_dropped_outside_a_runtime,
    session_limit_leaves_spare_connections,
    calls_out_of_order_are_refused,
}

async fn session_dropped_at_any_step_rolls_back<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::with_connections(sandbox, 2).await?;
    let one = ids(&["1"])?;
    for step in 0..8 {
        let mut session = ctx.store.open().await?;
        run_steps(&ctx, &mut session, &one, step).await?;
        drop(session);
        ctx.until_none_is_open().await?;
        ctx.expect_effects(&[]).await?;
        ctx.expect_claims(&Ids(Vec::new())).await?;
    }
    let mut session = ctx.store.open().await?;
    ctx.expect_usable(&mut session).await
}

/// Runs the first `steps` calls of a transaction, without committing.
async fn run_steps<S: InboxStore>(
    ctx: &TestContext<S>,
    session: &mut S::Session,
    ids: &Ids,
    steps: usize,
) -> TestResult {
    for step in 0..steps {
        match step {
            0 => session.begin().await?,
            1 => drop(session.claim(&ctx.consumer, &ids.refs()).await?),
            2 => session.savepoint().await?,
            3 => ctx.act(session, Act::Effect("1")).await?,
            4 => session.release().await?,
            5 => ctx.act(session, Act::Nested("2")).await?,
            _ => session.prove(&ctx.consumer, &ids.refs()).await?,
        }
    }
    Ok(())
}

/// Cancels transactions at every step, then does normal work on the same small pool.
async fn cancelled_transactions_leave_no_partial_state<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::with_connections(sandbox, 2).await?;
    let duration = {
        let start = tokio::time::Instant::now();
        let mut session = ctx.store.open().await?;
        ctx.handle(&mut session, &ids(&["measured"])?).await?;
        start.elapsed()
    };
    const ROUNDS: u32 = 60;
    for round in 0..ROUNDS {
        let one = ids(&[format!("dropped-{round:02}")])?;
        let work = async {
            let mut session = ctx.store.open().await?;
            ctx.handle(&mut session, &one).await?;
            session.record_failure(&ctx.consumer, &one.0[0], "x").await?;
            Ok::<_, BoxError>(())
        };
        // Timeouts range from zero to 1.5 times a whole transaction.
        match tokio::time::timeout(duration.mul_f64(1.5) * round / ROUNDS, work).await {
            Ok(done) => done?,
            Err(_) => tokio::task::yield_now().await,
        }
    }
    ctx.until_none_is_open().await?;
    let mut expected = ctx.sandbox.effects().await?;
    let mut session = ctx.store.open().await?;
    for number in 0..20 {
        let one = format!("normal-{number:02}");
        ctx.handle(&mut session, &ids(&[&one])?).await?;
        expected.push(one);
    }
    expected.sort();
    ctx.expect_effects(&expected.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let claims = ctx.sandbox.claims().await?.len();
    ensure!(claims == expected.len(), "{claims} claims and {} effects", expected.len());
    drop(session);
    ctx.until_none_is_open().await
}

async fn exhausted_pool_is_reported_as_unavailable<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::with_connections(sandbox, 1).await?;
    let held = ctx.store.open().await?;
    expect_fault("opening a second session on a pool of one", ctx.store.open().await, Fault::Unavailable)?;
    drop(held);
    let mut session = ctx.within("the connection to be released", ctx.store.open()).await??;
    ctx.expect_usable(&mut session).await
}

async fn discarded_sessions_free_their_pool_slots<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::with_connections(sandbox, 2).await?;
    let one = ids(&["1"])?;
    for step in 0..16 {
        let mut session = ctx.within("a connection", ctx.store.open()).await??;
        run_steps(&ctx, &mut session, &one, step % 8).await?;
        session.discard();
    }
    ctx.until_none_is_open().await?;
    ctx.expect_effects(&[]).await
}

async fn session_can_be_dropped_outside_a_runtime<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let idle = ctx.store.open().await?;
    let open = ctx.claimed(&ids(&["1"])?).await?;
    let ended = tokio::task::spawn_blocking(|| std::thread::spawn(move || drop((idle, open))).join().is_ok());
    ensure!(ended.await?, "a session that was dropped outside a runtime panicked");
    ctx.until_none_is_open().await
}

async fn session_limit_leaves_spare_connections<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    for connections in [1, 2, 3, 10] {
        let store = sandbox.store(connections).await?;
        let max = usize::try_from(connections)?.saturating_sub(2).max(1);
        let sessions = store.max_sessions();
        ensure!((1..=max).contains(&sessions), "max_sessions is {sessions} for a pool of {connections}");
    }
    Ok(())
}

async fn calls_out_of_order_are_refused<S: InboxStore>(sandbox: Sandbox<S>) -> TestResult {
    let ctx = TestContext::open(sandbox).await?;
    let one = ids(&["1"])?;
    let mut session = ctx.store.open().await?;
    ensure!(
        session.claim(&ctx.consumer, &one.refs()).await.is_err(),
        "a claim outside a transaction succeeded"
    );
    ensure!(session.prove(&ctx.consumer, &[]).await.is_err(), "a proof outside a transaction succeeded");
    ensure!(session.savepoint().await.is_err(), "a savepoint outside a transaction succeeded");
    ensure!(session.commit().await.is_err(), "a commit outside a transaction succeeded");
    session.begin().await?;
    ensure!(session.begin().await.is_err(), "a transaction began inside another one");
    let counted = session.record_failure(&ctx.consumer, &one.0[0], "x").await;
    ensure!(counted.is_err(), "a failure was recorded inside a transaction that could roll back");
    session.rollback().await?;
    ctx.expect_claims(&Ids(Vec::new())).await?;
    ctx.expect_usable(&mut session).await
}

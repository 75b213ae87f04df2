//! Completing, putting back and pruning events, and the backlog.

use std::time::Duration;

use aftercommit_core::{Destination, Message};
use aftercommit_outbox::driver::{Backlog, Verdict};
use aftercommit_outbox::{Event, OutboxStore};
use time::OffsetDateTime;

use crate::case::cases;
use crate::outbox::context::{Case, LEASE, TestContext, TestResult, ensure, event};

cases! { <S: OutboxStore> "settle":
    refusal_counts_as_an_attempt_but_no_response_does_not,
    unanswered_event_keeps_its_position,
    failed_event_is_neither_claimed_nor_pruned,
    error_text_with_nul_is_stored_escaped,
    prune_deletes_only_old_published_events,
    backlog_reports_counts_and_oldest_age,
    backlog_age_includes_events_in_backoff,
}

const HOUR: Duration = Duration::from_secs(3600);

async fn refusal_counts_as_an_attempt_but_no_response_does_not<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.commit(&[event("1")?]).await?;
    for (verdict, attempts) in [
        (Verdict::Unanswered { after: LEASE }, 0),
        (Verdict::Refused { after: LEASE }, 1),
        (Verdict::Refused { after: LEASE }, 2),
    ] {
        ctx.put_back(&ctx.claim(1).await?, verdict).await?;
        ctx.claim(1).await?.expect(&[])?;
        let row = ctx.sandbox.rows().await?.remove(0);
        ensure!((&*row.status, row.attempts) == ("pending", attempts), "after {verdict:?}: {row:?}");
        ctx.sandbox.pass(2 * LEASE).await?;
    }
    let held = ctx.claim(1).await?;
    ensure!(held.events[0].attempts == 2 && held.events[0].claims == 4, "unexpected claim {:?}", held.events);
    Ok(())
}

async fn unanswered_event_keeps_its_position<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?]).await?;
    ctx.commit(&[event("2")?]).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Unanswered { after: Duration::ZERO }).await?;
    ctx.claim(1).await?.expect(&["1"])
}

async fn failed_event_is_neither_claimed_nor_pruned<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?]).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Failed).await?;
    ctx.sandbox.pass(100 * HOUR).await?;
    ctx.claim(1).await?.expect(&[])?;
    let deleted = ctx.store.prune(HOUR, 10).await?;
    let row = ctx.sandbox.rows().await?.remove(0);
    ensure!(
        deleted == 0 && row.status == "failed" && row.attempts == 1,
        "unexpected row for a failed event: {row:?}"
    );
    Ok(())
}

async fn error_text_with_nul_is_stored_escaped<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?]).await?;
    let count = ctx.put_back(&ctx.claim(1).await?, Verdict::Failed).await?;
    let error = ctx.sandbox.rows().await?.remove(0).last_error;
    ensure!(count == 1 && error.as_deref() == Some("no\\u{0} way"), "{count} was put back with {error:?}");
    Ok(())
}

async fn prune_deletes_only_old_published_events<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?, event("2")?, event("3")?, event("4")?]).await?;
    ctx.complete(&ctx.claim(3).await?).await?;
    let early = ctx.store.prune(HOUR, 10).await?;
    ensure!(early == 0, "{early} recent events were pruned");
    ctx.sandbox.pass(2 * HOUR).await?;
    let deleted = [ctx.store.prune(HOUR, 2).await?, ctx.store.prune(HOUR, 2).await?];
    ensure!(deleted == [2, 1], "unexpected prune counts {deleted:?}");
    ctx.claim(10).await?.expect(&["4"])
}

async fn backlog_reports_counts_and_oldest_age<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let empty = ctx.store.backlog().await?;
    ensure!(empty == Backlog::default(), "an empty outbox has the backlog {empty:?}");
    ctx.commit(&[event("1")?, event("2")?, event("3")?, event("4")?]).await?;
    ctx.complete(&ctx.claim(1).await?).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Failed).await?;
    ctx.sandbox.pass(HOUR).await?;
    let found = ctx.store.backlog().await?;
    ensure!((found.pending, found.failed) == (2, 1), "unexpected backlog {found:?}");
    ensure!(found.oldest >= HOUR && found.oldest < 2 * HOUR, "the oldest is {:?}", found.oldest);
    let _held = ctx.claim(10).await?;
    let held = ctx.store.backlog().await?;
    ensure!(held.pending == 2 && held.oldest.is_zero(), "the backlog with all claimed is {held:?}");
    Ok(())
}

/// Otherwise repeatedly refused events would never trigger an alert.
async fn backlog_age_includes_events_in_backoff<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut message = Message::new("{}").with_id("1");
    message.occurred_at = Some(OffsetDateTime::now_utc() - 2 * HOUR);
    ctx.commit(&[Event::new(Destination::new("orders"), message)?]).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Refused { after: HOUR }).await?;
    let found = ctx.store.backlog().await?;
    ensure!(found.pending == 1 && found.oldest > HOUR && found.oldest < 3 * HOUR, "unexpected {found:?}");
    Ok(())
}

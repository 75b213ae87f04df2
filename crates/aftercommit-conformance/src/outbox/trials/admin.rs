//! Listing, retrying and discarding events through `OutboxAdmin`.

use std::time::Duration;

use aftercommit_outbox::OutboxStore;
use aftercommit_outbox::admin::{Batch, OutboxEntry, OutboxFilter, Status};
use aftercommit_outbox::driver::Verdict;

use crate::case::cases;
use crate::outbox::context::{Case, Claim, LEASE, TestContext, TestResult, ensure, event, sequenced};

cases! { <S: OutboxStore> "admin":
    list_stats_and_show_report_failed_and_blocked_events,
    retry_and_discard_affect_only_failed_or_named_pending_events,
}

const HOUR: Duration = Duration::from_secs(3600);

fn filter_with(change: impl FnOnce(&mut OutboxFilter)) -> OutboxFilter {
    let mut filter = OutboxFilter::default();
    change(&mut filter);
    filter
}

fn named(id: &str) -> OutboxFilter {
    filter_with(|filter| filter.id = Some(id.to_owned()))
}

fn batch(filter: OutboxFilter) -> Batch {
    Batch { filter, after: 0, limit: 10, dry_run: false }
}

fn expect(found: &[OutboxEntry], ids: &[&str]) -> TestResult {
    let found: Vec<_> = found.iter().map(|entry| &*entry.id).collect();
    ensure!(found == ids, "expected {ids:?}, got {found:?}");
    Ok(())
}

/// K1 has failed and blocks K2 and K3, L1 is published, `held` is claimed and `free` is due.
async fn seed_events<S: OutboxStore>(ctx: &TestContext<S>) -> Result<Claim, aftercommit_core::BoxError> {
    ctx.commit(&[sequenced("K", 1)?, sequenced("K", 2)?, sequenced("K", 3)?, sequenced("L", 1)?]).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Failed).await?;
    ctx.complete(&ctx.claim(1).await?).await?;
    ctx.commit(&[event("held")?, event("free")?]).await?;
    ctx.claim(1).await
}

async fn list_stats_and_show_report_failed_and_blocked_events<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let _held = seed_events(&ctx).await?;
    let admin = ctx.sandbox.admin(&ctx.store);
    let all = admin.list(&OutboxFilter::default(), 10).await?;
    expect(&all, &["K1", "K2", "K3", "held", "free"])?;
    let (failed, waiting) = (&all[0], &all[2]);
    ensure!(
        (failed.status, failed.attempts, failed.holds_up.as_deref(), failed.waits_for.as_deref())
            == (Status::Failed, 1, Some("K2"), None)
            && failed.last_error.as_deref() == Some("no\\u{0} way")
            && failed.size == Some(2),
        "unexpected failed entry {failed:?}"
    );
    ensure!(waiting.waits_for.as_deref() == Some("K1"), "unexpected waiting entry {waiting:?}");
    ensure!(all[3].held_by.is_some() && all[3].held_until.is_some(), "unexpected claimed entry {:?}", all[3]);

    for (filter, ids) in [
        (filter_with(|filter| filter.status = Some(Status::Published)), &["L1"][..]),
        (filter_with(|filter| filter.status = Some(Status::Processing)), &["held"]),
        (filter_with(|filter| filter.aggregate_id = Some("K".to_owned())), &["K1", "K2", "K3"]),
        (filter_with(|filter| filter.destination = Some("elsewhere".to_owned())), &[]),
        (filter_with(|filter| filter.event_type = Some("x".to_owned())), &[]),
        (filter_with(|filter| filter.older_than = Some(HOUR)), &[]),
        (filter_with(|filter| filter.newer_than = Some(HOUR)), &["K1", "K2", "K3", "held", "free"]),
        (named("L1"), &["L1"]),
    ] {
        expect(&admin.list(&filter, 10).await?, ids).map_err(|error| format!("{filter:?}: {error}"))?;
    }
    expect(&admin.list(&OutboxFilter::default(), 2).await?, &["K1", "K2"])?;

    let groups = admin.stats(&OutboxFilter::default()).await?;
    let counts: Vec<_> = groups.iter().map(|group| (group.status, group.events, group.holds_up)).collect();
    let expected = [(Status::Failed, 1, 1), (Status::Pending, 3, 0), (Status::Processing, 1, 0)];
    ensure!(counts == expected && groups[0].attempts == 1, "unexpected statistics {groups:?}");
    let shown = admin.show("L1").await?;
    let is_complete = shown.is_some_and(|(entry, message)| {
        entry.published_at.is_some() && message.body.as_deref() == Some(b"{}") && message.key.is_some()
    });
    ensure!(is_complete && admin.show("L").await?.is_none(), "show returned a wrong event");
    Ok(())
}

async fn retry_and_discard_affect_only_failed_or_named_pending_events<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let held = seed_events(&ctx).await?;
    let admin = ctx.sandbox.admin(&ctx.store);
    for id in ["held", "L1"] {
        expect(&admin.retry(&batch(named(id))).await?, &[])?;
        expect(&admin.discard(&batch(named(id))).await?, &[])?;
    }
    ctx.complete(&held).await?;

    expect(&admin.retry(&Batch { dry_run: true, ..batch(OutboxFilter::default()) }).await?, &["K1"])?;
    ctx.claim(10).await?.expect(&["free"])?;
    let retried = admin.retry(&batch(OutboxFilter::default())).await?;
    expect(&retried, &["K1"])?;
    ensure!((retried[0].status, retried[0].attempts) == (Status::Pending, 0), "unexpected {retried:?}");

    // Retrying by id skips the remaining backoff.
    let reclaimed = ctx.claim(1).await?;
    reclaimed.expect(&["K1"])?;
    ctx.put_back(&reclaimed, Verdict::Refused { after: LEASE }).await?;
    expect(&admin.retry(&batch(OutboxFilter::default())).await?, &[])?;
    expect(&admin.retry(&batch(named("K1"))).await?, &["K1"])?;
    let reclaimed = ctx.claim(1).await?;
    reclaimed.expect(&["K1"])?;
    ctx.put_back(&reclaimed, Verdict::Failed).await?;

    // A pending event is discarded only by id. The next event of its aggregate then proceeds.
    let discarded = admin.discard(&batch(OutboxFilter::default())).await?;
    expect(&discarded, &["K1"])?;
    ensure!(discarded[0].holds_up.as_deref() == Some("K2"), "unexpected {discarded:?}");
    expect(&admin.discard(&batch(named("K2"))).await?, &["K2"])?;
    let last = ctx.claim(10).await?;
    last.expect(&["K3"])?;
    ctx.put_back(&last, Verdict::Failed).await?;
    // The next batch continues after the previous one.
    let next_batch = Batch { after: discarded[0].position, limit: 1, ..batch(OutboxFilter::default()) };
    let retried = admin.retry(&next_batch).await?;
    expect(&retried, &["K3"])?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Failed).await?;
    expect(&admin.retry(&Batch { after: retried[0].position, ..next_batch }).await?, &[])
}

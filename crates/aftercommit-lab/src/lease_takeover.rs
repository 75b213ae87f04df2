//! `lease-takeover`: a lease holder is frozen past its lease, another instance takes over, and the first resumes.

use std::collections::BTreeSet;

use aftercommit::inbox::driver::admin::{InboxEntry, InboxFilter};
use aftercommit_diagnostics::command::CommandError;

use crate::card::ExitCodes;
use crate::error::{doing, failed};
use crate::experiment::{Findings, number, take_snapshot};
use crate::harness::Harness;
use crate::order::Order;
use crate::role::{Consume, Method, Role};
use crate::tally::Tally;
use crate::{Experiment, Report, Watch};

impl Experiment {
    /// Runs `lease-takeover` with one order, then deletes everything that the run created.
    ///
    /// The stale holder resumes while its successor is still running, so only the fencing token can stop its
    /// completion.
    ///
    /// # Errors
    /// As for [`consumer_crash`](Self::consumer_crash).
    ///
    /// # Cancel safety
    /// As for [`consumer_crash`](Self::consumer_crash).
    pub async fn lease_takeover(
        &self,
        watch: &dyn Watch,
        interrupted: impl AsyncFnMut(),
    ) -> Result<Report, CommandError> {
        let holder = Role::Holder { is_fenced: self.counter.is_none() };
        let steps = async |harness: &Harness<'_>| steps(harness, holder).await;
        self.run(Self::LEASE_TAKEOVER, "orders.lease", steps, watch, interrupted).await
    }
}

async fn steps(harness: &Harness<'_>, holder: Role) -> Result<Findings, CommandError> {
    let mut tally = Tally::default();
    let publish = |copies| Role::Producer { sends: vec![Order(1); copies], at_once: 1 };
    harness.publish(publish(1), &mut tally).await?;
    let stale = harness.start_holder(holder.clone(), &mut tally).await?;
    harness.freeze(&stale).await?;
    let frozen = entry(harness).await?;

    // Some brokers need a minute to notice a frozen client, so the successor gets a copy, as from a producer that resends.
    let producer = harness.publish(publish(COPIES), &mut tally).await?;
    let successor = harness.start_holder(holder, &mut tally).await?;
    let taken_over = entry(harness).await?;

    let crashed = harness.stop_holder(stale, &mut tally).await?;
    let saw_loss = tally.lines.iter().any(|line| line.get("status") == "lease_lost");
    let after_waking = entry(harness).await?;
    let stale_changes = number(take_snapshot(harness, &mut tally).await?.len())
        + number(harness.db.processed().await?)
        + i64::from((&after_waking.holder, after_waking.failures) != (&taken_over.holder, 0));

    let completed = harness.stop_holder(successor, &mut tally).await?;
    let rows_at_completion = harness.db.effects().await?.len();
    // A transactional consumer acknowledges the remaining copies, which shows that both modes share the inbox record.
    harness.wait_until_idle().await?;
    let drain = Consume { method: Method::Inbox, prefetch: 1, crash: None, spared: Vec::new() };
    let drained = harness.drain(drain, &mut tally).await?.max(completed);
    let depth = harness.wait_until_idle().await?.ready;
    let rows = take_snapshot(harness, &mut tally).await?.len();

    let is_call = |status| matches!(status, "effect_started" | "effect_repeated");
    let calls: Vec<_> = tally.lines.iter().filter(|line| is_call(line.get("status"))).collect();
    let keys: BTreeSet<_> = calls.iter().map(|line| line.get("messageId")).collect();
    let figures = vec![
        ("handlerCalls", 2, number(calls.len())),
        ("idempotencyKeys", 1, number(keys.len())),
        ("takeoverAttempt", 2, taken_over.leases.map_or(0, i64::from)),
        ("takeoverBeforeExpiry", 0, i64::from(taken_over.at < frozen.lease_expires_at)),
        (
            "toldOfEarlierAttempt",
            1,
            number(calls.iter().filter(|line| line.get("status") == "effect_repeated").count()),
        ),
        ("staleHolderToldOfLoss", 1, i64::from(saw_loss)),
        ("staleHolderChanges", 0, stale_changes),
        ("rowsAtCompletion", 1, number(rows_at_completion)),
        ("business_rows", 1, number(rows)),
        ("processed_rows", 1, number(harness.db.processed().await?)),
        ("queueDepthAfter", 0, number(depth)),
        ("consumerExitCode", 0, i64::from(drained)),
    ];
    Ok(Findings { tally, exit_codes: ExitCodes { producer, crashed, drained }, figures })
}

/// The frozen client may have room for one more message.
const COPIES: usize = 2;

/// The inbox's entry for the order.
async fn entry(harness: &Harness<'_>) -> Result<InboxEntry, CommandError> {
    let entries = harness.db.inbox().list(&InboxFilter::default(), 1).await;
    entries.map_err(doing("reading the lease"))?.pop().ok_or_else(|| failed("the order has no lease"))
}

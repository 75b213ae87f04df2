//! `relay-crash`: a producer crashes after a commit, and a relay between a confirmation and recording it.

use std::collections::BTreeSet;

use aftercommit_diagnostics::command::CommandError;

use crate::card::ExitCodes;
use crate::experiment::{Findings, number, take_snapshot};
use crate::harness::Harness;
use crate::order::Order;
use crate::role::{Consume, Method, Placing, Role};
use crate::tally::Tally;
use crate::{Experiment, Report, Watch};

impl Experiment {
    /// Runs `relay-crash` with three orders, then deletes everything that the run created.
    ///
    /// The producer exits with 137 after it commits the second order, and a relay does after the broker confirms the
    /// first event. Their successors finish the work, and a consumer drains the queue. The run waits about 20 s for the
    /// crashed relay's lease to expire.
    ///
    /// # Errors
    /// As for [`consumer_crash`](Self::consumer_crash).
    ///
    /// # Cancel safety
    /// As for [`consumer_crash`](Self::consumer_crash).
    pub async fn relay_crash(
        &self,
        watch: &dyn Watch,
        interrupted: impl AsyncFnMut(),
    ) -> Result<Report, CommandError> {
        let uses_outbox = self.counter.is_none();
        let steps = async |harness: &Harness<'_>| steps(harness, uses_outbox).await;
        self.run(Self::RELAY_CRASH, "orders.relay", steps, watch, interrupted).await
    }
}

async fn steps(harness: &Harness<'_>, uses_outbox: bool) -> Result<Findings, CommandError> {
    let mut tally = Tally::default();
    let place = |orders, crash_after| Role::Placer(Placing { orders, uses_outbox, crash_after });
    let first = place(vec![Order(1), Order(2)], Some(Order(2)));
    let mut crashed = harness.run_to_crash(first, &mut tally).await?;
    let producer = harness.publish(place(vec![Order(3)], None), &mut tally).await?;
    let mut figures = vec![("producerCrashExitCode", 137, i64::from(crashed))];

    // A dual write leaves nothing for a relay to publish.
    if uses_outbox {
        crashed = harness.run_to_crash(Role::Relay { crashes: true }, &mut tally).await?;
        let pending = harness.db.pending_events().await?;
        harness.publish(Role::Relay { crashes: false }, &mut tally).await?;
        figures.extend([
            ("relayCrashExitCode", 137, i64::from(crashed)),
            ("pendingAfterCrash", 3, number(pending)),
            ("pendingAfter", 0, number(harness.db.pending_events().await?)),
            ("publishedTotal", 4, number(tally.published)),
        ]);
    }

    let consume = Consume { method: Method::Inbox, prefetch: 1, crash: None, spared: Vec::new() };
    let drained = harness.drain(consume, &mut tally).await?;
    let depth = harness.wait_until_idle().await?.ready;
    let rows = take_snapshot(harness, &mut tally).await?;
    let applied: BTreeSet<_> = rows.iter().map(|(message_id, _)| message_id).collect();
    let orders = harness.db.orders().await?;
    if uses_outbox {
        figures.push(("duplicatesObserved", 1, number(tally.duplicates)));
    }
    figures.extend([
        ("order_rows", 3, number(orders.len())),
        ("eventsLost", 0, number(orders.iter().filter(|id| !tally.received_ids.contains(*id)).count())),
        ("duplicatesApplied", 0, number(rows.len() - applied.len())),
        ("business_rows", 3, number(rows.len())),
        ("queueDepthAfter", 0, number(depth)),
        ("consumerExitCode", 0, i64::from(drained)),
    ]);
    Ok(Findings { tally, exit_codes: ExitCodes { producer, crashed, drained }, figures })
}

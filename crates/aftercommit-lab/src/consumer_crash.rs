//! `consumer-crash`: a consumer crashes between commit and acknowledgement, and another drains the queue.

use aftercommit_diagnostics::command::CommandError;

use crate::card::ExitCodes;
use crate::experiment::{Findings, number, take_snapshot};
use crate::harness::Harness;
use crate::order::Order;
use crate::plan::{Crash, CrashAt};
use crate::role::{Consume, Method, Role};
use crate::tally::Tally;
use crate::{Counter, Experiment, Report, Watch};

impl Experiment {
    /// Runs `consumer-crash` with three orders, then deletes everything that the run created.
    ///
    /// The first consumer exits with 137 between its first commit and the acknowledgement. A second one drains the
    /// queue.
    ///
    /// `interrupted` is called repeatedly, and each completion is an interrupt. The first stops the run and starts the
    /// cleanup. A second aborts the cleanup and reports what is left.
    ///
    /// # Errors
    /// [`CommandError`] if the run cannot finish. A failed assertion is not an error.
    ///
    /// # Cancel safety
    /// A dropped future kills its processes, but leaves the queue and tables behind.
    pub async fn consumer_crash(
        &self,
        watch: &dyn Watch,
        interrupted: impl AsyncFnMut(),
    ) -> Result<Report, CommandError> {
        let method = self.counter.map_or(Method::Inbox, Counter::method);
        let steps = async |harness: &Harness<'_>| steps(harness, method).await;
        self.run(Self::CONSUMER_CRASH, "orders.crash", steps, watch, interrupted).await
    }
}

async fn steps(harness: &Harness<'_>, method: Method) -> Result<Findings, CommandError> {
    let mut tally = Tally::default();
    let sends = (1..=3).map(Order).collect();
    let producer = harness.publish(Role::Producer { sends, at_once: 1 }, &mut tally).await?;
    let role = Consume { method, prefetch: 1, crash: None, spared: Vec::new() };
    let crash = Crash { at: CrashAt::BeforeConfirm, nth: 0 };
    let crashed = harness.crash(role.clone(), crash, &mut tally).await?;
    harness.wait_until_idle().await?;
    let after_crash = take_snapshot(harness, &mut tally).await?.len();
    let drained = harness.drain(role, &mut tally).await?;
    let depth = harness.wait_until_idle().await?.ready;
    let rows = take_snapshot(harness, &mut tally).await?;
    let mut once: Vec<_> = rows.iter().map(|(message_id, _)| message_id).collect();
    once.dedup();
    let figures = vec![
        ("crashExitCode", 137, i64::from(crashed)),
        ("crashAfterBusinessCommit", 1, number(after_crash)),
        ("receivedTotal", 4, number(tally.received)),
        ("redeliveredCount", 1, number(tally.redelivered)),
        ("duplicatesObserved", 1, number(tally.duplicates)),
        ("duplicatesApplied", 0, number(rows.len() - once.len())),
        ("uniqueMessageIds", 3, number(tally.received_ids.len())),
        ("business_rows", 3, number(rows.len())),
        ("processed_rows", 3, number(harness.db.processed().await?)),
        ("queueDepthAfter", 0, number(depth)),
        ("consumerExitCode", 0, i64::from(drained)),
    ];
    Ok(Findings { tally, exit_codes: ExitCodes { producer, crashed, drained }, figures })
}

//! `consumer-crash`: a consumer dies after its commit and before its confirm; another one drains.

use crate::card::ExitCodes;
use crate::experiment::{Findings, number, take_snapshot};
use crate::harness::Stage;
use crate::order::Order;
use crate::plan::{Crash, CrashAt};
use crate::role::{Consume, Method, Part};
use crate::tally::Tally;
use crate::{Counter, Experiment, LabError, Report, Watch};

impl Experiment {
    /// Runs `consumer-crash`: three orders; the first consumer ends itself with 137 after the first commit, before its
    /// confirm; the second one drains. Everything that the run made is removed.
    ///
    /// # Errors
    /// [`LabError`] when it could not be run to its end. A figure that is not as expected is no error.
    ///
    /// # Cancel safety
    /// A dropped future ends its processes and leaves queue and tables behind. `interrupted` is called again and again, and
    /// each time it is ready is an interruption: the first ends the run and removes what it made, a second one during that
    /// names what is left and ends at once.
    pub async fn consumer_crash(
        &self,
        watch: &dyn Watch,
        interrupted: impl AsyncFnMut(),
    ) -> Result<Report, LabError> {
        let method = self.counter.map_or(Method::Inbox, Counter::method);
        self.run(
            (Self::CONSUMER_CRASH, "orders.crash"),
            async |stage| steps(stage, method).await,
            watch,
            interrupted,
        )
        .await
    }
}

async fn steps(stage: &Stage<'_>, method: Method) -> Result<Findings, LabError> {
    let mut tally = Tally::default();
    let sends = (1..=3).map(Order).collect();
    let producer = stage.publish(Part::Producer { sends, at_once: 1 }, &mut tally).await?;
    let part = Consume { method, prefetch: 1, crash: None, spared: Vec::new() };
    let crash = Crash { at: CrashAt::BeforeConfirm, nth: 0 };
    let crashed = stage.crash(part.clone(), crash, &mut tally).await?;
    stage.at_rest().await?;
    let after_crash = take_snapshot(stage, &mut tally).await?.len();
    let drained = stage.drain(part, &mut tally).await?;
    let depth = stage.at_rest().await?.ready;
    let rows = take_snapshot(stage, &mut tally).await?;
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
        ("processed_rows", 3, number(stage.ledger()?.processed().await?)),
        ("queueDepthAfter", 0, number(depth)),
        ("consumerExitCode", 0, i64::from(drained)),
    ];
    Ok(Findings { tally, exit_codes: ExitCodes { producer, crashed, drained }, figures })
}

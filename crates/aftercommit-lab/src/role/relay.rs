//! The real relay, with a publisher that logs each confirmation and can crash after it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::connect;
use aftercommit_diagnostics::command::CommandError;

use super::broker::LabBroker;
use super::journal::Journal;
use crate::context::RunContext;
use crate::crash_trigger::CrashTrigger;
use crate::database;
use crate::error::doing;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes until the outbox is empty or, with `crashes`, until the first confirmation.
pub(super) async fn run(ctx: &RunContext, crashes: bool) -> Result<(), CommandError> {
    let db = database::open(ctx).await?;
    let inner = connect(&ctx.broker).await.map_err(doing("connecting the relay"))?;
    let broker = LabBroker {
        inner,
        journal: Journal::new(ctx, None),
        trigger: CrashTrigger::default(),
        crashes_after_publish: crashes,
    };
    let running = db.start_relay(Arc::new(broker)).await.map_err(doing("starting the relay"))?;
    while db.pending_events().await? > 0 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    running.until(async {}).await.map_err(doing("relaying"))
}

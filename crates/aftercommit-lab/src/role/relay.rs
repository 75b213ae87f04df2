//! The real relay, with a publisher that logs each confirmation and can crash after it.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::connect;
use aftercommit::outbox::{OutboxStore, Relay};
use aftercommit_conformance::faults::Script;

use super::broker::LabBroker;
use super::journal::Journal;
use crate::context::RunContext;
use crate::{LabError, database};

/// Long enough for a first publish on a busy machine: a timeout would publish the event once more.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest lease that the relay accepts with that timeout, because the run waits for it after the crash.
const LEASE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes until the outbox is empty or, with `crashes`, until the first confirmation.
pub(super) async fn run(ctx: &RunContext, crashes: bool) -> Result<(), LabError> {
    let db = database::open(ctx).await?;
    let inner = connect(&ctx.broker).await.map_err(LabError::doing("connecting the relay"))?;
    let broker = LabBroker {
        inner,
        journal: Journal::new(ctx, None),
        script: Script::record(),
        crashes_after_publish: crashes,
    };
    let running = db.start_relay(Arc::new(broker)).await.map_err(LabError::doing("starting the relay"))?;
    while db.pending_events().await? > 0 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    running.shut_down();
    running.ended().await.map_err(LabError::doing("relaying"))
}

/// One event per claim, so that the first relay publishes the first event.
#[cfg_attr(not(feature = "_database"), expect(dead_code, reason = "needs a database"))]
pub(crate) fn relay<S: OutboxStore>(outbox: S) -> Relay<S> {
    Relay::new(outbox).lanes(1).batch(1).publish_within(PUBLISH_TIMEOUT).lease(LEASE)
}

//! A consumer in lease mode, whose simulated external call returns when the process is stopped.

use std::sync::Arc;

use aftercommit::{Failure, Lease, connect};
use aftercommit_diagnostics::command::CommandError;
use async_trait::async_trait;
use tokio::sync::watch;

use super::journal::Journal;
use crate::context::RunContext;
use crate::database::{self, ExternalCall, RunDatabase};
use crate::error::doing;

pub(super) async fn run(
    ctx: &RunContext,
    is_fenced: bool,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), CommandError> {
    let db = database::open(ctx).await?;
    let broker = connect(&ctx.broker).await.map_err(doing("connecting the consumer"))?;
    let subscription = ctx.subscription()?.with_prefetch(1)?;
    let (respond, response) = watch::channel(false);
    let holder = Holder { journal: Journal::new(ctx, None), db: Arc::clone(&db), response, is_fenced };
    let running = db
        .start_holder(broker, subscription, Box::new(holder))
        .await
        .map_err(doing("starting the consumer"))?;
    stop.await;
    // First, so that the consumer starts no further attempt.
    running.shut_down();
    respond.send_replace(true);
    running.ended().await.map_err(doing("consuming"))
}

struct Holder {
    journal: Journal,
    db: Arc<dyn RunDatabase>,
    response: watch::Receiver<bool>,
    is_fenced: bool,
}

#[async_trait]
impl ExternalCall for Holder {
    /// Succeeds even after the loss of its lease, as a call does whose response arrived while the process was frozen.
    async fn call(&self, lease: &Lease) -> Result<bool, Failure> {
        self.journal.leased(
            lease,
            "info",
            if lease.may_have_run() { "effect_repeated" } else { "effect_started" },
        );
        self.response.clone().wait_for(|has_arrived| *has_arrived).await.map(drop)?;
        if lease.is_lost() {
            self.journal.leased(lease, "warn", "lease_lost");
        }
        if !self.is_fenced {
            self.db.write_effect(lease.message()).await?;
        }
        Ok(self.is_fenced)
    }
}

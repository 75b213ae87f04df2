//! A consumer in lease mode, whose external call returns when the process is told to stop.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::inbox::LeaseStore;
use aftercommit::{Consumer, Failure, Lease, LeaseHandler, connect};
use tokio::sync::watch;

use super::journal::Journal;
use crate::LabError;
use crate::context::Site;
use crate::database::{self, Ledger};

const LEASE: Duration = Duration::from_secs(2);

pub(super) async fn run(
    site: &Site,
    is_fenced: bool,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), LabError> {
    let ledger = database::open(site).await?;
    let broker = connect(&site.broker).await.map_err(LabError::doing("connecting the consumer"))?;
    let subscription = site.subscription()?.with_prefetch(1)?;
    let (respond, response) = watch::channel(false);
    let holder =
        Holder { journal: Journal::new(site, None), ledger: Arc::clone(&ledger), response, is_fenced };
    let running = ledger
        .start_holder(broker, subscription, holder)
        .await
        .map_err(LabError::doing("starting the consumer"))?;
    stop.await;
    // First, so that the consumer starts no further attempt.
    running.shut_down();
    respond.send_replace(true);
    running.ended().await.map_err(LabError::doing("consuming"))
}

/// The handler's part that does not depend on the database.
pub(crate) struct Holder {
    journal: Journal,
    ledger: Arc<dyn Ledger>,
    response: watch::Receiver<bool>,
    is_fenced: bool,
}

impl Holder {
    pub(crate) fn consumer<S: LeaseStore>(self, store: S) -> Consumer<S>
    where
        Self: LeaseHandler<S>,
    {
        Consumer::leased(store, self).lanes(1).lease_duration(LEASE).deadline(None)
    }

    /// Returns whether the completion is to write the result. It succeeds even after the loss of its lease, as a call does
    /// whose response arrived while the process was frozen.
    pub(crate) async fn call(&self, lease: &Lease) -> Result<bool, Failure> {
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
            self.ledger.write_effect(lease.message()).await?;
        }
        Ok(self.is_fenced)
    }
}

//! A source's background task: renews leases and checks the storage's health, whether or not `recv` is being called.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fetch::Fetch;
use super::health::SourceHealth;
use crate::leases::Leases;

/// The maximum interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct LeaseRenewer {
    pub(super) fetch: Arc<Fetch>,
    pub(super) leases: Arc<Leases>,
    pub(super) health: Arc<SourceHealth>,
}

impl LeaseRenewer {
    /// Runs until it is aborted.
    pub(super) async fn run(self) {
        let third = self.fetch.visibility / 3;
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(CHECK_INTERVAL.min(third / 2)).await;
            self.leases.expire_abandoned();
            let due = renewed.elapsed() >= third;
            // A failed renewal is retried at the next check, not a whole renewal interval later.
            if due && self.renew().await {
                renewed = Instant::now();
            } else if self.health.cannot_write() {
                let tried = self.fetch.storage.probe_write().await;
                self.health.wrote(&tried);
            }
            self.health.read(&self.fetch.storage.check().await);
        }
    }

    async fn renew(&self) -> bool {
        let _leasing = self.fetch.leasing.lock().await;
        let leases = self.leases.to_renew();
        if leases.is_empty() {
            return true;
        }
        let renewed = self.fetch.storage.renew(leases, self.fetch.visibility).await;
        self.health.wrote(&renewed);
        match renewed {
            Ok(lost) => {
                self.leases.lose(lost);
                true
            }
            Err(_) => false,
        }
    }
}

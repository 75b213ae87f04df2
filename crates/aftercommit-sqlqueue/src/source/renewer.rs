//! A source's background task: renews leases and checks the file's health, whether or not `recv` is being called.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fetch::Fetch;
use super::health::SourceHealth;
use crate::client::clock::{JumpDetector, millis};
use crate::client::table::{Renew, ResetClock, WriteProbe, starts_in_future};
use crate::error::FileError;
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
        let third = self.fetch.visibility() / 3;
        let mut renewed = Instant::now();
        let mut detector = JumpDetector::new();
        let mut check_clock = false;
        loop {
            tokio::time::sleep(CHECK_INTERVAL.min(third / 2)).await;
            self.leases.expire_abandoned();
            let due = renewed.elapsed() >= third;
            // A failed renewal is retried at the next check, not a whole renewal interval later.
            if due && self.renew().await {
                renewed = Instant::now();
            } else if self.health.cannot_write() {
                let tried = self.fetch.file.write(WriteProbe).await;
                self.health.wrote(&tried);
            }
            // Stays set until a check succeeds.
            check_clock |= detector.should_check();
            let found = self.check(check_clock).await;
            check_clock &= found.is_err();
            self.health.read(&found);
        }
    }

    async fn renew(&self) -> bool {
        let _leasing = self.fetch.leasing.lock().await;
        let leases = self.leases.to_renew();
        if leases.is_empty() {
            return true;
        }
        let visibility = millis(self.fetch.visibility());
        let renewed = self.fetch.file.write(Renew { leases, visibility }).await;
        self.health.wrote(&renewed);
        match renewed {
            Ok(lost) => {
                self.leases.lose(lost);
                true
            }
            Err(_) => false,
        }
    }

    /// Returns whether the queue exists. With `check_clock`, also scans its leases and delays for a backward clock
    /// jump.
    async fn check(&self, check_clock: bool) -> Result<bool, FileError> {
        let Some(status) = self.fetch.status().await? else { return Ok(false) };
        if !check_clock {
            return Ok(true);
        }
        let file = &self.fetch.file;
        let jumped = file
            .read(move |conn| Box::pin(async move { starts_in_future(conn, status.queue).await }))
            .await?;
        if jumped {
            let reset = file.write(ResetClock { queue: status.queue }).await?;
            tracing::warn!(
                mended = reset,
                "the system clock jumped back; restarted the affected leases and delays"
            );
        }
        Ok(true)
    }
}

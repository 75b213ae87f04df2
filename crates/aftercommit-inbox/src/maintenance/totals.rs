//! Counts the stored messages periodically, and logs those that are blocked.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use metrics::gauge;
use tokio::time::Instant;

use super::Maintenance;
use super::blocked::BlockedLog;
use crate::failures::{State, Storage};
use crate::metrics::name;

const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// The interval as a multiple of the query's duration, which grows with the table.
const IDLE_FACTOR: u32 = 200;

impl Maintenance {
    /// The gauges are NaN while the counts are unknown.
    pub(super) async fn count_stored_messages(self: Arc<Self>) {
        let Some(storage @ Storage { store, .. }) = &self.failures else { return };
        let mut blocked = BlockedLog::default();
        let consumer = &self.subscription.consumer;
        let product = self.broker.product();
        while !self.health.stop.is_cancelled() {
            let began = Instant::now();
            let totals = store.totals(consumer).await;
            if let Err(error) = &totals {
                // The poller's health already reports an unavailable database.
                tracing::debug!(error = %inert(chain(error)), "failed to count the stored messages");
            }
            let is_empty = totals.as_ref().is_ok_and(|it| it.rows.is_empty());
            self.health.status().has_no_stored_rows = is_empty;
            if let Ok(totals) = &totals {
                let has_waiting = totals.rows.iter().any(|(state, _)| *state == State::Waiting);
                blocked.check(storage, has_waiting).await;
            }
            for state in State::ALL {
                #[expect(clippy::cast_precision_loss, reason = "a table has far fewer than 2^52 rows")]
                let rows = totals.as_ref().map(|totals| {
                    totals.rows.iter().find(|(of, _)| of == state).map_or(0.0, |(_, rows)| *rows as f64)
                });
                gauge!(name::STORED, "consumer" => consumer.to_string(), "product" => product, "state" => state.as_str())
                    .set(rows.unwrap_or(f64::NAN));
            }
            gauge!(name::STORED_OVERDUE, "consumer" => consumer.to_string(), "product" => product)
                .set(totals.map_or(f64::NAN, |totals| totals.overdue.as_secs_f64()));
            // A slow count of no rows only shows a busy machine, and must not hide another instance's first dead letter.
            let interval =
                if is_empty { MIN_INTERVAL } else { (began.elapsed() * IDLE_FACTOR).min(MAX_INTERVAL) };
            while self.tick(MIN_INTERVAL).await && began.elapsed() + MIN_INTERVAL < interval {}
        }
    }
}

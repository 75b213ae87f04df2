//! Counts the stored messages periodically.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, chain, inert};
use metrics::gauge;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{FailureStore, State};
use crate::metrics::name;

const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// The interval as a multiple of the query's duration, which grows with the table.
const IDLE_FACTOR: u32 = 200;

/// Runs until the shutdown. The gauges are NaN while the counts are unknown.
pub(crate) async fn monitor_totals(
    store: Arc<dyn FailureStore>,
    consumer: ConsumerName,
    product: &'static str,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        let began = Instant::now();
        // The poller's health already reports an unavailable database.
        let totals = store.totals(&consumer).await;
        let totals = totals
            .inspect_err(
                |error| tracing::debug!(error = %inert(chain(error)), "failed to count the stored messages"),
            )
            .ok();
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
        stop.run_until_cancelled(tokio::time::sleep(
            (began.elapsed() * IDLE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL),
        ))
        .await;
    }
}

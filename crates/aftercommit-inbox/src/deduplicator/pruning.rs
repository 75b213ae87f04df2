//! Prunes as a consumer does whose source is always consumed through the present.
//!
//! So instances take turns, the longest retention applies, and a broker's backlog under the same consumer name holds pruning back.

use std::sync::Arc;

use aftercommit_core::Subscription;
use aftercommit_core::driver::chain;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::environment;
use crate::metrics::Metrics;
use crate::retention::{ProgressReport, Pruner, Retention, RetentionStore};

/// In place of a broker, in metric labels and `inbox_sources`.
pub(super) const BROKER: &str = "none";

pub(super) fn spawn(
    retention: Retention,
    store: Arc<dyn RetentionStore>,
    subscription: &Subscription,
    metrics: Arc<Metrics>,
    stop: CancellationToken,
) {
    let interval = retention.report_interval();
    let mut pruner = Pruner::new(retention, Arc::clone(&store), subscription, BROKER, metrics, stop.clone());
    let mut report = ProgressReport::first(subscription, BROKER, Some(retention));
    report.expires_in = interval * 3;
    environment::spawn(async move {
        loop {
            report.prune_interval = pruner.request();
            let recorded = store.record_progress(&report).await.map_err(|error| chain(&error));
            // The first report only reads the database's clock.
            let is_first = report.consumed_through.is_none();
            if let Ok(recorded) = &recorded {
                report.delivered_through = Some(recorded.now);
                report.consumed_through = Some(recorded.now);
                if is_first {
                    continue;
                }
            }
            pruner.update(&recorded, None);
            if stop.run_until_cancelled(sleep(interval)).await.is_none() {
                return;
            }
        }
    });
}

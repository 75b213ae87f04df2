//! Measures the consumer's lag periodically.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Subscription, chain, inert};
use tokio_util::sync::CancellationToken;

use crate::metrics::lag_gauge;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until the shutdown. The gauge is NaN while the lag is unknown, so that an old value does not pass for a current one.
pub(super) async fn monitor_lag(
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    every: Option<Duration>,
    stop: CancellationToken,
) {
    let Some(every) = every else { return };
    let gauge = lag_gauge(&subscription, broker.product());
    gauge.set(f64::NAN);
    let measuring = async {
        loop {
            tokio::time::sleep(every).await;
            let lag = tokio::time::timeout(TIMEOUT, broker.lag(&subscription)).await.unwrap_or(Ok(None));
            // The source's health already reports an unavailable broker.
            let lag = lag.inspect_err(
                |error| tracing::debug!(error = %inert(chain(error)), "failed to measure the lag"),
            );
            #[expect(clippy::cast_precision_loss, reason = "a queue has far fewer than 2^52 messages")]
            gauge.set(lag.ok().flatten().map_or(f64::NAN, |lag| lag as f64));
        }
    };
    stop.run_until_cancelled(measuring).await;
}

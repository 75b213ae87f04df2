//! Measures the consumer's lag periodically.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};

use super::Maintenance;
use crate::consumer::advice::Advisor;
use crate::metrics::{name, source_gauge};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Early enough for an operator who lists the instances after a deploy.
const FIRST_DELAY: Duration = Duration::from_secs(3);

impl Maintenance {
    /// The gauge is NaN while the lag is unknown, so that an old value does not pass for a current one.
    pub(super) async fn measure_lag(self: Arc<Self>, mut advisor: Option<Advisor>) {
        let Self { broker, subscription, health, .. } = &*self;
        let Some(every) = self.settings.lag_every else { return };
        let gauge = source_gauge(name::LAG, subscription, broker.product());
        gauge.set(f64::NAN);
        tokio::time::sleep(every.min(FIRST_DELAY)).await;
        loop {
            let lag = tokio::time::timeout(TIMEOUT, broker.lag(subscription)).await.unwrap_or(Ok(None));
            // The source's health already reports an unavailable broker.
            let lag = lag.inspect_err(
                |error| tracing::debug!(error = %inert(chain(error)), "failed to measure the lag"),
            );
            let lag = lag.ok().flatten();
            health.status().lag = lag;
            #[expect(clippy::cast_precision_loss, reason = "a queue has far fewer than 2^52 messages")]
            gauge.set(lag.map_or(f64::NAN, |lag| lag as f64));
            if let Some(advice) = advisor.as_mut().and_then(|advisor| advisor.observe(lag)) {
                tracing::warn!(consumer = %subscription.consumer, source = %inert(&subscription.source), "{advice}");
                advisor = None;
            }
            // On the shared instants, a broker can combine the queries of several subscriptions.
            tokio::time::sleep_until(self.settings.ticks.next(every)).await;
        }
    }
}

//! A run's URLs and its unique names on the broker and database.

use std::time::Duration;

use aftercommit::core::ConfigError;
use aftercommit::{Destination, RetryPolicy, Subscription};
use serde::{Deserialize, Serialize};

use crate::order::EVENT_TYPE;
use crate::urls::keeps_failures;

pub(crate) const CONSUMER: &str = "inventory-service";
pub(crate) const PRODUCER: &str = "order-service";

/// The settings that all processes of a run share. The URLs may contain passwords, so it has no `Debug` and is never
/// put on a command line.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RunContext {
    /// The experiment's name.
    pub(crate) lab: String,
    /// The broker's name.
    pub(crate) product: String,
    pub(crate) broker: String,
    pub(crate) database: String,
    /// The exchange and queue, or topic, without the run's suffix, as shown in log lines.
    pub(crate) destination: String,
    /// Whether the broker routes messages. If not, producer and consumer use the same topic.
    pub(crate) routes: bool,
    /// The suffix that makes this run's names unique.
    pub(crate) run: String,
}

impl RunContext {
    /// The name of the exchange and queue, or of the topic.
    pub(crate) fn queue(&self) -> String {
        format!("{}.{}", self.destination, self.run)
    }

    #[cfg(any(feature = "postgres", feature = "mysql"))]
    pub(crate) fn schema(&self) -> String {
        format!("aftercommit_lab_{}", self.run)
    }

    pub(crate) fn subscription(&self) -> Result<Subscription, ConfigError> {
        // Short enough for in-process retries, so there are no retry tiers to clean up.
        let retry = RetryPolicy::new([Duration::from_secs(1); 3])?;
        let mut subscription = Subscription::new(CONSUMER, self.queue())?.with_retry(retry).unordered();
        if keeps_failures(&self.product) {
            subscription = subscription.failures_at_broker();
        }
        Ok(if self.routes { subscription.with_binding(self.queue(), EVENT_TYPE) } else { subscription })
    }

    pub(crate) fn route(&self) -> Destination {
        Destination::new(self.queue()).with_routing_key(self.routing_key())
    }

    /// Empty if the broker does not route.
    pub(crate) const fn routing_key(&self) -> &'static str {
        if self.routes { EVENT_TYPE } else { "" }
    }
}

/// The schema of a run's broker in PostgreSQL.
pub(crate) fn queue_schema(run: &str) -> String {
    format!("aftercommit_lab_{run}_queue")
}

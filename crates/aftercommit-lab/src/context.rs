//! Where one run takes place: names of its own on broker and database.

use std::time::Duration;

use aftercommit::core::ConfigError;
use aftercommit::{Destination, RetryPolicy, Subscription};
use serde::{Deserialize, Serialize};

use crate::order::EVENT_TYPE;

/// Who consumes.
pub(crate) const CONSUMER: &str = "inventory-service";
/// Who produces.
pub(crate) const PRODUCER: &str = "order-service";

/// What every process of a run knows. Holds URLs, which may have passwords in them: no `Debug`, and never on a command
/// line.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RunContext {
    /// The experiment's name.
    pub(crate) lab: String,
    /// The broker's product.
    pub(crate) product: String,
    pub(crate) broker: String,
    pub(crate) database: String,
    /// Exchange and queue, or the topic, as log lines show them, the same in every run.
    pub(crate) destination: String,
    /// Whether the product has routes. Otherwise the place that is published to is the one that is read.
    pub(crate) routes: bool,
    /// What makes this run's names its own.
    pub(crate) run: String,
}

impl RunContext {
    /// The name of exchange and queue, or of the topic, at the broker.
    pub(crate) fn queue(&self) -> String {
        format!("{}.{}", self.destination, self.run)
    }

    /// The schema, where the database has those.
    #[cfg(feature = "postgres")]
    pub(crate) fn schema(&self) -> String {
        format!("aftercommit_lab_{}", self.run)
    }

    pub(crate) fn subscription(&self) -> Result<Subscription, ConfigError> {
        // Short enough to be waited out in the client: tiers would be more to remove afterwards.
        let retry = RetryPolicy::new([Duration::from_secs(1); 3])?;
        let subscription = Subscription::new(CONSUMER, self.queue())?.with_retry(retry);
        Ok(if self.routes { subscription.with_binding(self.queue(), EVENT_TYPE) } else { subscription })
    }

    pub(crate) fn route(&self) -> Destination {
        Destination::new(self.queue()).with_routing_key(self.routing_key())
    }

    /// Empty where nothing is routed.
    pub(crate) const fn routing_key(&self) -> &'static str {
        if self.routes { EVENT_TYPE } else { "" }
    }
}

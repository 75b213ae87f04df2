//! Stores deliveries that are [near the broker's delivery limit](NearDeliveryLimit). In a crash loop they may never reach a lane.

use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Delivery, NearDeliveryLimit};

use super::Storage;
use crate::lane::rows::unhandled_record;
use crate::settings::Settings;

impl Storage {
    /// Removes and returns the deliveries that it has stored.
    pub(crate) async fn store_near_limit(
        &self,
        deliveries: &mut Vec<Delivery>,
        settings: &Settings,
    ) -> Vec<Delivery> {
        let is_near = |delivery: &Delivery| delivery.context::<NearDeliveryLimit>().is_some();
        let near = deliveries.iter().filter(|delivery| self.stores_failures && is_near(delivery));
        let records = Vec::from_iter(near.map(|delivery| unhandled_record(&self.scope, delivery, settings)));
        if records.is_empty() {
            return Vec::new();
        }
        if let Err(error) = self.store.enqueue(&self.scope, &records).await {
            tracing::warn!(error = %inert(chain(&error)), "failed to store messages that are near the broker's delivery limit; handling them as usual");
            return Vec::new();
        }
        self.schedule.poll_within(Duration::ZERO);
        deliveries.extract_if(.., |delivery| is_near(delivery)).collect()
    }
}

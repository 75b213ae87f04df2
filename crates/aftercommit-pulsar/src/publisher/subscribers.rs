//! Verifies that a retry or dead-letter topic has its consumer's subscription.
//!
//! Pulsar retains a message only for existing subscriptions. Without one, a message that was moved there and confirmed
//! would be lost.

use std::collections::HashMap;
use std::sync::Arc;

use aftercommit_core::{Destination, Subscription};
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, timeout_at};

use super::outcome::Failure;
use crate::config::Config;
use crate::topic::Topic;
use crate::topology;

/// The required subscriptions, by destination name.
#[derive(Debug, Default)]
pub(crate) struct RequiredSubscriptions(Mutex<HashMap<String, Arc<RequiredSubscription>>>);

/// A subscription that must exist for a publish to count.
#[derive(Debug)]
pub(super) struct RequiredSubscription {
    topic: Topic,
    subscription: String,
    /// Locked during a check, so that concurrent publishes share its result.
    last: AsyncMutex<Option<Check>>,
}

#[derive(Clone, Copy, Debug)]
struct Check {
    started: Instant,
    exists: bool,
}

impl RequiredSubscriptions {
    /// Records that publishes to `to` require this consumer's subscription.
    pub(crate) fn register(&self, config: &Config, owner: &Subscription, to: Destination) -> Destination {
        let mut known = self.0.lock();
        // An invalid name is not recorded, because publishing to it fails anyway.
        if !known.contains_key(&to.name)
            && let Some(topic) = Topic::parse(&to.name, config)
        {
            let subscription = RequiredSubscription {
                topic,
                subscription: owner.consumer.in_letters(),
                last: AsyncMutex::new(None),
            };
            known.insert(to.name.clone(), Arc::new(subscription));
        }
        drop(known);
        to
    }

    pub(super) fn get(&self, to: &Destination) -> Option<Arc<RequiredSubscription>> {
        self.0.lock().get(&to.name).map(Arc::clone)
    }
}

impl RequiredSubscription {
    /// Checks before a publish unless the last check succeeded, so that copies do not pile up while the subscription is
    /// missing.
    pub(super) async fn verify_before_publish(
        &self,
        config: &Config,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let existed = self.last.lock().await.is_some_and(|check| check.exists);
        if existed { Ok(()) } else { self.verify(config, deadline).await }
    }

    /// Checks that the subscription exists now. After a receipt, this proves that it has the message, because a
    /// subscription created in the meantime starts at the oldest message.
    pub(super) async fn verify(&self, config: &Config, deadline: Instant) -> Result<(), Failure> {
        let now = Instant::now();
        let checking = async {
            let mut last = self.last.lock().await;
            // Reuse a check that started while this one waited for the lock.
            let check = if let Some(check) = last.filter(|check| check.started >= now) {
                check
            } else {
                let started = Instant::now();
                let found = topology::has_subscription(config, &self.topic, &self.subscription).await;
                *last.insert(Check { started, exists: found.map_err(Failure::Connect)? })
            };
            if check.exists { Ok(()) } else { Err(Failure::missing_subscription()) }
        };
        timeout_at(deadline, checking).await.unwrap_or_else(|_| Err(Failure::timed_out(None)))
    }
}

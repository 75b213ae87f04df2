//! Topics that are one consumer's alone. Pulsar keeps a message for the subscriptions that there are, and without one for nobody:
//! what was moved there and confirmed would be lost.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use aftercommit_core::{Destination, Subscription};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, timeout_at};

use super::outcome::Failure;
use crate::config::Config;
use crate::topology::{self, Topic};

/// The topics that were asked for, by their names as destinations.
#[derive(Debug, Default)]
pub(crate) struct RequiredSubscriptions(Mutex<HashMap<String, Arc<RequiredSubscription>>>);

/// The subscription that has to be there.
#[derive(Debug)]
pub(super) struct RequiredSubscription {
    topic: Topic,
    subscription: String,
    /// Held by the one who asks: the others wait for what he learns.
    last: AsyncMutex<Option<Check>>,
}

#[derive(Clone, Copy, Debug)]
struct Check {
    started: Instant,
    exists: bool,
}

impl RequiredSubscriptions {
    /// This topic is the consumer's alone.
    pub(crate) fn register(&self, config: &Config, owner: &Subscription, to: Destination) -> Destination {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Nothing can be published to a name that is none.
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&to.name).map(Arc::clone)
    }
}

impl RequiredSubscription {
    /// Before something is published: where nobody was there the last time, no copies shall pile up.
    pub(super) async fn verify_before_publish(
        &self,
        config: &Config,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let existed = self.last.lock().await.is_some_and(|check| check.exists);
        if existed { Ok(()) } else { self.verify(config, deadline).await }
    }

    /// Whether the subscription is there now. After a receipt that means that it has the message: one that was made since begins at the
    /// oldest message there is.
    pub(super) async fn verify(&self, config: &Config, deadline: Instant) -> Result<(), Failure> {
        let now = Instant::now();
        let checking = async {
            let mut last = self.last.lock().await;
            // Somebody began to look while we waited for our turn.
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

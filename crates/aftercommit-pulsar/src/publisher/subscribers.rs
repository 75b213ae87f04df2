//! Topics that are one consumer's alone. Pulsar keeps a message for the subscriptions that there are, and without one for nobody:
//! what was moved there and confirmed would be lost.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use aftercommit_core::{Destination, Subscription};
use tokio::sync::Mutex as Gate;
use tokio::time::{Instant, timeout_at};

use super::outcome::Failure;
use crate::config::Config;
use crate::topology::{self, Topic};

/// The topics that were asked for, by their names as destinations.
#[derive(Debug, Default)]
pub(crate) struct Readers(Mutex<HashMap<String, Arc<Reader>>>);

/// The subscription that has to be there.
#[derive(Debug)]
pub(super) struct Reader {
    topic: Topic,
    subscription: String,
    /// Held by the one who asks: the others wait for what he learns.
    last: Gate<Option<Look>>,
}

#[derive(Clone, Copy, Debug)]
struct Look {
    begun: Instant,
    is_there: bool,
}

impl Readers {
    /// This topic is the consumer's alone.
    pub(crate) fn expect(&self, config: &Config, of: &Subscription, to: Destination) -> Destination {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Nothing can be published to a name that is none.
        if !known.contains_key(&to.name)
            && let Some(topic) = Topic::parse(&to.name, config)
        {
            let reader = Reader { topic, subscription: of.consumer.in_letters(), last: Gate::new(None) };
            known.insert(to.name.clone(), Arc::new(reader));
        }
        drop(known);
        to
    }

    pub(super) fn of(&self, to: &Destination) -> Option<Arc<Reader>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&to.name).map(Arc::clone)
    }
}

impl Reader {
    /// Before something is published: where nobody was there the last time, no copies shall pile up.
    pub(super) async fn before(&self, config: &Config, deadline: Instant) -> Result<(), Failure> {
        let was_there = self.last.lock().await.is_some_and(|look| look.is_there);
        if was_there { Ok(()) } else { self.is_there(config, deadline).await }
    }

    /// Whether the subscription is there now. After a receipt that means that it has the message: one that was made since begins at the
    /// oldest message there is.
    pub(super) async fn is_there(&self, config: &Config, deadline: Instant) -> Result<(), Failure> {
        let now = Instant::now();
        let looking = async {
            let mut last = self.last.lock().await;
            // Somebody began to look while we waited for our turn.
            let look = if let Some(look) = last.filter(|look| look.begun >= now) {
                look
            } else {
                let begun = Instant::now();
                let found = topology::is_read(config, &self.topic, &self.subscription).await;
                *last.insert(Look { begun, is_there: found.map_err(Failure::NotReached)? })
            };
            if look.is_there { Ok(()) } else { Err(Failure::unread()) }
        };
        timeout_at(deadline, looking).await.unwrap_or_else(|_| Err(Failure::no_answer(None)))
    }
}

//! Caches the partition count and size limit of each destination topic.
//!
//! The library hides the code of a rejected message, so permanent and temporary rejections look alike. The size is therefore
//! checked before sending, and the limit is fetched again after each rejection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use super::outcome::Failure;
use crate::config::Config;
use crate::topic::Topic;
use crate::topology::{self, Target};

/// The delay between two attempts to look up a topic.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How many refresh intervals an unused topic stays cached.
const IDLE_REFRESHES: u32 = 10;

pub(super) struct Routes {
    config: Arc<Config>,
    known: Mutex<HashMap<Topic, Arc<Route>>>,
}

struct Route {
    topic: Topic,
    /// Held during the first lookup, so that concurrent publishes share its result. Later ones take it too, so that they do not
    /// overtake those.
    lookup: AsyncMutex<()>,
    known: Mutex<Option<Cached>>,
}

#[derive(Clone, Copy)]
struct Cached {
    target: Target,
    /// When the last lookup was made or started.
    at: Instant,
}

impl Routes {
    pub(super) fn new(config: Arc<Config>) -> Self {
        Self { config, known: Mutex::default() }
    }

    pub(super) async fn target(&self, topic: &Topic, deadline: Instant) -> Result<Target, Failure> {
        match timeout_at(deadline, self.route(topic).find(&self.config)).await {
            Ok(found) => found,
            Err(_) => Err(Failure::timed_out(None)),
        }
    }

    /// Forces a lookup on the next publish.
    pub(super) fn invalidate(&self, topic: &Topic) {
        self.route(topic).store(None);
    }

    fn route(&self, topic: &Topic) -> Arc<Route> {
        let mut known = self.known.lock();
        if let Some(route) = known.get(topic) {
            return Arc::clone(route);
        }
        let oldest = self.config.partitions_refresh * IDLE_REFRESHES;
        known.retain(|_, route| Arc::strong_count(route) > 1 || route.is_younger_than(oldest));
        let (lookup, unknown) = (AsyncMutex::new(()), Mutex::new(None));
        let route = Arc::new(Route { topic: topic.clone(), lookup, known: unknown });
        known.insert(topic.clone(), Arc::clone(&route));
        route
    }
}

impl Route {
    /// The cached value. A stale one is returned too, and refreshed in the background.
    fn known(self: &Arc<Self>, config: &Arc<Config>) -> Option<Target> {
        let mut known = self.known.lock();
        let found = known.as_mut()?;
        if found.at.elapsed() > config.partitions_refresh {
            found.at = Instant::now();
            tokio::spawn(Arc::clone(self).refresh(Arc::clone(config)));
        }
        Some(found.target)
    }

    async fn refresh(self: Arc<Self>, config: Arc<Config>) {
        match topology::target(&config, &self.topic).await {
            Ok(target) => self.store(target),
            // The cached value is probably still correct.
            Err(error) => debug!(%error, topic = %self.topic, "failed to refresh the topic's partitions"),
        }
    }

    /// Looks up the topic unless it is cached, retrying transient errors.
    async fn find(self: &Arc<Self>, config: &Arc<Config>) -> Result<Target, Failure> {
        let _lookup = unconstrained(self.lookup.lock()).await;
        if let Some(target) = self.known(config) {
            return Ok(target);
        }
        loop {
            match topology::target(config, &self.topic).await {
                Ok(target) => {
                    self.store(target);
                    return target.ok_or_else(Failure::missing);
                }
                Err(error) if error.is_retryable() => {
                    debug!(%error, topic = %self.topic, "failed to look up the topic");
                    sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(Failure::Connect(error)),
            }
        }
    }

    fn store(&self, target: Option<Target>) {
        let known = target.map(|target| Cached { target, at: Instant::now() });
        *self.known.lock() = known;
    }

    fn is_younger_than(&self, oldest: Duration) -> bool {
        let known = self.known.lock();
        known.is_some_and(|known| known.at.elapsed() < oldest)
    }
}

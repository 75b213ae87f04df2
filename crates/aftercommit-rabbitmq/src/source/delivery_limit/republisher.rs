//! Republishes the deliveries of a source queue that are near its delivery limit.

use std::sync::Arc;

use aftercommit_core::{Message, PublishError, SourceError};
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tracing::{error, warn};

use super::copier::{Copier, GROUP};
use crate::client::Client;
use crate::message::replacement::delivery_count;
use crate::source::buffer::Item;
use crate::source::spec::SubscriptionSpec;
use crate::topology::DeliveryLimit;

/// A group is published early once its copies, which are outside the memory budget, have this many bytes.
const GROUP_BYTES: usize = 4 << 20;

/// On how many deliveries a consumer with failures in the database can store a message before it is republished.
const STORE_ATTEMPTS: i64 = 2;

/// One session's republishing.
pub(in crate::source) struct Republisher {
    /// Looked up at the first redelivery.
    limit: Option<DeliveryLimit>,
    /// Ends the republishing.
    has_failed: bool,
    copier: Option<Arc<Copier>>,
    /// Deliveries with their copies, not yet published.
    group: Vec<(Item, Message)>,
    /// A task, so that a timeout cannot come between a publish and the acknowledgement of its original. Returns the failures.
    in_flight: Option<JoinHandle<Vec<(Item, PublishError)>>>,
}

impl Republisher {
    pub(in crate::source) fn new(is_enabled: bool) -> Self {
        Self {
            limit: (!is_enabled).then_some(DeliveryLimit::NONE),
            has_failed: false,
            copier: None,
            group: Vec::new(),
            in_flight: None,
        }
    }

    pub(in crate::source) fn is_enabled(&self) -> bool {
        !self.has_failed && self.limit.is_none_or(|limit| limit.max.is_some())
    }

    /// Whether [`publish`](Self::publish) has work.
    pub(in crate::source) const fn is_pending(&self) -> bool {
        !self.group.is_empty() || self.in_flight.is_some()
    }

    pub(in crate::source) fn is_full(&self) -> bool {
        self.group.len() >= GROUP
            || self.group.iter().map(|(_, copy)| copy.size()).sum::<usize>() >= GROUP_BYTES
    }

    /// Takes a delivery if it is to be republished, and returns it otherwise. `is_redelivered`: the broker's flag.
    pub(in crate::source) async fn offer(
        &mut self,
        mut item: Item,
        is_redelivered: bool,
        (client, spec): (&Client, &SubscriptionSpec),
    ) -> Result<Option<Item>, SourceError> {
        let count = delivery_count(item.envelope());
        // On a first delivery, the header is the producer's.
        if !is_redelivered || count < 1 {
            return Ok(Some(item));
        }
        if self.limit.is_none() {
            self.limit = Some(
                spec.settings.delivery_limit(spec.queue.as_str(), client.captured().server_major()).await,
            );
        }
        item.is_near_limit =
            self.limit.is_some_and(|limit| limit.is_near(count.saturating_add(STORE_ATTEMPTS)));
        if self.has_failed || !self.limit.is_some_and(|limit| limit.is_near(count)) {
            return Ok(Some(item));
        }
        if self.copier.is_none() {
            self.activate(spec, count).await;
        }
        let Some(copier) = &self.copier else { return Ok(Some(item)) };
        let original = item.load()?;
        self.group.push((item, copier.copy_of(&original).await));
        Ok(None)
    }

    async fn activate(&mut self, spec: &SubscriptionSpec, redeliveries: i64) {
        match Copier::open(spec).await {
            Ok(copier) => {
                warn!(
                    queue = %spec.queue, redeliveries,
                    "republishing messages that are near the queue's delivery limit; newer messages overtake them. To avoid \
                     this, remove the limit"
                );
                self.copier = Some(Arc::new(copier));
            }
            Err(error) => {
                error!(queue = %spec.queue, %error, "{FAILED}");
                self.has_failed = true;
            }
        }
    }

    /// Publishes the pending copies and acknowledges their originals. Returns the deliveries whose copies failed.
    ///
    /// Cancel safe: the next call continues.
    pub(in crate::source) async fn publish(&mut self) -> Vec<Item> {
        let Some(copier) = &self.copier else { return Vec::new() };
        if self.in_flight.is_none() && !self.group.is_empty() {
            let (copier, group) = (Arc::clone(copier), std::mem::take(&mut self.group));
            self.in_flight = Some(tokio::spawn(replace_all(copier, group)));
        }
        let Some(task) = &mut self.in_flight else { return Vec::new() };
        // The task fails only when the runtime shuts down.
        let failures = task.await.unwrap_or_default();
        self.in_flight = None;
        let Some((_, error)) = failures.first() else { return Vec::new() };
        error!(queue = %copier.spec.queue, %error, "{FAILED}");
        // Any other failure could hold up the queue for the publish timeout at each further attempt.
        if !failures.iter().all(|(_, error)| matches!(error, PublishError::TooLarge { .. })) {
            self.has_failed = true;
        }
        let unpublished = self.group.drain(..).map(|(item, _)| item);
        failures.into_iter().map(|(item, _)| item).chain(unpublished).collect()
    }
}

const FAILED: &str = "failed to republish a message; the queue's delivery limit, if it has one, will drop it after more restarts";

async fn replace_all(copier: Arc<Copier>, group: Vec<(Item, Message)>) -> Vec<(Item, PublishError)> {
    let copier = &copier;
    let replacing = group.into_iter().map(|(item, copy)| async move {
        let error = copier.replace(item.generation(), item.tag(), copy).await.err()?;
        Some((item, error))
    });
    join_all(replacing).await.into_iter().flatten().collect()
}

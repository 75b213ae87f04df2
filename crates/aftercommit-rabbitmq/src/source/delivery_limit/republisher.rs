//! Republishes the deliveries of a source queue that are at risk, and those that must stay behind them.

use std::sync::Arc;

use aftercommit_core::{HeaderValue, Message, PublishError, Redelivered, SourceError, origin};
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tracing::{error, info, warn};

use super::copier::{Copier, GROUP};
use super::order::{MAX_REPUBLISHED, Order};
use crate::client::Client;
use crate::message::{CopyMark, own};
use crate::source::buffer::Item;
use crate::source::depth::{Depth, depth};
use crate::source::session::SubscriptionSpec;

/// The delivery count at which a message is republished, which is also the lowest limit that loses nothing. At 1, every
/// restart would republish the backlog.
const AT_RISK: i64 = 2;
/// A group is published early once its copies, which are outside the memory budget, have this many bytes.
const GROUP_BYTES: usize = 4 << 20;
/// Progress is logged after this many copies.
const PROGRESS: u64 = 10_000;

enum State {
    /// Nothing had to be republished yet, so the limit has not been looked up.
    Unused,
    Active(Arc<Copier>),
    /// The queue has no limit, or republishing has failed.
    Off,
}

/// One session's republishing.
pub(in crate::source) struct Republisher {
    state: State,
    order: Order,
    /// Deliveries with their copies, not yet published.
    group: Vec<(Item, Message)>,
    /// A task, so that a timeout cannot come between a publish and the acknowledgement of its original. Returns the failures.
    in_flight: Option<JoinHandle<Vec<(Item, PublishError)>>>,
    count: u64,
}

impl Republisher {
    pub(in crate::source) fn new(is_enabled: bool) -> Self {
        let state = if is_enabled { State::Unused } else { State::Off };
        Self { state, order: Order::new(rand::random()), group: Vec::new(), in_flight: None, count: 0 }
    }

    pub(in crate::source) const fn is_enabled(&self) -> bool {
        !matches!(self.state, State::Off)
    }

    /// Whether [`publish`](Self::publish) has work.
    pub(in crate::source) const fn is_pending(&self) -> bool {
        !self.group.is_empty() || self.in_flight.is_some()
    }

    pub(in crate::source) fn is_full(&self) -> bool {
        self.group.len() >= GROUP
            || self.group.iter().map(|(_, copy)| copy.size()).sum::<usize>() >= GROUP_BYTES
    }

    pub(in crate::source) fn expects_copies(&self) -> bool {
        self.order.expects_copies()
    }

    /// Takes a delivery if it is to be republished, and returns it otherwise. `is_redelivered`: the broker's flag.
    pub(in crate::source) async fn offer(
        &mut self,
        mut item: Item,
        mark: Option<CopyMark>,
        is_redelivered: bool,
        (client, spec): (&Client, &SubscriptionSpec),
    ) -> Result<Option<Item>, SourceError> {
        if !self.is_enabled() {
            return Ok(Some(item));
        }
        let is_at_risk = is_redelivered && delivery_count(item.envelope()) >= AT_RISK;
        if !(self.order.is_early(mark, is_redelivered) || is_at_risk) {
            return Ok(Some(item));
        }
        if matches!(self.state, State::Unused) {
            self.activate(client, spec).await;
        }
        if !self.is_enabled() {
            return Ok(Some(item));
        }
        let mut copy = Message::clone(&*item.load()?);
        // A copy of a copy carries its first origin already.
        if copy.headers.get(origin::header::DESTINATION).is_none() {
            origin::carry(&copy.origin, &mut copy.headers);
        }
        let was_ordered = self.order.is_kept();
        self.order.republish(mark).write(&mut copy.headers);
        if was_ordered && !self.order.is_kept() {
            warn_of_reordering(spec);
        }
        // The consumer counts crashes only for messages that it knows to be redelivered.
        if item.redelivered() == Redelivered::Yes {
            copy.headers.set(own::REDELIVERED, HeaderValue::Bool(true));
        }
        self.group.push((item, copy));
        self.count += 1;
        if self.count.is_multiple_of(PROGRESS) {
            info!(queue = %spec.queue, count = self.count, "republishing messages to keep their order");
        }
        Ok(None)
    }

    async fn activate(&mut self, client: &Client, spec: &SubscriptionSpec) {
        self.state = match Copier::open(spec, client.captured().server_major()).await {
            Ok(Some(copier)) => {
                warn!(
                    queue = %spec.queue,
                    "messages were redelivered repeatedly and the queue may have a delivery limit: republishing them and the \
                     messages behind them. To avoid this, remove the limit and configure the management URL"
                );
                if matches!(depth(client, spec).await, Depth::Ready(ready) if ready >= MAX_REPUBLISHED) {
                    warn_of_reordering(spec);
                    self.order.abandon();
                }
                State::Active(Arc::new(copier))
            }
            Ok(None) => State::Off,
            Err(error) => {
                error!(queue = %spec.queue, %error, "{FAILED}");
                State::Off
            }
        };
    }

    /// Publishes the pending copies and acknowledges their originals. Returns the deliveries whose copies failed.
    ///
    /// Cancel safe: the next call continues.
    pub(in crate::source) async fn publish(&mut self) -> Vec<Item> {
        let State::Active(copier) = &self.state else { return Vec::new() };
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
        self.order.abandon();
        // Any other failure could hold up the queue for the publish timeout at each further attempt.
        if !failures.iter().all(|(_, error)| matches!(error, PublishError::TooLarge { .. })) {
            self.state = State::Off;
        }
        let unpublished = self.group.drain(..).map(|(item, _)| item);
        failures.into_iter().map(|(item, _)| item).chain(unpublished).collect()
    }
}

const FAILED: &str = "failed to republish a message; the queue's delivery limit, if it has one, will drop it after more restarts";

fn warn_of_reordering(spec: &SubscriptionSpec) {
    warn!(
        queue = %spec.queue,
        "more than {MAX_REPUBLISHED} messages would have to be republished to keep the order: newer messages now overtake \
         the republished ones"
    );
}

async fn replace_all(copier: Arc<Copier>, group: Vec<(Item, Message)>) -> Vec<(Item, PublishError)> {
    let copier = &copier;
    let replacing = group.into_iter().map(|(item, copy)| async move {
        let error = copier.replace(item.generation(), item.tag(), copy).await.err()?;
        Some((item, error))
    });
    join_all(replacing).await.into_iter().flatten().collect()
}

/// Which of the two headers the limit applies to depends on the broker's version.
fn delivery_count(message: &Message) -> i64 {
    let counts = ["x-delivery-count", "x-acquired-count"].map(|name| message.commands.get(name)?.as_i64());
    counts.into_iter().flatten().max().unwrap_or(0)
}

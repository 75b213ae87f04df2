//! Runs a feed for each broker of one topic, and restarts feeds that fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::driver::backoff::ReconnectBackoff;
use aftercommit_core::{BrokerError, Finding};
use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::DropGuard;

use super::acks::Acks;
use super::feed::Feed;
use super::shared::Shared;
use crate::client::{BrokerRoute, Route, Session};
use crate::error::ClientError;
use crate::topology::{self, Subscribed, topology_error};

/// How often added and removed brokers are noticed.
const ROUTE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Supervisor {
    shared: Arc<Shared>,
    subscribed: Subscribed,
    tags: String,
    /// Whether the group was orderly on every broker at the start.
    pub(super) is_orderly: bool,
    /// Whether, in addition, the topic stores each key in one queue.
    pub(super) is_ordered: bool,
    /// Shared with the feeds.
    queues: Arc<AtomicUsize>,
    /// By broker name.
    feeds: BTreeMap<String, Entry>,
    running: JoinSet<(Arc<Feed>, Option<Result<(), ClientError>>)>,
}

struct Entry {
    feed: Arc<Feed>,
    state: State,
    _removed: DropGuard,
}

enum State {
    Registered(Box<Session>),
    Running,
    /// With the error that ended it, unless it is new.
    Stopped(Option<ClientError>),
}

impl Supervisor {
    /// Finds the brokers and registers with them, without polling yet.
    pub(super) async fn open(
        shared: Arc<Shared>,
        subscribed: Subscribed,
        tags: &str,
    ) -> Result<Self, BrokerError> {
        let failed = |error: ClientError| error.into_broker_error("subscribe");
        let route = match shared.client.route(&subscribed.topic).await {
            Err(error) if error.is_missing_topic() => {
                return Err(topology_error(&subscribed.missing(&shared.client.config), &[]));
            }
            route => route.map_err(failed)?,
        };
        let (tags, feeds, running) = (tags.to_owned(), BTreeMap::new(), JoinSet::new());
        let mut supervisor = Self {
            shared,
            subscribed,
            tags,
            is_orderly: true,
            is_ordered: false,
            queues: Arc::default(),
            feeds,
            running,
        };
        supervisor.follow(&route);
        for Entry { feed, state, .. } in supervisor.feeds.values_mut() {
            let session = feed.member.register().await.map_err(failed)?;
            if session.is_orderly && feed.shared.reads_dead_letters {
                let place = format!("consumer group {}", supervisor.subscribed.group);
                let what = "it is orderly, so only the first dead letter could be read";
                return Err(topology_error(
                    &Finding::refuse(place, what, "run `mqadmin updateSubGroup` with -o false"),
                    &[],
                ));
            }
            supervisor.is_orderly &= session.is_orderly;
            *state = State::Registered(Box::new(session));
        }
        supervisor.is_ordered = supervisor.is_orderly && route.can_keep_order();
        Ok(supervisor)
    }

    pub(super) fn start(mut self) {
        let shared = Arc::clone(&self.shared);
        // Taken now, so that a close cannot finish waiting before the task has run.
        let receiving = shared.receiving.token();
        shared.spawn(&shared.supervisors, async move {
            let closing = self.shared.closing.clone();
            closing.run_until_cancelled(self.supervise()).await;
            while self.running.join_next().await.is_some() {}
            drop(receiving);
            self.shared.released.cancelled().await;
            join_all(self.feeds.values().map(|entry| entry.feed.member.unregister())).await;
        });
    }

    async fn supervise(&mut self) {
        let mut backoff = ReconnectBackoff::default();
        loop {
            let is_complete = self.start_feeds().await;
            let since = Instant::now();
            tokio::select! {
                () = sleep(if is_complete { ROUTE_INTERVAL } else { backoff.next_delay() }) => {}
                Some(Ok((feed, ended))) = self.running.join_next() => {
                    if let (Some(entry), Some(Err(error))) = (self.feeds.get_mut(&feed.member.broker), ended) {
                        // A refusal is reported after the route was refreshed, since a deleted topic explains it better.
                        if error.code().is_none() {
                            self.shared.health.set_down(&feed.place, &error.to_string());
                        }
                        entry.state = State::Stopped(Some(error));
                        sleep(backoff.next_delay()).await;
                    }
                }
            }
            backoff.disconnected(since.elapsed());
            self.refresh().await;
        }
    }

    /// If the route cannot be read, the known brokers stay in use.
    async fn refresh(&mut self) {
        match self.shared.client.route(&self.subscribed.topic).await {
            // Its type has changed, or it no longer has a single queue.
            Ok(route) if self.is_ordered && self.subscribed.is_ordered() && !route.can_keep_order() => {
                if let Some(refusal) = self.subscribed.wrong_type(&self.shared.client.config, &route) {
                    self.stop_feeds(&refusal);
                }
            }
            Ok(route) => match self.prepare_added_brokers(&route).await {
                Ok(()) => self.follow(&route),
                Err(error) => {
                    let reason = format!("failed to prepare the group on an added broker: {error}");
                    self.shared.health.set_down(&format!("topic {}", self.subscribed.topic), &reason);
                }
            },
            Err(error) if error.is_missing_topic() && self.shared.names.is_optional(&self.subscribed) => {
                self.remove_feeds(&[]);
                self.shared.health.set_up(&format!("topic {}", self.subscribed.topic));
            }
            Err(error) if error.is_missing_topic() => {
                let missing = self.subscribed.missing(&self.shared.client.config);
                self.stop_feeds(&missing);
            }
            Err(error) => tracing::debug!(%error, "failed to refresh a route"),
        }
    }

    /// Stops reading the topic until a refresh finds it usable again.
    fn stop_feeds(&mut self, refusal: &Finding) {
        // Leases end first, and the signal never passes through "up".
        self.feeds.values().for_each(|entry| entry.feed.removed.cancel());
        self.shared.health.set_down(&refusal.place, &format!("{} ({})", refusal.what, refusal.fix()));
        self.remove_feeds(&[]);
    }

    /// The first poll would otherwise create the group there with the broker's default settings and position.
    async fn prepare_added_brokers(&self, route: &Route) -> Result<(), ClientError> {
        let is_added = |broker: &BrokerRoute| !self.feeds.contains_key(&broker.name);
        if !self.shared.reads_dead_letters && readable_brokers(route).any(is_added) {
            topology::prepare(&self.shared.client, &self.shared.names, self.shared.recorder.as_deref())
                .await?;
        }
        Ok(())
    }

    fn follow(&mut self, route: &Route) {
        let (shared, Subscribed { name, topic, group, .. }) = (&self.shared, &self.subscribed);
        let readable: Vec<_> = readable_brokers(route).collect();
        self.queues.store(readable.iter().map(|broker| broker.readable_queues).sum(), Ordering::Relaxed);
        for broker in &readable {
            self.feeds.entry(broker.name.clone()).or_insert_with(|| {
                let member = shared.client.member(broker, topic, group, &self.tags);
                let (acks, sending) = Acks::new(Arc::clone(&member), shared.buffer.prefetch);
                tokio::spawn(shared.dropped.clone().run_until_cancelled_owned(sending));
                let (place, removed) =
                    (format!("topic {topic} on {}", broker.name), shared.dropped.child_token());
                shared.buffer.set_drained(&place, false);
                let feed = Feed {
                    shared: Arc::clone(shared),
                    name: name.clone(),
                    place,
                    member,
                    acks,
                    queues: Arc::clone(&self.queues),
                    unblocked: Semaphore::new(0),
                    removed,
                };
                Entry {
                    _removed: feed.removed.clone().drop_guard(),
                    feed: Arc::new(feed),
                    state: State::Stopped(None),
                }
            });
        }
        let place = format!("topic {topic}");
        if readable.is_empty() {
            shared
                .health
                .set_down(&place, "it has no readable queue; check its permission and its master brokers");
        } else if route.brokers.iter().any(|broker| broker.has_write_only_queue) {
            let reason =
                "it has write-only queues; run `mqadmin updateTopic` with -p 6, and -r no lower than -w";
            shared.health.set_down(&place, reason);
        } else {
            shared.health.set_up(&place);
        }
        self.remove_feeds(&readable);
    }

    fn remove_feeds(&mut self, keep: &[&BrokerRoute]) {
        self.feeds.retain(|name, Entry { feed, .. }| {
            let is_kept = keep.iter().any(|broker| broker.name == *name);
            if !is_kept {
                feed.shared.health.set_up(&feed.place);
            }
            is_kept
        });
    }

    /// Returns whether all feeds are running, and a required topic has any.
    async fn start_feeds(&mut self) -> bool {
        let health = &self.shared.health;
        for Entry { feed, state, .. } in self.feeds.values_mut() {
            let session = match std::mem::replace(state, State::Running) {
                State::Running => continue,
                State::Registered(session) => *session,
                State::Stopped(error) => {
                    let refusal = error.filter(|error| error.code().is_some());
                    refusal.iter().for_each(|error| health.set_down(&feed.place, &error.to_string()));
                    match feed.member.register().await {
                        Ok(session) if self.is_ordered && !session.is_orderly => {
                            let command = topology::group_command(
                                &self.shared.client.config,
                                &self.subscribed.group,
                                true,
                            );
                            let reason = format!("the group is not orderly on this broker; run `{command}`");
                            health.set_down(&feed.place, &reason);
                            *state = State::Stopped(None);
                            continue;
                        }
                        // Only a successful poll shows that a refusal has ended.
                        Ok(session) if refusal.is_some() => session,
                        Ok(session) => {
                            health.set_up(&feed.place);
                            session
                        }
                        Err(error) => {
                            health.set_down(&feed.place, &error.to_string());
                            *state = State::Stopped(None);
                            continue;
                        }
                    }
                }
            };
            let feed = Arc::clone(feed);
            self.running.spawn(async move {
                let ended = feed.removed.run_until_cancelled(feed.run(&session)).await;
                (feed, ended)
            });
        }
        (!self.feeds.is_empty() || self.shared.names.is_optional(&self.subscribed))
            && self.feeds.values().all(|entry| matches!(entry.state, State::Running))
    }
}

fn readable_brokers(route: &Route) -> impl Iterator<Item = &BrokerRoute> {
    route.brokers.iter().filter(|broker| broker.readable_queues > 0)
}

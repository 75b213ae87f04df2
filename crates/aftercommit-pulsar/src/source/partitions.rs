//! The supervisors of a topic's partitions, which can become more while they are read.

use std::collections::HashMap;
use std::sync::Arc;

use aftercommit_core::BrokerError;
use futures_util::future::try_join_all;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::buffer::Shelf;
use super::health::Condition;
use super::session::{Session, Subscribed};
use super::supervisor::Supervisor;
use super::watermark::Frontier;
use crate::topology::{self, Topic};

pub(super) struct Crew {
    /// The topic as a whole.
    wanted: Subscribed,
    /// Another one that is read beside it, without partitions.
    beside: Option<Subscribed>,
    shelf: Arc<Shelf>,
    condition: Arc<Condition>,
    stop: CancellationToken,
    /// What stops each of them.
    running: HashMap<Topic, CancellationToken>,
    /// Ended at once when this is dropped.
    supervisors: JoinSet<Result<(), String>>,
}

impl Crew {
    /// Subscribes to all partitions, and to what is read beside them; fails if one of them cannot be subscribed now.
    pub(super) async fn open(
        wanted: Subscribed,
        beside: Option<Subscribed>,
        shelf: Arc<Shelf>,
        condition: Arc<Condition>,
        stop: CancellationToken,
    ) -> Result<Self, BrokerError> {
        let count = topology::exists(&wanted.config, &wanted.topic, &wanted.subscription).await?;
        let (running, supervisors) = (HashMap::new(), JoinSet::new());
        let mut crew = Self { wanted, beside, shelf, condition, stop, running, supervisors };
        crew.begin(crew.partitions(count)).await?;
        // Whoever is not let in there takes nothing here.
        crew.begin(crew.others(count)).await?;
        Ok(crew)
    }

    async fn begin(&mut self, parts: Vec<Subscribed>) -> Result<(), BrokerError> {
        let opening = parts.into_iter().map(|wanted| async {
            let session = Session::open(&wanted, &self.shelf, Frontier::default()).await?;
            Ok::<_, BrokerError>((wanted, session))
        });
        let opened: Vec<_> = try_join_all(opening).await?;
        for (wanted, session) in opened {
            self.start(wanted, Some(session));
        }
        Ok(())
    }

    /// Looks for other partitions now and then, until it is told to stop. `Err`: why what was settled last could not be
    /// told to the broker.
    pub(super) async fn run(mut self) -> Result<(), String> {
        let mut look = interval(self.wanted.config.partitions_refresh);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        look.reset();
        let stop = self.stop.clone();
        while stop.run_until_cancelled(look.tick()).await.is_some() {
            let looking = topology::partitions(&self.wanted.config, &self.wanted.topic);
            match stop.run_until_cancelled(looking).await {
                Some(Ok(Some(count))) => self.change(count),
                // Its supervisors say so, and wait for it.
                Some(Ok(None)) => {}
                Some(Err(error)) => tracing::debug!(%error, "the number of partitions is not known now"),
                None => break,
            }
        }
        let mut flushed = Ok(());
        while let Some(ended) = self.supervisors.join_next().await {
            flushed = flushed.and(ended.unwrap_or_else(|error| Err(error.to_string())));
        }
        self.condition.close();
        flushed
    }

    /// What to subscribe to where the topic has so many partitions.
    fn partitions(&self, count: u32) -> Vec<Subscribed> {
        let permits = permits(self.shelf.prefetch(), count);
        let part = |topic: Topic| Subscribed { topic, permits, ..self.wanted.clone() };
        match count {
            0 => vec![part(self.wanted.topic.clone())],
            count => (0..count).map(|number| part(self.wanted.topic.partition(number))).collect(),
        }
    }

    /// What is read beside them, as one of them.
    fn others(&self, count: u32) -> Vec<Subscribed> {
        let permits = permits(self.shelf.prefetch(), count);
        self.beside.iter().map(|other| Subscribed { permits, ..other.clone() }).collect()
    }

    fn change(&mut self, count: u32) {
        let parts = [self.partitions(count), self.others(count)].concat();
        self.running.retain(|topic, stop| {
            let stays = parts.iter().any(|part| part.topic == *topic);
            if !stays {
                tracing::info!(%topic, "no part of the source any more");
                stop.cancel();
            }
            stays
        });
        for part in parts {
            if !self.running.contains_key(&part.topic) {
                tracing::info!(topic = %part.topic, "a partition was added");
                self.start(part, None);
            }
        }
    }

    fn start(&mut self, wanted: Subscribed, first: Option<Session>) {
        let (topic, stop) = (wanted.topic.clone(), self.stop.child_token());
        if first.is_none() {
            self.condition.set_down(&topic, format!("{}: subscribing", topic.place()));
        }
        let supervisor = Supervisor {
            wanted,
            shelf: Arc::clone(&self.shelf),
            condition: Arc::clone(&self.condition),
            stop: stop.clone(),
        };
        self.supervisors.spawn(supervisor.run(first));
        self.running.insert(topic, stop);
    }
}

/// How many messages the broker may send ahead of what is read, for each partition. While the broker is told of
/// settlements, so many and more come whether there is room or not: few, but enough for a way there and back.
fn permits(prefetch: usize, partitions: u32) -> u32 {
    let share = u32::try_from(prefetch).unwrap_or(u32::MAX) / partitions.max(1);
    share.min(100).max(share / 2).max(1)
}

//! Keeps a backlog in every partition, and compares the effects with what was published.
//!
//! A message's number determines its partition and its key, as remainders.

use std::collections::btree_map::{BTreeMap, Entry};

use aftercommit_core::{Destination, Message, Outgoing, Publisher};
use futures_util::future::try_join_all;

use super::broker::OrderedBroker;
use super::database::PrivateDatabase;
use super::instance::SLOW_KEY;
use crate::checks::history::{self, Finding};
use crate::load;

/// Several times the prefetch of all instances.
const SIZE: usize = 2400;

pub(super) struct Backlog {
    publisher: Box<dyn Publisher>,
    db: PrivateDatabase,
    partitions: Vec<Destination>,
    keys: usize,
    /// The body of all messages, which differs for each source.
    pub(super) body: String,
    /// The number of messages of each partition.
    published: Vec<usize>,
    pub(super) applied: Vec<usize>,
    pub(super) applied_of_slow_key: usize,
    /// The messages in the order of their effects.
    effects: Vec<usize>,
    /// The instance that wrote the latest effect.
    pub(super) latest_instance: String,
}

impl Backlog {
    pub(super) async fn new(broker: &OrderedBroker, source: &str, db: PrivateDatabase) -> Self {
        let partitions = broker.partitions(source);
        Self {
            publisher: broker.declare(source).await,
            db,
            keys: broker.keys(),
            body: format!("\"a message of {source}\""),
            published: vec![0; partitions.len()],
            applied: vec![0; partitions.len()],
            applied_of_slow_key: 0,
            effects: Vec::new(),
            latest_instance: String::new(),
            partitions,
        }
    }

    /// Publishes at most one message of each key, so that their order does not depend on the publisher. Returns `false` if the
    /// backlog was full.
    pub(super) async fn refill(&mut self) -> bool {
        let (count, mut by_key) = (self.partitions.len(), BTreeMap::new());
        for partition in 0..count {
            for index in self.published[partition]..self.applied[partition] + SIZE / count {
                let number = index * count + partition;
                let Entry::Vacant(entry) = by_key.entry(self.key(number)) else { break };
                entry.insert(number);
                self.published[partition] += 1;
            }
        }
        let publishes = by_key.into_values().map(|number| self.publisher.publish(self.outgoing(number)));
        !try_join_all(publishes).await.expect("confirmed publishes").is_empty()
    }

    /// Publishes the latest applied messages again, behind the backlog.
    pub(super) async fn resend(&self) {
        for &number in self.effects.iter().rev().take(5) {
            self.publisher.publish(self.outgoing(number)).await.expect("a confirmed publish");
        }
    }

    fn outgoing(&self, number: usize) -> Outgoing {
        let message = Message::new(self.body.clone()).with_id(load::id(number)).with_key(self.key(number));
        Outgoing::new(self.partitions[number % self.partitions.len()].clone(), message)
    }

    /// Returns the number of new effects.
    pub(super) async fn read_effects(&mut self) -> usize {
        let rows = self.db.take_effects().await;
        for (id, instance) in &rows {
            let number = load::number(id).expect("a soak id");
            self.applied[number % self.partitions.len()] += 1;
            self.applied_of_slow_key += usize::from(self.key(number) == SLOW_KEY);
            self.effects.push(number);
            self.latest_instance.clone_from(instance);
        }
        rows.len()
    }

    pub(super) fn total(&self) -> usize {
        self.published.iter().sum()
    }

    pub(super) fn reordered(&self) -> Vec<Finding> {
        history::in_order(self.effects.iter().map(|&number| (number, self.key(number))))
    }

    pub(super) fn lost_or_duplicated(&self) -> Vec<Finding> {
        let numbers = |(partition, &published)| (partition..).step_by(self.partitions.len()).take(published);
        history::once(&self.published.iter().enumerate().flat_map(numbers).collect(), &self.effects)
    }

    /// Where there are several partitions, the first has only the slow key, whose backlog then fills the prefetch at once.
    fn key(&self, number: usize) -> String {
        let count = self.partitions.len();
        if count > 1 && number.is_multiple_of(count) {
            SLOW_KEY.to_owned()
        } else {
            format!("key-{}", number % self.keys)
        }
    }
}

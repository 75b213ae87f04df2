//! Routes messages with a copy of the broker's routes. The statement that inserts them checks that the copy is current.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use aftercommit_core::driver::binding_key::matches;
use aftercommit_core::driver::message;
use aftercommit_core::{Destination, Message, Origin, StoreError};
use aftercommit_queue::Routed;
use parking_lot::Mutex;

use super::client::Client;
use super::error::unless_unmigrated;

/// An expression that identifies a live database. A restored copy has the same rows, but another start time or name.
pub(crate) const DATABASE: &str =
    "concat((extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, ' ', current_database())";

/// An expression that changes with the database and with everything that decides where a message goes.
pub(super) fn fingerprint() -> String {
    format!(
        "concat({DATABASE}, ' ', (SELECT closed_at IS NULL FROM {{schema}}.aftercommit_queue_broker), \
         ' ', (SELECT sum(hashtextextended(name, 0)) FROM {{schema}}.aftercommit_queue_queues), \
         ' ', (SELECT sum(hashtextextended(name, 0)) FROM {{schema}}.aftercommit_queue_exchanges), \
         ' ', (SELECT sum(hashtextextended(queue, hashtextextended(key, hashtextextended(exchange, 0)))) \
             FROM {{schema}}.aftercommit_queue_routes))"
    )
}

/// `insert.sql` for a query with the columns `number`, `first_queue`, `last_queue`, `envelope`, `key` and `body`. It still has
/// the placeholder `{schema}`.
pub(crate) fn insert(given: &str) -> String {
    include_str!("insert.sql").replace("{fingerprint}", &fingerprint()).replace("{given}", given)
}

/// The routes at one time.
#[derive(Default)]
pub(crate) struct Routing {
    /// Empty if the tables do not exist.
    pub(crate) fingerprint: String,
    /// The value of [`DATABASE`] on the broker's own connections.
    pub(crate) database: String,
    pub(crate) is_open: bool,
    queues: HashSet<String>,
    exchanges: HashMap<String, Exchange>,
}

#[derive(Default)]
struct Exchange {
    /// The queues of each key without a wildcard.
    exact: HashMap<String, Vec<String>>,
    /// Each other key, and its queue.
    patterns: Vec<(String, String)>,
}

impl Routing {
    async fn read(client: &Client) -> Result<Self, StoreError> {
        let sql = format!(
            "SELECT 'broker', {}, {DATABASE}, (closed_at IS NULL)::text FROM aftercommit_queue_broker \
             UNION ALL SELECT 'queue', name, '', '' FROM aftercommit_queue_queues \
             UNION ALL SELECT 'exchange', name, '', '' FROM aftercommit_queue_exchanges \
             UNION ALL SELECT 'route', exchange, key, queue FROM aftercommit_queue_routes",
            client.fill(&fingerprint())
        );
        let rows: Vec<(String, String, String, String)> =
            unless_unmigrated(client.read("reading the routes", &sql).await)?;
        let mut routing = Self::default();
        for (kind, first, second, third) in rows {
            match &*kind {
                "broker" => {
                    routing.fingerprint = first;
                    routing.database = second;
                    routing.is_open = third == "true";
                }
                "queue" => drop(routing.queues.insert(first)),
                "exchange" => drop(routing.exchanges.entry(first).or_default()),
                _ => routing.exchanges.entry(first).or_default().bind(second, third),
            }
        }
        Ok(routing)
    }

    /// Returns the queues that get a message, or why there is none.
    pub(crate) fn queues_of(&self, destination: &Destination) -> Result<Vec<&str>, Routed> {
        let Destination { name, routing_key } = destination;
        if name.is_empty() {
            return self.queues.get(routing_key).map(|queue| vec![queue.as_str()]).ok_or(Routed::NoRoute);
        }
        let exchange = self.exchanges.get(name).ok_or(Routed::NoExchange)?;
        let exact = exchange.exact.get(routing_key).into_iter().flatten();
        let matching = exchange.patterns.iter().filter(|(pattern, _)| matches(pattern, routing_key));
        let queues: BTreeSet<&str> =
            exact.chain(matching.map(|(_, queue)| queue)).map(String::as_str).collect();
        if queues.is_empty() { Err(Routed::NoRoute) } else { Ok(queues.into_iter().collect()) }
    }
}

impl Exchange {
    fn bind(&mut self, key: String, queue: String) {
        if key.contains(['*', '#']) {
            self.patterns.push((key, queue));
        } else {
            self.exact.entry(key).or_default().push(queue);
        }
    }
}

/// The routing that a broker handle has last read.
#[derive(Default)]
pub(super) struct RoutingCache(Mutex<Option<Arc<Routing>>>);

impl RoutingCache {
    pub(super) async fn get(&self, client: &Client) -> Result<Arc<Routing>, StoreError> {
        if let Some(known) = self.0.lock().clone() {
            return Ok(known);
        }
        let routing = Arc::new(Routing::read(client).await?);
        if !routing.fingerprint.is_empty() {
            *self.0.lock() = Some(Arc::clone(&routing));
        }
        Ok(routing)
    }

    /// `current` is the database's fingerprint, if that is known.
    pub(super) fn forget_unless(&self, current: Option<&str>) {
        self.0.lock().take_if(|known| Some(known.fingerprint.as_str()) != current);
    }
}

/// Where the messages of one `insert.sql` go.
#[derive(Default)]
pub(crate) struct Copies<'a> {
    /// Each distinct list of queues, one after another.
    pub(crate) queues: Vec<&'a str>,
    /// For each message, the bounds of its list as SQL subscripts.
    pub(crate) first_queues: Vec<i32>,
    pub(crate) last_queues: Vec<i32>,
    /// The size of all copies.
    pub(crate) bytes: usize,
    lists: HashMap<Vec<&'a str>, [i32; 2]>,
}

impl<'a> Copies<'a> {
    /// The size of a message's copies. Even an empty message has a row and an index entry in each queue.
    pub(crate) const fn weight(size: usize, queues: &[&str]) -> usize {
        const ROW_OVERHEAD: usize = 256;
        size.saturating_add(ROW_OVERHEAD).saturating_mul(queues.len())
    }

    /// Adds a message.
    pub(crate) fn add(&mut self, size: usize, queues: Vec<&'a str>) {
        let subscript = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        self.bytes += Self::weight(size, &queues);
        let [first, last] = *self.lists.entry(queues).or_insert_with_key(|queues| {
            let first = subscript(self.queues.len() + 1);
            self.queues.extend(queues);
            [first, subscript(self.queues.len())]
        });
        self.first_queues.push(first);
        self.last_queues.push(last);
    }
}

/// Leaves out what an earlier broker has added to the message.
pub(crate) fn as_delivered(sent: Message, destination: &Destination) -> Message {
    let mut message = Message::default();
    message.id = sent.id;
    message.event_type = sent.event_type;
    message.schema_version = sent.schema_version;
    message.aggregate_id = sent.aggregate_id;
    message.trace_id = sent.trace_id;
    message.correlation_id = sent.correlation_id;
    message.occurred_at = sent.occurred_at;
    message.key = sent.key;
    message.headers = sent.headers;
    message.native = sent.native;
    message.body = sent.body;
    message.origin =
        Origin { routing_key: Some(destination.routing_key.clone()), ..Origin::new(&*destination.name) };
    message
}

/// The column `envelope` of a message from [`as_delivered`].
pub(crate) fn envelope(message: &Message) -> String {
    message::json::encode(message)
}

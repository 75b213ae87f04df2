//! The broker and database file that survive a crash, and the checks on their final state.

use std::collections::BTreeMap;
use std::sync::Arc;

use aftercommit_conformance::inbox::{Books as _, Ledger};
use aftercommit_core::{Broker as _, Destination, FailureStorage, Message, Outgoing, Subscription};
use aftercommit_integration_tests::books::SqliteBooks;
use aftercommit_memory::MemoryBroker;
use aftercommit_sql::SqliteInbox;
use tokio::runtime::{Builder, Runtime};

pub(crate) const CONSUMER: &str = "billing";
const QUEUE: &str = "orders";

/// Always fails and is dead-lettered after its last attempt.
pub(crate) const BAD: &str = "bad";
/// Fails once in each run.
pub(crate) const FLAKY: &str = "wobbly";
/// Does not decode.
pub(crate) const POISON: &str = "poison";

const APPLIED: [&str; 5] = ["one", "two", "three", "four", FLAKY];

pub(crate) struct World {
    pub(crate) server: MemoryBroker,
    pub(crate) ledger: Arc<dyn Ledger<SqliteInbox>>,
    pub(crate) subscription: Subscription,
}

impl World {
    /// A broker with all messages in its queue, and an empty database.
    pub(crate) fn new(failures: FailureStorage) -> Self {
        let server = MemoryBroker::new();
        let mut subscription = Subscription::new(CONSUMER, QUEUE).unwrap();
        subscription.failures = failures;
        let ledger = runtime().block_on(async {
            server.declare(&subscription).await.unwrap();
            let publisher = server.publisher().await.unwrap();
            let to = Destination::new("").with_routing_key(QUEUE);
            for id in ["one", "two", "one", BAD, FLAKY, POISON, "three", "two", "four"] {
                let message = Message::new(id).with_id(id);
                publisher.publish(Outgoing::new(to.clone(), message)).await.unwrap();
            }
            SqliteBooks.open("crash").await.unwrap()
        });
        Self { server, ledger, subscription }
    }

    pub(crate) async fn is_drained(&self) -> bool {
        self.server.depth(QUEUE).unwrap().total() == 0 && self.ledger.waiting().await.unwrap() == 0
    }

    /// Asserts one effect per id, no loss and an empty queue.
    pub(crate) fn check(&self, context: &str) {
        assert!(runtime().block_on(self.is_drained()), "messages are left: {context}");
        let effects = runtime().block_on(self.ledger.effects()).unwrap();
        let mut count: BTreeMap<String, usize> = BTreeMap::new();
        for effect in effects {
            *count.entry(String::from_utf8(effect.id).unwrap()).or_default() += 1;
        }
        let once: BTreeMap<_, _> = APPLIED.iter().map(|id| ((*id).to_owned(), 1)).collect();
        assert_eq!(count, once, "effects: {context}");
        // A duplicate dead letter is allowed at the broker; a missing one is a lost message.
        let letters = runtime().block_on(self.letters());
        assert!(letters.len() == 2 || self.subscription.has_failures_at_broker(), "{letters:?}: {context}");
        for id in [BAD, POISON] {
            assert!(letters.iter().any(|letter| letter == id), "{id} not in {letters:?}: {context}");
        }
        assert!(letters.iter().all(|id| [BAD, POISON].contains(&id.as_str())), "{letters:?}: {context}");
    }

    async fn letters(&self) -> Vec<String> {
        if !self.subscription.has_failures_at_broker() {
            let id = |letter: Message| String::from_utf8(letter.id.unwrap().to_vec()).unwrap();
            return self.ledger.dead_letters().await.unwrap().into_iter().map(id).collect();
        }
        let connection = self.server.connect();
        let mut source = connection.dead_letters(&self.subscription).await.unwrap();
        let dead = connection.dead_letter(&self.subscription).routing_key;
        let mut letters = Vec::new();
        while letters.len() < self.server.depth(&dead).unwrap().total() {
            for delivery in source.recv(10).await.unwrap() {
                letters.push(String::from_utf8(delivery.message.id.as_deref().unwrap().to_vec()).unwrap());
            }
        }
        connection.abandon();
        letters
    }
}

/// Single-threaded, so that runs vary little and dropping the runtime stops all tasks at once.
pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

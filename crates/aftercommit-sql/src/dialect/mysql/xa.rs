//! The statements of a handler's XA transaction. [`transaction`](super::transaction) explains them.

use aftercommit_core::{ConsumerName, MessageId};

use super::syntax::{of_messages, text};
use crate::executor::list;

#[derive(Clone, Copy)]
pub(super) struct Transaction {
    token: i64,
    /// How many claims were inserted and not unclaimed.
    pub(super) held: usize,
    /// Whether an id had a record already.
    pub(super) has_duplicate: bool,
}

impl Transaction {
    pub(super) fn new() -> Self {
        Self { token: rand::random_range(1..=i64::MAX), held: 0, has_duplicate: false }
    }

    /// No two transactions share an id, because a replica may apply them concurrently.
    pub(super) fn xa(self, verb: &str) -> String {
        format!("XA {verb} 'aftercommit-{:x}'", self.token)
    }

    /// Rows are inserted in the order of the ids, which are sorted, so claims do not deadlock. A duplicate sets the last insert id of the
    /// response. `INSERT IGNORE` would also skip a row for other reasons, and its message would be lost.
    pub(super) fn claim(self, consumer: &ConsumerName, ids: &[&MessageId]) -> String {
        let consumer = text(consumer.as_str());
        format!(
            "INSERT INTO {{messages}} (consumer_name, message_id, claim_token) VALUES {} \
             ON DUPLICATE KEY UPDATE claim_token = claim_token + 0 * last_insert_id(1)",
            list(ids.iter().map(|id| format!("({consumer}, {}, {})", text(id.as_str()), self.token)))
        )
    }

    pub(super) fn holds(self, consumer: &ConsumerName, ids: &[&MessageId]) -> String {
        format!("{} AND claim_token = {}", of_messages(consumer, ids), self.token)
    }

    /// Fails with [`OUT_OF_RANGE`](super::fault::OUT_OF_RANGE) if a claim is missing or commits are not durable, so that a COMMIT in the
    /// same query does not run.
    pub(super) fn proof(self, consumer: &ConsumerName, ids: &[&MessageId], is_durable: &str) -> String {
        format!(
            "SELECT ~0 + (count(*) <> {} OR {is_durable} = 0) INTO @aftercommit FROM {{messages}} WHERE {} LIMIT 1",
            ids.len(),
            self.holds(consumer, ids)
        )
    }
}

//! The statements of a handler's transaction. [`transaction`](super::transaction) explains them.

use std::fmt::Display;

use aftercommit_core::{ConsumerName, MessageId};
use aftercommit_inbox::driver::store::InboxRecord;

use super::options::MySqlInboxOptions;
use super::statements::COMMIT;
use super::syntax::{DIALECT, text};
use crate::executor::{list, or_null};
use crate::names::Tables;
use crate::session::untyped;

/// Only the transaction that has created the savepoint can release it.
pub(super) const SAVEPOINT: &str = "SAVEPOINT aftercommit";
pub(super) const RELEASE: &str = "RELEASE SAVEPOINT aftercommit";

pub(super) const PREPARED_CLAIM: &str = "EXECUTE aftercommit_claim USING @aftercommit_consumer, @aftercommit_id, \
    @aftercommit_type, @aftercommit_claim, @aftercommit_token";
pub(super) const PREPARED_PROOF: &str =
    "EXECUTE aftercommit_proof USING @aftercommit_consumer, @aftercommit_id, @aftercommit_token";

#[derive(Clone, Copy)]
pub(super) struct Transaction {
    token: i64,
    pub(super) is_plain: bool,
    /// Whether a handler could commit the claims, which are therefore unfinished until it has returned.
    pub(super) has_unfinished: bool,
    /// How many claims were inserted and not unclaimed.
    pub(super) held: usize,
    /// Whether an id had a record already.
    pub(super) has_duplicate: bool,
}

impl Transaction {
    pub(super) fn new(options: &MySqlInboxOptions) -> Self {
        let is_plain = options.is_plain;
        let has_unfinished = options.is_plain && options.handlers_may_commit;
        // A duplicate's claim writes the smaller numbers.
        Self {
            token: rand::random_range(3..=i64::MAX),
            is_plain,
            has_unfinished,
            held: 0,
            has_duplicate: false,
        }
    }

    /// No two transactions share an id, because a replica may apply them concurrently.
    pub(super) fn xa(self, verb: &str) -> String {
        format!("XA {verb} 'aftercommit-{:x}'", self.token)
    }

    /// The access mode is that of later transactions, so a handler that ends this one usually cannot write any more. The savepoint
    /// precedes every write, which keeps it out of the binary log.
    pub(super) fn begin(self) -> Vec<String> {
        if !self.is_plain {
            return vec![self.xa("START")];
        }
        ["START TRANSACTION", "SET SESSION TRANSACTION READ ONLY", SAVEPOINT].map(str::to_owned).into()
    }

    /// The last of these statements commits. With `is_followed`, [`follow`](Self::follow) comes next.
    pub(super) fn commit(self, is_followed: bool) -> Vec<String> {
        match (self.is_plain, is_followed) {
            (false, _) => vec![self.xa("END"), self.xa("COMMIT") + " ONE PHASE"],
            (true, false) => vec![COMMIT.to_owned()],
            (true, true) => vec!["COMMIT AND CHAIN NO RELEASE".to_owned()],
        }
    }

    /// Begins this transaction directly after the commit of another.
    pub(super) fn follow(self) -> String {
        if self.is_plain { SAVEPOINT.to_owned() } else { self.xa("START") }
    }

    /// The token of a claim whose handler has not finished.
    const fn unfinished(self) -> i64 {
        if self.has_unfinished { -self.token } else { self.token }
    }

    fn rows(self, consumer: &ConsumerName, records: &[InboxRecord]) -> String {
        let consumer = text(consumer.as_str());
        let token = self.unfinished();
        let row = |record: &InboxRecord| {
            format!("({consumer}, {}, {}, {token})", text(record.id.as_str()), event_type(record))
        };
        list(records.iter().map(row))
    }

    pub(super) fn claim(self, consumer: &ConsumerName, records: &[InboxRecord]) -> String {
        claim(&self.rows(consumer, records), self.token)
    }

    /// Assigns the arguments of [`PREPARED_CLAIM`] and [`PREPARED_PROOF`], as part of a SET.
    pub(super) fn arguments(self, consumer: &ConsumerName, record: &InboxRecord) -> String {
        let [consumer, id] = [consumer.as_str(), record.id.as_str()].map(text);
        format!(
            "@aftercommit_consumer = {consumer}, @aftercommit_id = {id}, @aftercommit_type = {}, \
             @aftercommit_claim = {}, @aftercommit_token = {}",
            event_type(record),
            self.unfinished(),
            self.token
        )
    }

    /// Returns the ids of this transaction's claims and of other unfinished ones, each with whether it is this transaction's. The limit
    /// overrides `sql_select_limit`.
    pub(super) fn read_claims(self, consumer: &ConsumerName, ids: &[&MessageId]) -> String {
        let is_own = self.is_own();
        format!(
            "SELECT message_id, {is_own} FROM {{messages}} WHERE {} AND ({is_own} OR claim_token < 0) LIMIT {}",
            DIALECT.of_messages(consumer, ids),
            ids.len()
        )
    }

    /// Turns claims into inbox records, unless the transaction has ended. XA needs no statement for that.
    pub(super) fn finish(self, consumer: &ConsumerName, ids: &[&MessageId]) -> Vec<String> {
        if !self.is_plain {
            return Vec::new();
        }
        let change = format!("if(claim_token = {}, {}, claim_token)", self.unfinished(), self.token);
        let records = (self.has_unfinished && !ids.is_empty())
            .then(|| upsert(&self.rows(consumer, &untyped(ids)), &change));
        std::iter::once(RELEASE.to_owned()).chain(records).collect()
    }

    fn is_own(self) -> String {
        format!("abs(claim_token) = {}", self.token)
    }

    pub(super) fn holds(self, consumer: &ConsumerName, ids: &[&MessageId]) -> String {
        format!("{} AND {}", DIALECT.of_messages(consumer, ids), self.is_own())
    }

    pub(super) fn holds_unfinished(self, consumer: &ConsumerName, id: &MessageId) -> String {
        format!("{} AND claim_token = {}", DIALECT.of_messages(consumer, &[id]), self.unfinished())
    }

    /// Fails with [`OUT_OF_RANGE`](super::fault::OUT_OF_RANGE) if a record is missing or `may_commit` is false, so that a COMMIT in the
    /// same query does not run.
    pub(super) fn proof(self, consumer: &ConsumerName, ids: &[&MessageId], may_commit: &str) -> String {
        proof(&DIALECT.of_messages(consumer, ids), ids.len(), self.token, may_commit)
    }
}

fn event_type(record: &InboxRecord) -> String {
    or_null(record.event_type.as_deref().map(text))
}

/// Prepares the claim and the proof of one message, which saves the server about a seventh of a small transaction. SQL's EXECUTE can be
/// part of a longer query, unlike the protocol's.
pub(super) fn prepare(tables: &Tables, may_commit: &str) -> Vec<String> {
    let proof = proof("consumer_name = ? AND message_id = ?", 1, '?', may_commit);
    let statements = [("claim", claim("(?, ?, ?, ?)", '?')), ("proof", proof)].map(|(name, sql)| {
        [
            format!("SET @aftercommit = CONVERT({} USING utf8mb4)", text(&tables.fill(&sql))),
            format!("PREPARE aftercommit_{name} FROM @aftercommit"),
        ]
    });
    statements.concat()
}

/// Inserts the claims, and makes the `change` to those that exist.
///
/// Rows are inserted in the order of the ids, which are sorted, so claims do not deadlock. `INSERT IGNORE` would also skip a row for
/// other reasons, and its message would be lost. An UPDATE of several rows may scan and lock the records of other transactions.
fn upsert(rows: &str, change: &str) -> String {
    format!(
        "INSERT INTO {{messages}} (consumer_name, message_id, event_type, claim_token) VALUES {rows} \
         ON DUPLICATE KEY UPDATE claim_token = {change}"
    )
}

/// It affects one row per id unless another transaction has claimed one. That row's token is changed, keeping its sign, because only a
/// changed row counts as two whatever the pool's flags. The response's last insert id cannot tell: a trigger on the table resets it.
fn claim(rows: &str, token: impl Display) -> String {
    let changed = "if(claim_token < 0, -1, 1) * if(abs(claim_token) = 1, 2, 1)";
    upsert(rows, &format!("if(abs(claim_token) = {token}, claim_token, {changed})"))
}

fn proof(rows: &str, count: usize, token: impl Display, may_commit: &str) -> String {
    format!(
        "SELECT ~0 + (count(*) <> {count} OR ({may_commit}) = 0) INTO @aftercommit FROM {{messages}} WHERE {rows} AND claim_token = {token} LIMIT 1"
    )
}

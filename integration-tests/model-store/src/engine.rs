//! What a statement runs against: the tables, the time and its connection's transaction.

use std::time::Duration;

use aftercommit_core::{ConsumerName, FailureClass};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::audit::{AuditEntry, Discarded};
use aftercommit_inbox::driver::control::facts::RecordedLoss;
use aftercommit_inbox::driver::control::{Activity, Instance, Pause};
use aftercommit_inbox::driver::deployment::Deployment;
use aftercommit_inbox::driver::failures::{KeyId, Trigger};
use aftercommit_inbox::retention::MAX_AGE;
use time::OffsetDateTime;

use crate::ClientId;
use crate::error::{ConnectionId, Error, Executed};
use crate::rows::{
    AttemptRow, FailureRow, KeyRow, LeaseRow, MessageKey, RecordRow, RetentionRow, SourceKey, SourceRow,
};
use crate::table::{Execution, Table, Transactional};

/// A committed change, or a lost write. A stored message without an id has an empty `id`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A [business write](crate::Connection::write).
    Write {
        /// What the handler wrote.
        value: String,
    },
    /// A business write failed, or was rolled back because its connection ended.
    WriteLost {
        /// What the handler wrote.
        value: String,
        /// Whether the transaction was idle for too long.
        timed_out: bool,
    },
    /// An inbox record was inserted.
    Record {
        /// The message id.
        id: String,
    },
    /// An inbox record was deleted.
    Pruned {
        /// The message id.
        id: String,
    },
    /// A failure counter was incremented.
    FailureCounted {
        /// The message id.
        id: String,
        /// The counter's new value.
        count: u32,
    },
    /// A start counter was incremented, reset or deleted.
    StartsChanged {
        /// The message id.
        id: String,
        /// The counter's new value.
        count: u32,
    },
    /// The attempt of a failure row that was just stored is provisional.
    Provisional {
        /// The message id.
        id: String,
    },
    /// A dead letter will no longer run again by itself.
    Kept {
        /// The message id.
        id: String,
    },
    /// A consumer made a retry or dead letter due by itself.
    AutoReplayed {
        /// The message id.
        id: String,
    },
    /// A failure row was inserted, or its state or attempts changed.
    Stored {
        /// The message id.
        id: String,
        /// The new state.
        state: State,
        /// The failures since the first delivery or the last replay.
        attempts: u32,
        /// The class of the last failure.
        class: Option<FailureClass>,
    },
    /// A failure row was deleted.
    Removed {
        /// The message id.
        id: String,
    },
    /// A message's lease was granted.
    LeaseAcquired {
        /// The message id.
        id: String,
        /// Whether the previous lease expired without being released.
        is_takeover: bool,
    },
}

/// The transaction of one connection. Without BEGIN, it lasts for one statement.
#[derive(Default)]
pub(crate) struct Transaction {
    /// The time of BEGIN.
    pub(crate) began_at: Option<OffsetDateTime>,
    pub(crate) has_failed: bool,
    /// Whether the store began it for handlers.
    pub(crate) is_marked: bool,
    pub(crate) lock_timeout: Option<Duration>,
    /// The numbers of the executions that created the savepoints.
    savepoints: Vec<u64>,
    pub(crate) writes: Vec<(u64, String)>,
}

#[derive(Default)]
pub(crate) struct Engine {
    pub(crate) records: Table<MessageKey, RecordRow>,
    pub(crate) archive: Table<(MessageKey, OffsetDateTime), ()>,
    pub(crate) attempts: Table<MessageKey, AttemptRow>,
    pub(crate) leases: Table<MessageKey, LeaseRow>,
    /// By consumer and aggregate: the last applied number, and the sources that have advanced it.
    pub(crate) sequences: Table<(ConsumerName, String), (i64, Vec<String>)>,
    pub(crate) failures: Table<i64, FailureRow>,
    pub(crate) failures_by_fingerprint: Table<String, i64>,
    pub(crate) failures_by_key: Table<(KeyId, i64), ()>,
    /// The sequence of the failure table's ids, which no rollback resets.
    pub(crate) failure_ids: i64,
    pub(crate) keys: Table<KeyId, KeyRow>,
    pub(crate) retention: Table<ConsumerName, RetentionRow>,
    /// By source and instance.
    pub(crate) sources: Table<(SourceKey, String), SourceRow>,
    pub(crate) pauses: Table<ConsumerName, Pause>,
    pub(crate) deployments: Table<[String; 3], Deployment>,
    /// By consumer and source.
    pub(crate) successes: Table<(ConsumerName, String), OffsetDateTime>,
    /// By consumer, source and instance.
    pub(crate) instances: Table<[String; 3], Instance>,
    /// By consumer, source and minute.
    pub(crate) activity: Table<(String, String, i64), Activity>,
    /// By consumer, source, partition and first offset.
    pub(crate) losses: Table<([String; 3], i64), RecordedLoss>,
    pub(crate) rebuilds: Table<MessageKey, ()>,
    pub(crate) audit: Table<i64, AuditEntry>,
    /// The sequence of the audit log's ids, which no rollback resets.
    pub(crate) audit_ids: i64,
    /// By change and number.
    pub(crate) discards: Table<(i64, u64), Discarded>,
    pub(crate) transaction: Transaction,
    pub(crate) observer: Option<Box<dyn Fn(ClientId, Change) + Send + Sync>>,
    /// The connections that have released locks since the server last resumed their waiters.
    pub(crate) released: Vec<ConnectionId>,
    /// How often the server has become unavailable.
    pub(crate) restarts: u32,
    execution: Execution,
    timestamp: Option<OffsetDateTime>,
}

impl Engine {
    /// Whether the inbox has the record of a message with this key and event type.
    pub(crate) fn has_record(&self, key: &MessageKey, event_type: Option<&str>) -> bool {
        self.records.get(key).is_some_and(|row| row.record.matches(event_type))
    }

    fn each_table(&mut self, mut visit: impl FnMut(&mut dyn Transactional)) {
        visit(&mut self.records);
        visit(&mut self.archive);
        visit(&mut self.attempts);
        visit(&mut self.leases);
        visit(&mut self.sequences);
        visit(&mut self.failures);
        visit(&mut self.failures_by_fingerprint);
        visit(&mut self.failures_by_key);
        visit(&mut self.keys);
        visit(&mut self.retention);
        visit(&mut self.sources);
        visit(&mut self.pauses);
        visit(&mut self.deployments);
        visit(&mut self.successes);
        visit(&mut self.instances);
        visit(&mut self.activity);
        visit(&mut self.losses);
        visit(&mut self.rebuilds);
        visit(&mut self.audit);
        visit(&mut self.discards);
    }

    /// Starts an execution.
    pub(crate) fn enter(&mut self, connection: ConnectionId, timestamp: OffsetDateTime) {
        let execution = Execution { connection, number: self.execution.number + 1 };
        (self.execution, self.timestamp) = (execution, Some(timestamp));
        self.each_table(|table| table.enter(execution));
    }

    /// When the server received the statement, which is before any wait for a lock.
    pub(crate) fn now(&self) -> OffsetDateTime {
        self.timestamp.unwrap_or(OffsetDateTime::UNIX_EPOCH)
    }

    pub(crate) fn after(&self, delay: Duration) -> OffsetDateTime {
        self.now() + interval(delay)
    }

    pub(crate) fn ago(&self, age: Duration) -> OffsetDateTime {
        self.now() - interval(age)
    }

    /// Zero for a time in the past.
    pub(crate) fn until(&self, time: OffsetDateTime) -> Duration {
        (time - self.now()).try_into().unwrap_or_default()
    }

    /// Begins a transaction unless one is open, and returns its time.
    pub(crate) fn begin(&mut self) -> OffsetDateTime {
        let now = self.now();
        *self.transaction.began_at.get_or_insert(now)
    }

    pub(crate) fn expect_not_failed(&self) -> Executed {
        if self.transaction.has_failed { Err(Error::FailedTransaction.into()) } else { Ok(()) }
    }

    /// Fails unless the transaction that the store began for handlers is still usable.
    pub(crate) fn expect_intact(&self) -> Executed {
        self.expect_not_failed()?;
        if self.transaction.is_marked { Ok(()) } else { Err(Error::EndedTransaction.into()) }
    }

    pub(crate) fn write(&mut self, value: String) {
        self.transaction.writes.push((self.execution.number, value));
    }

    pub(crate) fn savepoint(&mut self) -> Executed {
        self.expect_not_failed()?;
        self.transaction.savepoints.push(self.execution.number);
        Ok(())
    }

    pub(crate) fn release_savepoint(&mut self) -> Executed {
        self.expect_not_failed()?;
        self.transaction.savepoints.pop().ok_or(Error::NoSavepoint)?;
        Ok(())
    }

    pub(crate) fn roll_back_savepoint(&mut self) -> Executed {
        let savepoint = self.transaction.savepoints.pop().ok_or(Error::NoSavepoint)?;
        self.roll_back_from(savepoint);
        self.transaction.has_failed = false;
        Ok(())
    }

    /// Discards the changes of a statement that will run again.
    pub(crate) fn undo_statement(&mut self) {
        self.undo(self.execution.number);
    }

    /// After an error, PostgreSQL releases the locks at once, without waiting for ROLLBACK.
    pub(crate) fn fail(&mut self) {
        if self.transaction.began_at.is_none() {
            return self.roll_back();
        }
        self.roll_back_from(self.transaction.savepoints.last().copied().unwrap_or(0));
        self.transaction.has_failed = true;
    }

    pub(crate) fn roll_back(&mut self) {
        self.roll_back_from(0);
        self.transaction = Transaction::default();
    }

    pub(crate) fn commit(&mut self) {
        if self.transaction.has_failed {
            return self.roll_back();
        }
        let Transaction { writes, .. } = std::mem::take(&mut self.transaction);
        if let Some(observer) = &self.observer {
            let observe = &|change| observer(self.execution.connection.1, change);
            writes.into_iter().for_each(|(_, value)| observe(Change::Write { value }));
            self.report_changes(observe);
        }
        self.release(0);
    }

    pub(crate) fn report_lost(
        &self,
        client: ClientId,
        values: impl IntoIterator<Item = String>,
        timed_out: bool,
    ) {
        if let Some(observer) = &self.observer {
            for value in values {
                observer(client, Change::WriteLost { value, timed_out });
            }
        }
    }

    fn undo(&mut self, from: u64) {
        self.transaction.writes.retain(|(number, _)| *number < from);
        self.each_table(|table| table.undo(from));
    }

    fn release(&mut self, from: u64) {
        self.each_table(|table| table.release(from));
        self.released.push(self.execution.connection);
    }

    fn roll_back_from(&mut self, from: u64) {
        self.undo(from);
        self.release(from);
    }

    fn report_changes(&self, observe: &dyn Fn(Change)) {
        for ((_, id), old, new) in self.records.changes() {
            match (old, new) {
                (None, Some(_)) => observe(Change::Record { id: id.to_string() }),
                (Some(_), None) => observe(Change::Pruned { id: id.to_string() }),
                _ => {}
            }
        }
        let is_replay = |old: Option<&FailureRow>, new: &FailureRow| {
            let added = &new.history[old.map_or(0, |old| old.history.len()).min(new.history.len())..];
            added.iter().any(|item| item.reason.is_some())
        };
        // An automatic replay restores a counter that its dead letter had reset.
        let has_replay =
            self.failures.changes().any(|(_, old, new)| new.is_some_and(|new| is_replay(old, new)));
        for ((_, id), old, new) in self.attempts.changes() {
            if let Some(new) =
                new.filter(|new| !has_replay && new.failures > old.map_or(0, |old| old.failures))
            {
                observe(Change::FailureCounted { id: id.to_string(), count: new.failures });
            }
            let [before, count] = [old, new].map(|row| row.map_or(0, |row| row.starts));
            if count != before {
                observe(Change::StartsChanged { id: id.to_string(), count });
            }
        }
        for (_, old, new) in self.failures.changes() {
            match (old, new) {
                (Some(old), None) => observe(Change::Removed { id: old.message_id_text() }),
                (_, Some(new)) if is_replay(old, new) => {
                    observe(Change::AutoReplayed { id: new.message_id_text() })
                }
                (_, Some(new @ &FailureRow { state, attempts, class, .. }))
                    if old.is_none_or(|old| (old.state, old.attempts) != (state, attempts)) =>
                {
                    observe(Change::Stored { id: new.message_id_text(), state, attempts, class });
                }
                (Some(old), Some(new))
                    if !new.is_waiting() && old.trigger.is_some() && new.trigger.is_none() =>
                {
                    observe(Change::Kept { id: new.message_id_text() });
                }
                _ => {}
            }
            let is_provisional = new.is_some_and(|row| row.trigger == Some(Trigger::Traffic));
            let outcome = |row: &FailureRow| (row.attempts, row.state, row.trigger.clone());
            let has_failed = old.map(outcome) != new.map(outcome);
            if let Some(new) = new.filter(|_| is_provisional && has_failed) {
                observe(Change::Provisional { id: new.message_id_text() });
            }
        }
        // An acquisition that has waited for a completion inserts a lease, but is not granted it.
        for ((_, id), old, new) in self.leases.changes().filter(|(key, ..)| !self.records.contains(key)) {
            if let Some(new) = new.filter(|new| new.attempts > old.map_or(0, |old| old.attempts)) {
                observe(Change::LeaseAcquired { id: id.to_string(), is_takeover: new.taken_from.is_some() });
            }
        }
    }
}

/// The SQL stores round intervals to milliseconds.
fn interval(duration: Duration) -> Duration {
    let rounded = duration.min(MAX_AGE) + Duration::from_micros(500);
    Duration::new(rounded.as_secs(), rounded.subsec_millis() * 1_000_000)
}

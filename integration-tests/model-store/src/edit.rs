//! Direct changes of the tables, for which tests of the other stores use SQL.

use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::dead_letters::State;

use crate::engine::Engine;
use crate::error::Executed;
use crate::failures::table;
use crate::rows::RecordRow;
use crate::store::ModelStore;

/// A change that no method of a store makes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Edit {
    /// Deletes all inbox records, counters, leases, sequences and stored messages.
    Clear,
    /// Inserts inbox records.
    InsertRecords(ConsumerName, Vec<MessageId>),
    /// Deletes an inbox record, as a crash does with an asynchronous commit.
    DeleteRecord(ConsumerName, MessageId),
    /// Moves the times of inbox records, counters, message leases, heartbeats and retention into the past.
    Age(Duration),
    /// Moves the recorded activity into the past, by whole minutes.
    AgeActivity(Duration),
    /// Moves the due times of stored messages, and the expiry of their keys' leases, into the past.
    AgeDueTimes(Duration),
    /// Makes every stored message due, and keeps the leases of keys.
    EndDelays,
    /// Moves the last turn to prune into the future.
    PostponePruneTurn(Duration),
    /// Deletes the dead letters, without making their keys due.
    DeleteDeadLetters,
    /// Makes the envelope of the stored message with this id undecodable.
    CorruptEnvelope(&'static str),
    /// Turns a stored message into a retry, without scheduling its key.
    MarkRetrying {
        /// The message id.
        id: &'static str,
        /// The time from its arrival to its failure.
        failed_after: Duration,
        /// The time from its arrival to its next attempt.
        due_after: Duration,
    },
}

impl ModelStore {
    /// Makes a change in a transaction of its own.
    ///
    /// # Errors
    /// [`StoreError`] if the connection is lost, or a row stays locked.
    ///
    /// # Cancel safety
    /// The change is atomic.
    pub async fn apply_edit(&self, edit: Edit) -> Result<(), StoreError> {
        self.autocommit("editing the tables", move |db| apply(db, &edit)).await
    }
}

fn apply(db: &mut Engine, edit: &Edit) -> Executed {
    let now = db.now();
    match *edit {
        Edit::Clear => {
            db.records.delete_where(|_, _| true)?;
            db.attempts.delete_where(|_, _| true)?;
            db.leases.delete_where(|_, _| true)?;
            db.sequences.delete_where(|_, _| true)?;
            db.keys.delete_where(|_, _| true)?;
            table::delete_where(db, |_| true)
        }
        Edit::InsertRecords(ref consumer, ref ids) => ids.iter().try_for_each(|id| {
            let row = RecordRow { processed_at: now, record: id.clone().into() };
            db.records.put(&(consumer.clone(), id.clone()), row)
        }),
        Edit::DeleteRecord(ref consumer, ref id) => {
            db.records.delete(&(consumer.clone(), id.clone())).map(drop)
        }
        Edit::Age(time) => age(db, time),
        Edit::AgeActivity(time) => {
            let rows = Vec::from_iter(db.activity.iter().map(|(key, row)| (key.clone(), row.clone())));
            db.activity.delete_where(|_, _| true)?;
            rows.into_iter().try_for_each(|((consumer, source, minute), row)| {
                db.activity.put(&(consumer, source, minute - time.as_secs().cast_signed() / 60), row)
            })
        }
        Edit::AgeDueTimes(time) => {
            db.keys.update_all(|key| key.due_at -= time)?;
            db.failures.update_all(|row| row.due_at -= time)
        }
        Edit::EndDelays => {
            db.keys.update_where(|key| key.owner.is_none(), |key| key.due_at = now)?;
            db.failures.update_all(|row| row.due_at = row.stored_at)
        }
        Edit::PostponePruneTurn(time) => {
            db.retention.update_all(|row| row.prune_started_at = row.prune_started_at.map(|at| at + time))
        }
        Edit::DeleteDeadLetters => table::delete_where(db, |row| !row.is_waiting()),
        Edit::CorruptEnvelope(id) => {
            db.failures.update_where(|row| row.message_id_text() == id, |row| row.envelope = "x".into())
        }
        Edit::MarkRetrying { id, failed_after, due_after } => db.failures.update_where(
            |row| row.message_id_text() == id,
            |row| {
                (row.state, row.due_at) = (State::Retrying, row.stored_at + due_after);
                row.last_failed_at = Some(row.stored_at + failed_after);
            },
        ),
    }
}

fn age(db: &mut Engine, time: Duration) -> Executed {
    let shift = |at: &mut Option<time::OffsetDateTime>| *at = at.map(|at| at - time);
    db.instances.update_all(|row| shift(&mut row.seen_at))?;
    db.records.update_all(|row| row.processed_at -= time)?;
    db.attempts
        .update_all(|row| [&mut row.first_failed_at, &mut row.last_failed_at].into_iter().for_each(shift))?;
    db.leases.update_all(|row| {
        (row.acquired_at, row.expires_at) = (row.acquired_at - time, row.expires_at - time)
    })?;
    db.audit.update_all(|row| shift(&mut row.updated_at))?;
    db.retention.update_all(|row| {
        let times = [&mut row.caught_up_at, &mut row.prune_started_at, &mut row.pruned_through];
        times.into_iter().for_each(shift);
    })
}

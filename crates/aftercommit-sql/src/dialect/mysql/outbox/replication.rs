//! Commits that may wait for a semisynchronous replica.
//!
//! A claim changes its events' rows, so its commit follows theirs in the redo and binary logs, and proves that they are as durable as
//! the server's settings make them. A server thread keeps waiting for the replica after its client has timed out. To limit their
//! number, the outbox starts no further such commit until those have ended.

use std::error::Error as _;

use aftercommit_core::{Fault, StoreError};
use parking_lot::Mutex;
use sqlx::Row as _;
use sqlx::mysql::MySqlRow;

use super::super::semisync::{INTERRUPTED, detect_interruption};
use super::super::session::MySqlSession;
use super::MySqlOutbox;
use crate::executor::Executor as _;
use crate::session::Phase;

const WAITING: &str = "an earlier commit has not returned, so the relay publishes nothing; if the server waits for a semisynchronous \
    replica, restore the replica or turn semisynchronous replication off";

/// The random numbers in the comments of the commits that got no response.
#[derive(Default)]
pub(super) struct WaitingCommits(Mutex<Vec<u64>>);

impl MySqlOutbox {
    /// Opens a session, unless the server still runs a commit that got no response.
    pub(super) async fn open_to_write(&self) -> Result<MySqlSession, StoreError> {
        let mut session = self.inbox.open_in_turn().await?;
        let tags = self.waiting.0.lock().clone();
        for tag in tags {
            // A user sees its own threads without a privilege. `concat` keeps this query from matching its own text.
            let sql = format!(
                "SELECT 1 FROM information_schema.processlist WHERE info LIKE concat('%aftercommit ', '{tag:016x}%')"
            );
            match session.read("looking for a waiting commit", &sql).await {
                Ok(threads) if !threads.is_empty() => {
                    return Err(StoreError::new(Fault::Unavailable, WAITING));
                }
                Err(error) if error.fault() == Fault::Unavailable => return Err(error),
                // Only the limit on threads depends on this view, so publishing resumes on a server that lacks it.
                _ => self.waiting.0.lock().retain(|waiting| *waiting != tag),
            }
        }
        Ok(session)
    }

    /// Runs the last statements of a transaction and commits it, in one round trip.
    pub(super) async fn commit_durably(
        &self,
        session: &mut MySqlSession,
        call: &'static str,
        statements: &str,
    ) -> Result<Vec<MySqlRow>, StoreError> {
        let tag = rand::random::<u64>();
        let sql = &self.inbox.0.sql;
        let [before, after] = detect_interruption();
        let sql = format!(
            "{statements}; {}; {before}; /* aftercommit {tag:016x} */ {}; {after}",
            sql.require_durable, sql.commit
        );
        let rows = session.write_rows(call, &sql).await.map_err(|error| {
            if !matches!(error.source().and_then(|source| source.downcast_ref()), Some(sqlx::Error::Io(_))) {
                return error;
            }
            self.waiting.0.lock().push(tag);
            let what = "the commit was not confirmed; check the server and any semisynchronous replica";
            StoreError::new(Fault::Unavailable, what).with_source(error)
        })?;
        session.phase = Phase::Idle;
        if rows.last().is_some_and(|row| row.try_column("interrupted").is_ok()) {
            return Err(StoreError::new(Fault::Unavailable, INTERRUPTED));
        }
        Ok(rows)
    }
}

//! Commits that may wait for a semisynchronous replica.
//!
//! A claim changes its events' rows, so its commit follows theirs in the redo and binary logs, and proves that they are as durable as
//! the server's settings make them. A server thread keeps waiting for the replica after its client has timed out. To limit their
//! number, the outbox starts no further such commit until those have ended.

use std::error::Error as _;
use std::sync::{Mutex, MutexGuard, PoisonError};

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::InboxStore as _;
use sqlx::Row as _;
use sqlx::mysql::MySqlRow;

use super::super::session::MySqlSession;
use super::MySqlOutbox;
use crate::executor::Executor as _;
use crate::session::Phase;

const WAITING: &str = "an earlier commit has not returned, so the relay publishes nothing; if the server waits for a semisynchronous \
    replica, restore the replica or turn semisynchronous replication off";

const INTERRUPTED: &str = "a wait for the semisynchronous replica was interrupted, so the commit may not be confirmed; restore the \
    replica, and do not kill the relay's queries";

/// MariaDB reports success for a COMMIT whose wait was killed, and only counts it as unacknowledged. These statements surround the
/// COMMIT. The second returns a row if that count has risen although the server has not fallen back to asynchronous replication.
fn detect_interruption() -> [String; 2] {
    let status = |name| {
        format!(
            "(SELECT variable_value FROM information_schema.global_status WHERE variable_name = ''rpl_semi_sync_master_{name}'')"
        )
    };
    let (count, is_on) = (status("no_tx"), status("status"));
    [
        format!("SET @aftercommit_no_tx = {count} + 0"),
        format!(
            "SELECT 1 AS interrupted FROM dual WHERE {count} + 0 > @aftercommit_no_tx AND {is_on} = ''ON''"
        ),
    ]
    .map(|sql| {
        format!(
            "/*!80000 DO 0 */ /*M! EXECUTE IMMEDIATE if(@@rpl_semi_sync_master_enabled, '{sql}', 'DO 0') */"
        )
    })
}

/// The random numbers in the comments of the commits that got no response.
#[derive(Default)]
pub(super) struct WaitingCommits(Mutex<Vec<u64>>);

impl WaitingCommits {
    fn tags(&self) -> MutexGuard<'_, Vec<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MySqlOutbox {
    /// Opens a session, unless the server still runs a commit that got no response.
    pub(super) async fn open_to_write(&self) -> Result<MySqlSession, StoreError> {
        let mut session = self.inbox.open().await?;
        let tags = self.waiting.tags().clone();
        for tag in tags {
            // A user sees its own threads without a privilege. `concat` keeps this query from matching its own text.
            let sql = format!(
                "SELECT 1 FROM information_schema.processlist WHERE info LIKE concat('%aftercommit ', '{tag:016x}%')"
            );
            match session.read("looking for a waiting commit", &sql, &[]).await {
                Ok(threads) if !threads.is_empty() => {
                    return Err(StoreError::new(Fault::Unavailable, WAITING));
                }
                Err(error) if error.fault() == Fault::Unavailable => return Err(error),
                // Only the limit on threads depends on this view, so publishing resumes on a server that lacks it.
                _ => self.waiting.tags().retain(|waiting| *waiting != tag),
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
        let (tag, sql) = (rand::random::<u64>(), &self.inbox.0.sql);
        let [before, after] = detect_interruption();
        let sql = format!(
            "{statements}; {}; {before}; /* aftercommit {tag:016x} */ {}; {after}",
            sql.require_durable, sql.commit
        );
        let rows = session.write_rows(call, &sql).await.map_err(|error| {
            if !matches!(error.source().and_then(|source| source.downcast_ref()), Some(sqlx::Error::Io(_))) {
                return error;
            }
            self.waiting.tags().push(tag);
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

//! Waits until the synchronous standbys have an inbox record or another commit.
//!
//! COMMIT waits for them after it has committed on the primary. If a cancellation, a terminated session or a restart ends that
//! wait, the record becomes visible although a failover would lose it. The committer sees at most a warning, and a later claim sees an
//! ordinary duplicate. WAL is replicated in order, so in both cases one more commit proves that the standbys have the record.

use aftercommit_core::{Fault, StoreError};
use sqlx::AssertSqlSafe;

use super::PgSession;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::fault;
use crate::dialect::postgres::proof::{self, HAS_STANDBYS};
use crate::dialect::postgres::warnings::Warned;
use crate::session::Phase;

/// A commit whose only purpose is to wait for the standbys.
pub(in crate::dialect::postgres) struct Barrier<'a> {
    /// For [`limit_waiters`].
    pub(in crate::dialect::postgres) key: &'a str,
    /// Only a transaction that wrote WAL waits. A write that is rolled back counts, and change data capture does not see it.
    pub(in crate::dialect::postgres) insert: &'a str,
    /// The error if the standbys do not confirm it.
    pub(in crate::dialect::postgres) unconfirmed: &'static str,
}

pub(super) const INBOX: Barrier<'static> = Barrier {
    key: "{messages_regclass}",
    insert: "INSERT INTO {attempts} (consumer_name, message_id) VALUES ('aftercommit', gen_random_uuid()::text)",
    unconfirmed: "the synchronous standby has not confirmed the inbox record, so the message stays unacknowledged; \
        restore the standby, or remove it from synchronous_standby_names",
};

/// A server process keeps waiting after its client has timed out. This lock limits their number during a long outage. `key` is a
/// `regclass`.
pub(in crate::dialect::postgres) fn limit_waiters(key: &str) -> String {
    format!("SELECT WHERE pg_advisory_xact_lock({key}::oid::int, pg_backend_pid() % 8) IS NULL")
}

impl PgSession {
    /// For a record that another transaction wrote. `prefix` is SQL that shares the first round trip and ends any transaction.
    pub(in crate::dialect::postgres) async fn confirm_duplicate(
        &mut self,
        prefix: &str,
    ) -> Result<(), StoreError> {
        let query = sqlx::raw_sql(AssertSqlSafe(format!("{prefix}SELECT WHERE {HAS_STANDBYS}")));
        let response = with_timeout(self.start_call(), query.execute(self.conn())).await;
        let found = self.finish_call(
            "checking for synchronous standbys",
            response,
            fault::of_statement,
            Phase::Idle,
        )?;
        if found.rows_affected() == 0 {
            Ok(())
        } else {
            self.wait_for_standbys(&INBOX, Fault::Unavailable).await
        }
    }

    /// For a COMMIT that succeeded. A deferred trigger can warn too, so a warning is not an error.
    pub(super) async fn confirm_commit(&mut self, warned: Warned) -> Result<(), StoreError> {
        if warned == Warned::No { Ok(()) } else { self.wait_for_standbys(&INBOX, Fault::Unknown).await }
    }

    /// Precedes COMMIT, and fails unless that will be durable.
    pub(in crate::dialect::postgres) fn durability_check(&self) -> String {
        proof::check("true", self.shared.options.allows_unsynced_commit())
    }

    /// Waits until the standbys have everything that was committed before.
    pub(in crate::dialect::postgres) async fn wait_for_standbys(
        &mut self,
        barrier: &Barrier<'_>,
        fault: Fault,
    ) -> Result<(), StoreError> {
        let Barrier { key, insert, unconfirmed } = *barrier;
        let write = format!(
            "{}; SAVEPOINT aftercommit_wal; {insert}; ROLLBACK TO aftercommit_wal",
            limit_waiters(key)
        );
        let begin = self.installed.sql.begin_durable.as_str();
        let write = self.installed.tables.fill(&write);
        let check = self.durability_check();
        let sql = AssertSqlSafe(format!("{begin}; {write}; {check}; COMMIT"));
        let result =
            match with_timeout(self.start_call(), proof::run_to_commit(self.conn(), sql, &mut Vec::new()))
                .await
            {
                Ok(Warned::No | Warned::Unknown) => Ok(()),
                Ok(Warned::Yes) => Err(StoreError::new(fault, unconfirmed)),
                Err(source) if proof::Violation::of(&source) == Some(proof::Violation::NotDurable) => {
                    Err(StoreError::new(fault, proof::LOWERED_BY_OPERATOR))
                }
                Err(source) => Err(StoreError::new(fault, unconfirmed).with_source(source)),
            };
        self.phase.finish(result, Phase::Idle)
    }
}

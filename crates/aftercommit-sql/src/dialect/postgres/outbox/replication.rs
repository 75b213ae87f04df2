//! Commits that the synchronous standbys must confirm.
//!
//! An event can be visible although a crash or failover would lose it: its producer may have turned `synchronous_commit` off, or its
//! wait for the standby may have been cancelled. WAL is flushed and replicated in order, so the confirmed commit of a claim proves
//! that its events, their lease and every earlier mark are durable.
//!
//! After a commit that the standbys did not confirm, the relay's next one first waits for them. So it leases no further events during
//! the outage, and a repeated write that finds its own unconfirmed result does not count as confirmed.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use aftercommit_core::{Fault, StoreError};
use sqlx::postgres::{PgArguments, PgRow, Postgres};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, SqlStr};

use super::super::driver::with_timeout;
use super::super::fault;
use super::super::proof::{self, HAS_STANDBYS};
use super::super::session::PgSession;
use super::super::session::replication::{Barrier, limit_waiters};
use super::super::warnings::Warned;
use super::PgOutbox;
use crate::session::Phase;

const INSERT: &str = "INSERT INTO {events} (destination) VALUES ('')";

const UNCONFIRMED: &str = "the synchronous standby has not confirmed a change of the outbox, so nothing is published; \
    restore the standby, or remove it from synchronous_standby_names";

/// Counts the commits that the standbys did not confirm, and how many of them a later commit has covered.
#[derive(Default)]
pub(super) struct UnconfirmedCommits {
    all: AtomicU64,
    covered: AtomicU64,
}

impl UnconfirmedCommits {
    /// Sends nothing unless there is such a commit.
    async fn confirm(&self, session: &mut PgSession) -> Result<(), StoreError> {
        let all = self.all.load(Relaxed);
        if all > self.covered.load(Relaxed) {
            wait_for_standbys(session).await?;
            self.covered.fetch_max(all, Relaxed);
        }
        Ok(())
    }
}

impl PgOutbox {
    /// Opens a session once the relay's earlier commits are confirmed.
    pub(super) async fn open_confirmed(&self) -> Result<PgSession, StoreError> {
        let mut session = self.inbox.open_in_turn().await?;
        self.unconfirmed.confirm(&mut session).await?;
        Ok(session)
    }

    /// Runs a statement of the relay in its own transaction. It must return a row if it changes one.
    pub(super) async fn run_durably(
        &self,
        call: &'static str,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<Vec<PgRow>, StoreError> {
        let mut session = self.open_confirmed().await?;
        let begin = session.installed.outbox.begin_durable.clone();
        run(&mut session, call, begin, query, &self.unconfirmed).await
    }

    /// The same for an operator, whose role may lack the INSERT privilege for confirming an earlier commit.
    pub(super) async fn run_for_operator(
        &self,
        call: &'static str,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<Vec<PgRow>, StoreError> {
        let mut session = self.inbox.open_in_turn().await?;
        let begin = format!("{}; SELECT WHERE {HAS_STANDBYS}", session.installed.sql.begin_durable.as_str());
        run(&mut session, call, crate::names::shared_sql(begin), query, &UnconfirmedCommits::default()).await
    }
}

/// `begin` returns a row if there are synchronous standbys.
async fn run(
    session: &mut PgSession,
    call: &'static str,
    begin: SqlStr,
    query: Query<'_, Postgres, PgArguments>,
    unconfirmed: &UnconfirmedCommits,
) -> Result<Vec<PgRow>, StoreError> {
    let (transaction, rows) = Transaction::begin(session, call, begin, query).await?;
    transaction.commit(session, !rows.is_empty(), unconfirmed).await?;
    Ok(rows)
}

/// An open transaction whose commit is to be confirmed.
pub(super) struct Transaction {
    call: &'static str,
    has_standbys: bool,
}

impl Transaction {
    /// Runs `begin`, which returns a row if there are synchronous standbys, and the first statement.
    pub(super) async fn begin(
        session: &mut PgSession,
        call: &'static str,
        begin: SqlStr,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<(Self, Vec<PgRow>), StoreError> {
        let limit = session.start_call();
        let conn = session.conn();
        let response = with_timeout(limit, async {
            let has_standbys = sqlx::raw_sql(begin).execute(&mut *conn).await?.rows_affected() > 0;
            Ok((Self { call, has_standbys }, query.fetch_all(conn).await?))
        })
        .await;
        session.finish_call(call, response, fault::of_statement, Phase::Open)
    }

    pub(super) async fn commit(
        self,
        session: &mut PgSession,
        has_changes: bool,
        unconfirmed: &UnconfirmedCommits,
    ) -> Result<(), StoreError> {
        let will_wait = self.has_standbys && has_changes;
        let lock = if will_wait {
            limit_waiters(&session.installed.outbox.waiter_key) + "; "
        } else {
            String::new()
        };
        let sql = AssertSqlSafe(format!("{lock}{}; COMMIT", session.durability_check()));
        let response =
            with_timeout(session.start_call(), proof::run_to_commit(session.conn(), sql, &mut Vec::new()))
                .await;
        let confirmed = match response {
            Err(source) if proof::Violation::of(&source) == Some(proof::Violation::NotDurable) => {
                return Err(StoreError::new(Fault::Unsafe, proof::LOWERED_BY_OPERATOR));
            }
            // The wait timed out or was ended, or earlier commits that still wait hold the lock.
            Err(source) if will_wait && fault::of_commit(&source) != Fault::Refused => {
                Err(StoreError::new(Fault::Unavailable, UNCONFIRMED).with_source(source))
            }
            response => {
                let warned = session.finish_call(self.call, response, fault::of_statement, Phase::Idle)?;
                if warned == Warned::No || !has_changes { Ok(()) } else { wait_for_standbys(session).await }
            }
        };
        if confirmed.is_err() {
            unconfirmed.all.fetch_add(1, Relaxed);
        }
        confirmed?;
        // An empty claim must not report a recovery from another lane's failure.
        if has_changes { Ok(()) } else { unconfirmed.confirm(session).await }
    }
}

async fn wait_for_standbys(session: &mut PgSession) -> Result<(), StoreError> {
    let key = session.installed.outbox.waiter_key.clone();
    session
        .wait_for_standbys(
            &Barrier { key: &key, insert: INSERT, unconfirmed: UNCONFIRMED },
            Fault::Unavailable,
        )
        .await
}

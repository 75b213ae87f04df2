//! Confirms that commits are durable, on a semisynchronous replica too.

use std::time::{Duration, Instant};

use aftercommit_core::{Fault, StoreError};

use super::fault;
use super::session::MySqlSession;
use super::statements::COMMIT;
use crate::durability::own_write;
use crate::session::Phase;

pub(super) const INTERRUPTED: &str = "a wait for the semisynchronous replica was interrupted, so the commit may not be confirmed; restore \
    the replica, and do not kill queries that wait for it";

/// An operator or a tool kills a query only after seeing it run. Detecting that at every commit would cost MariaDB a millisecond each.
const LONG_COMMIT: Duration = Duration::from_millis(500);

/// Returns a row only on MariaDB with semisynchronous replication.
const IS_INTERRUPTIBLE: &str = "SELECT 1 FROM DUAL WHERE 0 /*M! OR @@rpl_semi_sync_master_enabled */ LIMIT 1";

/// MariaDB reports success for a COMMIT whose wait was killed, and only counts it as unacknowledged. These statements surround the
/// COMMIT. The second returns a row if that count has risen although the server has not fallen back to asynchronous replication.
pub(super) fn detect_interruption() -> [String; 2] {
    let status = |name| {
        format!(
            "(SELECT variable_value FROM information_schema.global_status WHERE variable_name = ''rpl_semi_sync_master_{name}'')"
        )
    };
    let count = status("no_tx");
    let is_on = status("status");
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

impl MySqlSession {
    /// Waits until a record that another transaction wrote is durable.
    ///
    /// Without a binary log, InnoDB makes a commit visible before it syncs it. MariaDB by default also does so before a semisynchronous
    /// replica has it. Both logs are written in order, so one more commit covers the record.
    pub(super) async fn confirm_duplicate(&mut self) -> Result<(), StoreError> {
        const CALL: &str = "confirming that an inbox record is durable";
        self.phase.expect(&[Phase::Idle], CALL)?;
        let [before, after] = detect_interruption();
        let sql =
            format!("{}; {}; {before}; {COMMIT}; {after}", own_write(), self.shared.sql.require_durable);
        // The message is not at fault, whatever the error.
        let result = match self.try_script(&sql).await {
            Ok(rows) if rows.is_empty() => Ok(()),
            Ok(_) => Err(StoreError::new(Fault::Unavailable, INTERRUPTED)),
            Err(source) => Err(fault::with_fault(Fault::Unavailable, CALL, source)),
        };
        self.phase.finish(result, Phase::Idle)
    }

    /// Follows a commit that began at `started` and precedes an acknowledgement. If its wait for the replica may have been killed, it is
    /// confirmed like a duplicate, and a claim that followed it is rolled back.
    pub(super) async fn confirm_commit(&mut self, started: Instant) -> Result<(), StoreError> {
        if started.elapsed() < LONG_COMMIT {
            return Ok(());
        }
        let confirmed = async {
            let phase = self.phase;
            phase.expect(&[Phase::Idle, Phase::Open], "commit")?;
            let response = self.send(IS_INTERRUPTIBLE.to_owned()).await;
            if self.finish_call("commit", response, phase)?.is_empty() {
                return Ok(());
            }
            if phase == Phase::Open {
                self.roll_back().await?;
            }
            self.confirm_duplicate().await
        };
        confirmed.await.map_err(|error| {
            self.phase = Phase::Dead;
            StoreError::new(Fault::Unknown, "a slow commit could not be confirmed").with_source(error)
        })
    }
}

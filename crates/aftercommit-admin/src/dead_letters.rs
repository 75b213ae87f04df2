//! The reports and audited changes of stored messages that [`Admin::failures`] does not have.

pub(crate) mod sources;

use std::collections::BTreeMap;

use aftercommit_core::StoreError;
use aftercommit_inbox::dead_letters::{Query, State};
use aftercommit_inbox::driver::dead_letters::{Detail, Objection, Span, retry_conflicts};
use aftercommit_inbox::retention::MAX_AGE;

use crate::Admin;
use crate::recording::Recording;

const BATCH_ROWS: usize = 500;

impl Admin {
    /// Returns a message's rows in the failure table, in any state.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn stored_messages(&self, consumer: Option<&str>, id: &str) -> Result<Vec<Detail>, StoreError> {
        let mut query = Query::default();
        query.consumer = consumer.map(str::to_owned);
        query.message_id = Some(id.to_owned());
        self.failures.show_in_any_state(&query).await
    }

    /// Returns the rows of the matching dead letters that a replay would apply after a newer message of their key
    /// ([`Objection::Overtaken`]), and those for which that is unknown ([`Objection::MaybeOvertaken`]). A replay keeps them
    /// unless it is [forced](aftercommit_inbox::dead_letters::Bulk::force_overtaken). It reads every later dead letter of their keys.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn overtaken(&self, query: &Query) -> Result<BTreeMap<i64, Objection>, StoreError> {
        if query.state != State::Dead {
            return Ok(BTreeMap::new());
        }
        self.failure_admin.overtaken(query, query.limit.unwrap_or(usize::MAX)).await
    }

    /// Dead-letters the retrying messages that match, whatever the query's state, and completes the recording. `progress` receives
    /// their number so far. A transactional handler that is running one of them is rolled back.
    ///
    /// # Errors
    /// [`StoreError`] if a statement fails. Earlier batches are committed.
    ///
    /// # Cancel safety
    /// As [`Recording::run`]. Each batch is atomic.
    pub async fn dead_letter(
        &self,
        query: &Query,
        recording: Recording,
        mut progress: impl FnMut(u64),
    ) -> Result<u64, StoreError> {
        let (store, query) = (&self.failure_admin, query.clone().state(State::Retrying));
        let change = async {
            let Some(found) = store.matches(&query).await?.span else { return Ok(0) };
            // A message stays selected although it fails again meanwhile.
            let any_time = found.failed_by + MAX_AGE;
            let mut span = Span::new(found.first, found.last, any_time.max(found.due_by), any_time);
            let (mut left, mut changed) = (query.limit.unwrap_or(usize::MAX), 0);
            while !recording.stop().is_cancelled() {
                let entries = store.scan(&query, span, left.min(BATCH_ROWS)).await?;
                let rows = Vec::from_iter(entries.iter().map(|entry| entry.row));
                let Some(last) = rows.last() else { break };
                changed += retry_conflicts(|| store.dead_letter(&rows)).await?.len() as u64;
                (span.first, left) = (last + 1, left - rows.len());
                recording.set_changed(changed);
                progress(changed);
            }
            Ok(changed)
        };
        recording.run(change).await
    }
}

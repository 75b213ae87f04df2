//! Commits the completions of several lanes in one transaction, if none of them has writes of its own.
//!
//! A lane joins only after its call has returned, so no handler delays another. The transaction commits all completions or none. If it
//! finds a lost lease or a duplicate, or fails, each lane runs its own transaction, which then decides about its message alone.

use std::sync::Arc;

use aftercommit_core::ConsumerName;
use aftercommit_core::driver::{chain, inert};

use super::Lane;
use super::transaction::{TransactionEnd, claim_records};
use crate::failures::stored_rows;
use crate::handler::mode::Mode;
use crate::job::Job;
use crate::lease::group::{Group, Groups};
use crate::lease::{LeaseKey, Leasing};
use crate::store::erased::AnySession;
use crate::store::{Fault, InboxRecord, StoreError};

/// The reply is `Ok` after a commit, or else the reason why its outcome is unknown. There is none if nothing was committed.
pub(crate) type SharedCompletions = Groups<Request, Result<(), String>>;

pub(crate) struct Request {
    key: Arc<LeaseKey>,
    record: InboxRecord,
    /// The rows that the message was loaded from.
    rows: Vec<i64>,
}

impl Lane {
    /// Returns `None` if the lane has to run its own transaction.
    pub(super) async fn share_completion(&mut self, jobs: &[Job]) -> Option<TransactionEnd> {
        let held = self.held.as_mut()?;
        let handled = held.shareable.take()?;
        let rows = jobs.iter().flat_map(|job| stored_rows(&job.deliveries)).map(|row| row.id).collect();
        let request = Request { key: Arc::clone(&held.lease.key), record: jobs.first()?.record(), rows };
        let (group, reply) = self.context.shared_completions.join(request);
        if let (Some(group), Mode::Leased(leasing)) = (group, &*Arc::clone(&self.mode))
            && let Err(error) = self.lead_completions(leasing, group).await
        {
            tracing::debug!(consumer = %self.context.consumer, error = %inert(chain(&error)), "failed to complete leases together");
        }
        Some(match reply.await.ok()? {
            Ok(()) => {
                self.connection.rule_out_outage();
                // The leader has counted the transaction.
                TransactionEnd::Committed {
                    verdicts: vec![handled.into()],
                    wrote: false,
                    has_claimed_next: false,
                }
            }
            Err(reason) => {
                TransactionEnd::Store { error: StoreError::new(Fault::Unknown, reason), handled: false }
            }
        })
    }

    async fn lead_completions(
        &mut self,
        leasing: &Leasing,
        mut group: Group<Request, Result<(), String>>,
    ) -> Result<(), StoreError> {
        let context = Arc::clone(&self.context);
        let _turn = context.shared_completions.turn().await;
        self.connection.open().await?;
        let mut requests = group.close();
        // As every claim, so that transactions cannot deadlock.
        requests.sort_unstable_by_key(|request| &request.key.id);
        let size = requests.len();
        let committed = self
            .connection
            .call_once(&(leasing, requests), |session, consumer, (leasing, requests)| {
                Box::pin(complete(session, consumer, leasing, requests))
            })
            .await;
        match &committed {
            Ok(true) => {
                context.metrics.committed(size);
                group.reply(std::iter::repeat(Ok(())));
            }
            Err(error) if error.fault() == Fault::Unknown => {
                group.reply(std::iter::repeat(Err(chain(error))))
            }
            Ok(false) | Err(_) => {}
        }
        committed.map(drop)
    }
}

/// Returns whether it has committed.
async fn complete(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    leasing: &Leasing,
    requests: &[&Request],
) -> Result<bool, StoreError> {
    let keys = Vec::from_iter(requests.iter().map(|request| &*request.key));
    let ids = Vec::from_iter(keys.iter().map(|key| &key.id));
    let records: Vec<InboxRecord> = requests.iter().map(|request| request.record.clone()).collect();
    let has_duplicate = claim_records(session, consumer, &records).await?.contains(&false);
    if has_duplicate || !leasing.store.complete_leases(session.connection(), &keys).await? {
        return session.rollback().await.map(|()| false);
    }
    let rows = Vec::from_iter(requests.iter().flat_map(|request| &request.rows).copied());
    if !rows.is_empty() {
        session.failures().remove(&rows).await?;
    }
    session.prove_and_commit(consumer, &ids).await.map(|()| true)
}

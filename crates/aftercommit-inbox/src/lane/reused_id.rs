//! Tells a duplicate from a message that reuses the id of one with another event type. That message becomes a dead letter.
//!
//! A claim writes the type, and only a duplicate's is read back. So a first delivery costs no further round trip.

use aftercommit_core::{ConsumerName, Failure, FailureClass, MessageId};

use super::Lane;
use crate::handler::call::AnyHandler;
use crate::handler::mode::Mode;
use crate::job::{Failed, Job, Verdict};
use crate::panic::catch;
use crate::store::erased::AnySession;
use crate::store::record::stored_type;
use crate::store::{Fault, InboxRecord, StoreError};

const FIX: &str = "make the id differ between event types, with id = [\"type\", \"/orderId\"] in a config file or \
    IdSource::Fields in Rust, and replay the message";

/// The source of the failure of such a message. It is final, and no sign of an outage.
#[derive(Debug, thiserror::Error)]
#[error("the id belongs to a message of another type")]
pub(super) struct ReusedId;

/// A job of a transaction that reuses an id.
pub(super) struct Reuse {
    /// Its index.
    pub(super) job: usize,
    pub(super) failed: Failed,
}

/// Returns the first of the jobs that reuses an id, among those that the open transaction has not `claimed` (sorted).
pub(super) async fn first_reuse(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    handler: &AnyHandler,
    jobs: &[Job],
    claimed: &[usize],
) -> Result<Option<Reuse>, StoreError> {
    let duplicates: Vec<usize> = (0..jobs.len())
        .filter(|index| claimed.binary_search(index).is_err() && has_type_to_check(&jobs[*index], handler))
        .collect();
    if duplicates.is_empty() {
        return Ok(None);
    }
    let ids: Vec<&MessageId> = duplicates.iter().map(|&index| &jobs[index].id).collect();
    let mut records = session.read_records(consumer, &ids).await?;
    records.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    for index in duplicates {
        let job = &jobs[index];
        let Ok(position) = records.binary_search_by(|record| record.id.cmp(&job.id)) else {
            return Err(StoreError::new(Fault::Conflict, "an inbox record was deleted after it was found"));
        };
        if let Some(failed) = failure(job, &records[position]) {
            return Ok(Some(Reuse { job: index, failed }));
        }
    }
    Ok(None)
}

impl Lane {
    /// The verdict of a job whose id was found in the inbox outside its transaction.
    pub(super) async fn verdict_of_recorded(&mut self, job: &Job) -> Verdict {
        let handler = match &*self.mode {
            Mode::Transactional(handler) => handler,
            Mode::Leased(leasing) => &leasing.ignore,
        };
        if self.mode.is_verified() {
            // The callee may have committed asynchronously.
            let Some(lookup) = self.verify(std::slice::from_ref(job)).await else { return Verdict::Stopped };
            return unless_reused(job, lookup.records.get(&job.id), Verdict::Duplicate);
        }
        if !has_type_to_check(job, handler) {
            return Verdict::Duplicate;
        }
        let ids = [&job.id];
        let records =
            self.connection.call(&ids, |session, consumer, ids| session.read_records(consumer, ids));
        let Some(records) = records.await else { return Verdict::Stopped };
        unless_reused(job, records.first(), Verdict::Duplicate)
    }
}

/// Returns `verdict` if the record of the job's id is its own. If that has disappeared since it was found, the job runs again.
pub(super) fn unless_reused(job: &Job, record: Option<&InboxRecord>, verdict: Verdict) -> Verdict {
    match record {
        Some(_) if job.is_ignored => verdict,
        Some(record) => failure(job, record).map_or(verdict, Verdict::Failed),
        None => Verdict::Busy,
    }
}

/// Nothing is lost with a message that the handler ignores, so it counts as a duplicate of any type.
fn has_type_to_check(job: &Job, handler: &AnyHandler) -> bool {
    let is_ignored = || match handler {
        AnyHandler::Single(handler) => handler.ignores(&job.message),
        AnyHandler::Batch(handler) => handler.ignores(&job.message),
    };
    job.message.event_type.is_some() && !job.is_ignored && !catch(is_ignored).unwrap_or(false)
}

/// Returns `None` if the job is a duplicate of the record of its id.
fn failure(job: &Job, record: &InboxRecord) -> Option<Failed> {
    if job.has_type_of(record) {
        return None;
    }
    let error = format!(
        "the id {:?} belongs to a handled message of type {:?}, but this message has the type {:?}; {FIX}",
        job.id.as_str(),
        record.event_type.as_deref()?,
        stored_type(job.message.event_type.as_deref()?),
    );
    let returned = Some(Box::new(Failure::invariant(error.clone()).with_source(ReusedId)));
    Some(Failed { is_final: true, returned, ..Failed::new(FailureClass::Invariant, error) })
}

//! A verified consumer's reads of the inbox, before and after a call. The lanes share one transaction for both kinds.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{ConsumerName, MessageId, StoreError};
use tokio::time::Instant;

use super::Lane;
use super::prepare::begin_ahead;
use crate::handler::mode::Mode;
use crate::job::Job;
use crate::lease::completion::AnyLeaseStore;
use crate::lease::group::{Group, Groups};
use crate::lease::{LeaseKey, Lookup, LookupRequest};

/// How long a lookup that was sent ahead stands in for the one just before the call.
const MAX_AGE: Duration = Duration::from_millis(100);

/// There is no reply after an error.
pub(crate) type Lookups = Groups<Arc<Request>, Arc<Lookup>>;

#[derive(Default)]
pub(crate) struct Request {
    ids: Vec<MessageId>,
    lease: Option<Arc<LeaseKey>>,
    is_durable: bool,
}

/// A lookup that includes the lane's next message.
pub(super) struct LookupAhead {
    id: MessageId,
    lookup: Arc<Lookup>,
    received_at: Instant,
}

fn combined<'a>(consumer: &'a ConsumerName, requests: &[&'a Arc<Request>]) -> LookupRequest<'a> {
    LookupRequest {
        consumer,
        ids: requests.iter().flat_map(|request| &request.ids).collect(),
        is_durable: requests.iter().any(|request| request.is_durable),
        leases: requests.iter().filter_map(|request| request.lease.as_deref()).collect(),
    }
}

fn ids_of(jobs: &[Job]) -> Vec<MessageId> {
    jobs.iter().map(|job| job.id.clone()).collect()
}

/// Each of these returns `None` on shutdown.
impl Lane {
    /// Precedes a call. The records that it finds may not be durable yet.
    pub(super) async fn look_up(&mut self, jobs: &[Job]) -> Option<Arc<Lookup>> {
        if let (Some(ahead), [job]) = (self.lookup_ahead.take(), jobs)
            && ahead.id == job.id
            && ahead.received_at.elapsed() < MAX_AGE
        {
            return Some(ahead.lookup);
        }
        self.share_lookup(Request { ids: ids_of(jobs), ..Request::default() }).await
    }

    /// Finds durable records, and clears the lane's lease if its message has one.
    pub(super) async fn verify(&mut self, jobs: &[Job]) -> Option<Arc<Lookup>> {
        self.share_lookup(self.verification(jobs)).await
    }

    /// [`verify`](Self::verify) for a call that has succeeded. It also takes and looks up the lane's next message, which halves the
    /// lookups of a backlog. If a record is missing, that message goes back, because the lane will wait.
    pub(super) async fn verify_and_take_next(&mut self, jobs: &[Job]) -> Option<Arc<Lookup>> {
        let context = Arc::clone(&self.context);
        let takes_next =
            context.settings.max_batch == 1 && context.limiter.is_none() && !context.stop.is_cancelled();
        self.next = if takes_next { begin_ahead(self.index, &context) } else { None };
        let next_id = self.next.as_ref().and_then(|next| Some(next.jobs.first()?.id.clone()));
        let mut request = self.verification(jobs);
        request.ids.extend(next_id.clone());
        let lookup = self.share_lookup(request).await;
        match lookup.clone().filter(|it| jobs.iter().all(|job| it.records.contains_key(&job.id))) {
            Some(lookup) => {
                self.lookup_ahead = next_id.map(|id| LookupAhead { id, lookup, received_at: Instant::now() });
            }
            None => self.put_back_next(),
        }
        lookup
    }

    /// In a verified consumer, follows a transaction that has read records and written nothing.
    pub(super) async fn make_records_durable(&mut self) -> Option<()> {
        if self.mode.is_verified() {
            self.verify(&[]).await?;
        }
        Some(())
    }

    fn verification(&self, jobs: &[Job]) -> Request {
        let lease = self.held.as_ref().map(|held| Arc::clone(&held.lease.key));
        Request { ids: ids_of(jobs), lease, is_durable: true }
    }

    async fn share_lookup(&mut self, request: Request) -> Option<Arc<Lookup>> {
        let mode = Arc::clone(&self.mode);
        let Mode::Leased(leasing) = &*mode else { return None };
        let store = &*leasing.store;
        let context = Arc::clone(&self.context);
        let request = Arc::new(request);
        // The group's leader needs a connection, so members that kept theirs could wait for ever.
        self.connection.release().await;
        let (group, reply) = context.lookups.join(Arc::clone(&request));
        if let Some(group) = group
            && let Err(error) = self.lead_lookups(store, group).await
        {
            tracing::debug!(consumer = %context.consumer, error = %inert(chain(&error)), "failed to look up inbox records; retrying each alone");
        }
        if let Ok(lookup) = reply.await {
            self.connection.rule_out_outage();
            return Some(lookup);
        }
        let arguments = (store, combined(&context.consumer, &[&request]));
        let alone =
            self.connection.call(&arguments, |session, _, (store, request)| store.look_up(session, request));
        alone.await.map(Arc::new)
    }

    async fn lead_lookups(
        &mut self,
        store: &dyn AnyLeaseStore,
        mut group: Group<Arc<Request>, Arc<Lookup>>,
    ) -> Result<(), StoreError> {
        let context = Arc::clone(&self.context);
        let _turn = context.lookups.turn().await;
        self.connection.open().await?;
        let request = combined(&context.consumer, &group.close());
        let is_durable = request.is_durable;
        let lookup = self
            .connection
            .call_once(&(store, request), |session, _, (store, request)| store.look_up(session, request))
            .await?;
        if is_durable && !lookup.records.is_empty() {
            context.metrics.committed(lookup.records.len());
        }
        // The next leader would otherwise open another.
        self.connection.release().await;
        group.reply(std::iter::repeat(Arc::new(lookup)));
        Ok(())
    }
}

//! Setup and assertions shared by the outbox tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aftercommit_core::{BoxError, Destination, Message};
use aftercommit_outbox::driver::{ClaimRequest, Claimed, Token, Unsent, Verdict};
use aftercommit_outbox::{Event, Orders, OutboxStore};

use super::sandbox::OutboxSandbox;
pub(crate) use crate::support::{TestResult, ensure};

pub(crate) type Case<S> = crate::case::Case<TestContext<S>, Ability>;

/// An optional feature of a database.
#[derive(PartialEq)]
pub(crate) enum Ability {
    ParallelTransactions,
}

/// The name that a skipped test reports.
impl std::fmt::Debug for Ability {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("parallel transactions")
    }
}

/// The lease duration of every claim.
pub(crate) const LEASE: Duration = Duration::from_secs(300);

/// One store over fresh tables.
pub(crate) struct TestContext<S: OutboxStore> {
    pub(crate) sandbox: Arc<dyn OutboxSandbox<S>>,
    pub(crate) store: S,
    claims: AtomicU64,
}

impl<S: OutboxStore> TestContext<S> {
    pub(crate) async fn open(sandbox: Arc<dyn OutboxSandbox<S>>) -> Result<Self, BoxError> {
        let store = sandbox.store().await?;
        store.check().await?;
        Ok(Self { sandbox, store, claims: AtomicU64::new(0) })
    }

    /// Appends events in a transaction, then commits or rolls back.
    pub(crate) async fn write(&self, events: &[Event], commit: bool) -> TestResult {
        let mut writer = self.sandbox.writer(true).await?;
        self.store.append(writer.connection(), events).await?;
        writer.end(commit).await
    }

    pub(crate) async fn commit(&self, events: &[Event]) -> TestResult {
        self.write(events, true).await
    }

    /// Claims events in strict order, under a new token.
    pub(crate) async fn claim(&self, limit: usize) -> Result<Claim, BoxError> {
        self.claim_by(&Orders::default(), limit).await
    }

    pub(crate) async fn claim_by(&self, orders: &Orders, limit: usize) -> Result<Claim, BoxError> {
        self.claim_with(&ClaimRequest::new(limit, orders)).await
    }

    pub(crate) async fn claim_with(&self, request: &ClaimRequest<'_>) -> Result<Claim, BoxError> {
        let token = Token::new("trial", self.claims.fetch_add(1, Ordering::Relaxed));
        let events = self.store.claim(&token, LEASE, request).await?;
        Ok(Claim { token, events })
    }

    /// Marks a whole claim as published. Returns how many events it still held.
    pub(crate) async fn complete(&self, held: &Claim) -> Result<usize, BoxError> {
        Ok(self.store.complete(&held.token, &held.ids()).await?)
    }

    /// Marks `ids` as published and checks that the claim still held them.
    pub(crate) async fn complete_some(&self, held: &Claim, ids: &[&str]) -> TestResult {
        let completed = self.store.complete(&held.token, ids).await?;
        ensure!(completed == ids.len(), "only {completed} of {ids:?} were completed");
        Ok(())
    }

    /// Puts a whole claim back. Returns how many events it still held.
    pub(crate) async fn put_back(&self, held: &Claim, verdict: Verdict) -> Result<usize, BoxError> {
        let unsent = |id: &&str| Unsent { id: (*id).to_owned(), verdict, error: Some("no\0 way".into()) };
        Ok(self.store.put_back(&held.token, &held.ids().iter().map(unsent).collect::<Vec<_>>()).await?)
    }
}

/// The result of one claim.
pub(crate) struct Claim {
    pub(crate) token: Token,
    pub(crate) events: Vec<Claimed>,
}

impl Claim {
    pub(crate) fn ids(&self) -> Vec<&str> {
        self.events.iter().map(|event| event.id.as_str()).collect()
    }

    pub(crate) fn expect(&self, ids: &[&str]) -> TestResult {
        let found = self.ids();
        ensure!(found == ids, "expected to claim {ids:?}, got {found:?}");
        Ok(())
    }
}

/// An event without an aggregate.
pub(crate) fn event(id: &str) -> Result<Event, BoxError> {
    Ok(Event::new(Destination::new("orders"), Message::new("{}").with_id(id.to_owned()))?)
}

/// An event whose id is its aggregate followed by its sequence number.
pub(crate) fn sequenced(aggregate: &str, sequence: i64) -> Result<Event, BoxError> {
    sequenced_to("orders", aggregate, sequence)
}

/// An event of an aggregate without a sequence. Its id is the aggregate followed by `number`.
pub(crate) fn unsequenced(aggregate: &str, number: usize) -> Result<Event, BoxError> {
    let mut message = Message::new("{}").with_id(format!("{aggregate}{number}"));
    message.aggregate_id = Some(aggregate.to_owned());
    Ok(Event::new(Destination::new("orders"), message)?)
}

pub(crate) fn sequenced_to(destination: &str, aggregate: &str, sequence: i64) -> Result<Event, BoxError> {
    let mut message = Message::new("{}").with_id(format!("{aggregate}{sequence}"));
    message.aggregate_id = Some(aggregate.to_owned());
    Ok(Event::new(Destination::new(destination), message)?.with_sequence(sequence)?)
}

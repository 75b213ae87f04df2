//! What operators do with an aftercommit inbox and outbox. The CLI and the web console both call it.
//!
//! [`Admin`] gives access to one database. Its reports only read, and each change runs inside a
//! [`Recording`](driver::Recording) in the audit log:
//!
//! ```no_run
//! # async fn example(admin: aftercommit_admin::Admin) -> Result<(), aftercommit_core::BoxError> {
//! use aftercommit_admin::{Operation, Operator};
//! use aftercommit_core::FailureStorage;
//! use aftercommit_inbox::dead_letters::{Bulk, IfHandled, Query};
//!
//! let query = Query::default().consumer("billing");
//! let replay = Operation::Replay(&query, FailureStorage::Database, IfHandled::Keep);
//! let recording = admin.record(&Operator::new("alice", "script"), &replay, None, Default::default()).await?;
//! let bulk = recording.attach(Bulk::replay());
//! recording.run(admin.failures().run(&query, &bulk, |_, outcome, _| recording.count(&outcome))).await?;
//! # Ok(()) }
//! ```

mod consumers;
mod dead_letters;
mod deployments;
mod doctor;
pub mod driver;
mod erase;
mod events;
mod operation;
mod rebuild;
mod recording;
mod retire;
mod source_records;
pub mod status;
mod text;
mod trace;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::chain;
use aftercommit_core::{BoxFuture, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::dead_letters::StoredFailures;
use aftercommit_inbox::driver::InboxAdmin;
use aftercommit_inbox::driver::admin::Role;
use aftercommit_inbox::driver::control::ConsumerControl;
use aftercommit_inbox::driver::dead_letters::FailureAdmin;
use aftercommit_outbox::{OutboxAdmin, OutboxStore};
use parking_lot::Mutex;
use time::OffsetDateTime;

pub use operation::{Operation, Operator};
pub use rebuild::Rebuild;
pub use retire::Retire;

/// Describes an error in one line, and gives specific advice if there is any.
pub type Explain = fn(&StoreError) -> (String, Option<&'static str>);

/// The inbox and outbox of one database. Clones share the stores.
#[derive(Clone)]
#[non_exhaustive]
pub struct Admin {
    inbox: Arc<dyn Inbox>,
    outbox: Arc<dyn Outbox>,
    failures: StoredFailures,
    failure_admin: Arc<dyn FailureAdmin>,
    control: Arc<dyn ConsumerControl>,
    /// The roles whose check has passed.
    passed: Arc<Mutex<HashSet<Role>>>,
    explain: Explain,
}

impl Admin {
    /// Takes an inbox and its outbox, as in `Admin::new(store.clone(), store.outbox())`. It does not use the database; see
    /// [`check`](Self::check).
    ///
    /// # Errors
    /// As [`StoredFailures::new`].
    pub fn new(
        inbox: impl InboxStore + InboxAdmin,
        outbox: impl OutboxStore + OutboxAdmin,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            failures: StoredFailures::new(&inbox)?,
            failure_admin: inbox.failure_admin(),
            control: inbox.consumer_control(),
            passed: Arc::default(),
            inbox: Arc::new(inbox),
            outbox: Arc::new(outbox),
            explain: |error| (chain(error), None),
        })
    }

    /// Checks the schema and the privileges of a role, unless that check has passed before.
    ///
    /// [`record`](Self::record) checks an operator's privileges by itself, and [`status`](Self::status) a reader's. Call this before
    /// any other report, from which row-level security could otherwise hide rows without an error.
    ///
    /// # Errors
    /// As [`InboxAdmin::check_role`].
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn check(&self, role: Role) -> Result<(), StoreError> {
        let has_passed = self.passed.lock().iter().any(|passed| [role, Role::Operator].contains(passed));
        if !has_passed {
            self.inbox.check_role(role).await?;
            self.passed.lock().insert(role);
        }
        Ok(())
    }

    /// As [`StoredFailures::retention`]. Default: 7 days.
    #[must_use]
    pub fn retention(self, age: Duration) -> Self {
        Self { failures: self.failures.retention(age), ..self }
    }

    /// Sets how errors are put into words. Default: the error and its sources, without advice.
    #[must_use]
    pub fn explain_with(self, explain: Explain) -> Self {
        Self { explain, ..self }
    }

    /// Puts an error into [words](Explain).
    #[must_use]
    pub fn explain(&self, error: &StoreError) -> (String, Option<&'static str>) {
        (self.explain)(error)
    }

    /// The inbox's records, and the sources' progress.
    #[must_use]
    pub fn inbox(&self) -> &dyn InboxAdmin {
        &*self.inbox
    }

    /// The outbox's events.
    #[must_use]
    pub fn outbox(&self) -> &dyn OutboxAdmin {
        &*self.outbox
    }

    /// The dead letters and waiting messages.
    #[must_use]
    pub const fn failures(&self) -> &StoredFailures {
        &self.failures
    }

    /// The pauses, instances, deployments and audit log.
    #[must_use]
    pub fn control(&self) -> &dyn ConsumerControl {
        &*self.control
    }

    /// Returns the database's time, in one request that reads no table.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn now(&self) -> Result<OffsetDateTime, StoreError> {
        self.outbox.current_time().await
    }
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").field("failures", &self.failures).finish_non_exhaustive()
    }
}

/// The part of [`InboxStore`] that does not depend on the driver's types.
trait Inbox: InboxAdmin {
    fn check_start(&self) -> BoxFuture<'_, Result<(), StoreError>>;
}

impl<S: InboxStore + InboxAdmin> Inbox for S {
    fn check_start(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.check()
    }
}

/// The same for [`OutboxStore`].
trait Outbox: OutboxAdmin {
    fn check_start(&self) -> BoxFuture<'_, Result<(), StoreError>>;
    fn current_time(&self) -> BoxFuture<'_, Result<OffsetDateTime, StoreError>>;
}

impl<S: OutboxStore + OutboxAdmin> Outbox for S {
    fn check_start(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.check()
    }

    fn current_time(&self) -> BoxFuture<'_, Result<OffsetDateTime, StoreError>> {
        self.now()
    }
}

//! The interface between the inbox and its stores, and what else aftercommit's own crates use of it.
//!
//! **This module is exempt from semver:** any release may change it.
//!
//! A store implements [`InboxStore`](crate::InboxStore) and the traits here. The crate `aftercommit-conformance` tests it.

pub use crate::admin::InboxAdmin;
pub use crate::consumer::routed::IntoConsumer;
pub use crate::handler::sequence::Advance;
pub use crate::handler::typed::{Typed, TypedWith};
pub use crate::handler::{BatchFn, HandlerFn};
pub use crate::lease::store::LeaseStore;
pub use crate::retention::store::RetentionStore;
pub use crate::store::{Failures, Session};
pub use crate::ticks::Ticks;

/// Read-only inspection of the inbox, for operators.
pub mod admin {
    pub use crate::admin::{InboxEntry, InboxFilter, Role, State, Summary};
}

/// The audit log of operators' changes; see `ConsumerControl::begin_change`.
pub mod audit {
    pub use crate::audit::{AuditEntry, AuditFilter, Change, DiscardLog, Discarded, Progress, Status};
}

/// Pauses and resumes consumers, and lists their instances.
pub mod control {
    pub use crate::control::store::{Activity, ConsumerControl, ERASED, Instance, InstanceState, Pause};

    /// The facts from which the admin crate decides what needs attention.
    pub mod facts {
        pub use crate::control::facts::{
            Backlogs, EventBacklog, KnownRelay, KnownSource, Read, RecordedLoss, Reports, Side,
            StoredBacklog, UnpublishedEvents, Unreadable,
        };
    }
}

/// The record of what is deployed, with which each start compares itself.
pub mod deployment {
    pub use crate::deployment::announce::announce;
    pub use crate::deployment::choices::{Candidate, Review, Syntax, review};
    pub use crate::deployment::declare::declare;
    pub use crate::deployment::record::{Deployment, Stage};
    pub use crate::deployment::wiring::{Wiring, WiringHistory, announce_types};
}

/// Retries and dead letters in the database.
pub mod failures {
    pub use crate::failures::{
        Attempt, BLOCKED_AFTER, Blockage, Blocker, DueRow, FailureSession, FailureStore, Gap, KeyId,
        LeaseRequest, Leased, LeasedKey, Limits, MissingRoute, Pending, PendingReplay, Record, RouteWait,
        Scope, Stamp, Totals, Transition, Trigger, Unfinished, cause, may_contain,
    };
}

/// Handlers that are plain `async fn`s, with optional shared state.
pub mod function {
    pub use crate::function::batch::{RawBatch, TypedBatch};
    pub use crate::function::commit::CommitFn;
    pub use crate::function::event::EventFn;
    pub use crate::function::lease_event::LeaseEventFn;
    pub use crate::function::prepare::PrepareFn;
    pub use crate::function::signature::{NoState, Signature, State};
    pub use crate::function::single::{Decoded, Raw};
}

/// Lease mode, for handlers whose effect is outside the database.
pub mod lease {
    pub use crate::lease::handler::Leased;
    pub use crate::lease::router::RouteOutput;
    pub use crate::lease::store::{
        Acquisition, LeaseKey, LeaseState, Lookup, LookupRequest, NotHeld, PastCall, UNVERIFIED,
    };
    pub use crate::lease::verifying::{NoResponse, RECORD_WAIT, Refused, Unreachable};
}

/// Inspects, replays and discards dead letters.
pub mod dead_letters {
    pub use crate::dead_letters::browsing::{Browsing, Seen};
    pub use crate::dead_letters::objection::Objection;
    pub use crate::dead_letters::reader::End;
    pub use crate::dead_letters::stored::{
        Backlog, Cause, Cursor, Detail, FailureAdmin, HistoryItem, Imported, Matches, Page, Span, Stats,
        StatsBuilder, retry_conflicts,
    };
    pub use crate::dead_letters::summary::{Incomplete, Summary};
    pub use crate::dead_letters::taking::Taking;
}

/// Deletes old inbox records.
pub mod retention {
    pub use crate::retention::progress::{ProgressReport, Recorded, SourceProgress};
    pub use crate::retention::prune::Pruned;
    pub use crate::retention::store::Prune;
}

/// The database interface of the inbox.
pub mod store {
    pub use crate::store::{
        BATCH_LOCK_TIMEOUT, CLAIM_LOCK_TIMEOUT, ClaimHeld, Counters, InboxRecord, IntoInbox, NextClaim,
        PartlyApplied, SharedState, WriteLockHeld,
    };
}

/// The consumer's part of `aftercommit::testing`.
pub mod test_mode {
    pub use crate::test_mode::{Outcome, enable, has_due_rows};
}

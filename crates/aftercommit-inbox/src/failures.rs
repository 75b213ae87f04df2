//! Retries and dead letters in the database. Start at
//! [`Subscription::failures_in_database`](aftercommit_core::Subscription::failures_in_database).
//!
//! ```text
//! lane: fail ─► store the row ─ commit ─► acknowledge
//! poller: lease due keys ─► dispatch ─► lane: begin ─ claim ─ handle ─ remove the row ─ commit
//! ```
//!
//! Every row belongs to a [key](KeyId). Instances lease keys instead of rows, which keeps a key's rows in order. The lease only
//! distributes the work: the claim and the removal of the row make the effect happen once.

pub(crate) mod auto_replays;
mod blockage;
mod blocked_keys;
mod cause;
mod delivery;
mod delivery_limit;
pub(crate) mod other_routes;
mod poller;
mod queued_keys;
pub(crate) mod record;
mod refusals;
mod review;
mod schedule;
mod storage;
mod store;
mod trigger;
mod window;

pub use blockage::{BLOCKED_AFTER, Blockage, Blocker};
pub use cause::{cause, may_contain};
pub(crate) use delivery::{StoredRow, stored_rows};
pub(crate) use poller::{MAX_LEASE, Poller};
pub use record::{Attempt, Gap, KeyId, Record, Scope, State, Transition};
pub(crate) use review::review;
pub(crate) use storage::Storage;
pub use store::{
    DueRow, FailureSession, FailureStore, LeaseRequest, Leased, LeasedKey, Limits, Pending, Totals,
};
pub use trigger::{MissingRoute, PendingReplay, RouteWait, Stamp, Trigger, Unfinished};

//! The broker's internal state and its faults, for aftercommit's own tests and simulation.
//!
//! **This module is exempt from semver:** any release may change it.

pub use crate::broker::control::Loss;
pub use crate::config::Distribution;
pub use crate::server::activity::{Activity, Change, ClientId, MessageState, QueueKind, QueuedMessage};
pub use crate::server::broken::Broken;
pub use crate::server::clock::Clock;
pub use crate::server::queue::{Depth, Limit, Overflow, Position};

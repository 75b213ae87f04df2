//! All of this crate's SQL.
//!
//! A message is ready when `visible_at` is 0. A lease or delay sets it to the expiry time, and each claim resets
//! expired rows to 0 before it takes the oldest ready ones. The index on `(queue, visible_at)` therefore serves every
//! query in publish order. The envelope and body are in a separate table that is written once.
//! Otherwise a claim would rewrite the body, which fails on a full disk.

mod claim;
mod declare;
mod erase;
mod inspect;
mod migrate;
mod publish;
mod retire;
mod settle;

pub(crate) use claim::{ClaimRows, ClaimedRow, Renew, ResetClock};
pub(crate) use declare::Declare;
pub(crate) use erase::{Erase, count_key};
pub(crate) use inspect::{QueueStatus, depth, has_other_tables, inspect, position, starts_in_future, status};
pub(crate) use migrate::{VERSION, migrate, version};
pub(crate) use publish::Publish;
pub(crate) use retire::{Retire, Unbind};
pub(crate) use settle::{Ack, Release, WriteProbe};

pub use inspect::Depth;

#[cfg(test)]
mod tests;

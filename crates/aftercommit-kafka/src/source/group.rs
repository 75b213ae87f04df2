//! Membership of the consumer group: polling, rebalances and offset commits.

mod commits;
mod committed;
pub(super) mod context;
mod deleted_tiers;
mod learn;
pub(super) mod membership;
mod pacing;
mod poller;
mod rebalance;
pub(super) mod rejoin;
mod start;
mod unflushed;

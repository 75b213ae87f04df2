//! Membership of the consumer group: polling, rebalances and offset commits.

mod commits;
mod committed;
pub(super) mod context;
mod deleted_tiers;
pub(super) mod membership;
mod poller;
mod rebalance;
mod refusal;
pub(super) mod rejoin;
mod start;
mod unflushed;

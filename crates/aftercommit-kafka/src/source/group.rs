//! Membership of the consumer group: polling, rebalances and offset commits.
//!
//! The helpers here and in `fetch` are generic over the consumer context, so that they need not import `context`.
//!
//! With the cooperative assignor, a commit that coincides with a rebalance and a metadata refresh can cost a member all its
//! partitions. Compare <https://github.com/confluentinc/librdkafka/issues/4059>.

mod commits;
mod committed;
pub(super) mod context;
mod deleted_tiers;
pub(super) mod membership;
mod missing_topic;
mod poller;
mod rebalance;
mod refusal;
pub(super) mod rejoin;
mod start;
mod unflushed;

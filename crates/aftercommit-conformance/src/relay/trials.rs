//! The relay tests, by topic.

mod crash;
mod order;
mod outage;
mod refusal;

use aftercommit_outbox::OutboxStore;

use super::context::TestContext;
use crate::inbox::case::Case;

pub(super) fn all<S: OutboxStore>() -> Vec<Case<TestContext<S>>> {
    [order::cases(), refusal::cases(), outage::cases(), crash::cases()].into_iter().flatten().collect()
}

//! The outbox tests, by topic.

mod admin;
mod append;
mod claim;
mod order;
mod settle;

use aftercommit_outbox::OutboxStore;

use super::context::Case;

pub(super) fn all<S: OutboxStore>() -> impl Iterator<Item = Case<S>> {
    [admin::cases(), append::cases(), claim::cases(), order::cases(), settle::cases()].into_iter().flatten()
}

//! The store tests, by topic.

mod claim;
mod commit;
mod counter;
mod fault;
mod proof;
mod session;
mod setup;
mod transaction;

use aftercommit_inbox::InboxStore;

use super::context::Case;

pub(super) fn all<S: InboxStore>() -> impl Iterator<Item = Case<S>> {
    [
        claim::cases(),
        transaction::cases(),
        proof::cases(),
        commit::cases(),
        counter::cases(),
        session::cases(),
        fault::cases(),
        setup::cases(),
    ]
    .into_iter()
    .flatten()
}

//! The inbox tests, by topic.

mod batch;
mod breaker;
mod converters;
mod crash;
mod failure;
mod foreign;
mod ids;
mod interop;
mod keys;
mod lease;
mod once;
mod outage;
mod pacing;
mod parallel;
mod pause;
mod retention;
mod retry;
mod shutdown;
mod switch;
mod takeover;

use aftercommit_inbox::InboxStore;

use super::case::Case;
use super::context::TestContext;
use super::lease_probe::FullStore;

pub(super) fn all<S: InboxStore>() -> Vec<Case<TestContext<S>>> {
    let topics = [
        once::cases(),
        ids::cases(),
        interop::cases(),
        failure::cases(),
        batch::cases(),
        foreign::cases(),
        retry::cases(),
        keys::cases(),
        converters::cases(),
        crash::cases(),
        parallel::cases(),
        outage::cases(),
        shutdown::cases(),
        breaker::cases(),
        pacing::cases(),
    ];
    topics.into_iter().flatten().collect()
}

pub(super) fn lease_and_retention<S: FullStore>() -> Vec<Case<TestContext<S>>> {
    [lease::cases(), takeover::cases(), retention::cases(), pause::cases()].into_iter().flatten().collect()
}

pub(super) fn with_stored_failures<S: FullStore>() -> Vec<Case<TestContext<S>>> {
    [all(), lease_and_retention(), switch::cases()].into_iter().flatten().collect()
}

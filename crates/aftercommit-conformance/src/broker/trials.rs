//! The broker tests, by topic.

mod again;
mod connection;
mod dead_letter;
mod delivery;
mod message;
mod publish;
mod read_only;
mod reopen;
mod settle;
mod topology;

use super::context::Case;

pub(super) fn all() -> impl Iterator<Item = Case> {
    [
        delivery::cases(),
        settle::cases(),
        connection::cases(),
        reopen::cases(),
        publish::cases(),
        message::cases(),
        topology::cases(),
        dead_letter::cases(),
        again::cases(),
        read_only::cases(),
    ]
    .into_iter()
    .flatten()
}

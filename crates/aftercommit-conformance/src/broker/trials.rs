//! The broker tests, by topic.

mod connection;
mod dead_letter;
mod delivery;
mod message;
mod publish;
mod read_only;
mod reopen;
mod retire;
mod retry_copy;
mod routing;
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
        routing::cases(),
        retire::cases(),
        dead_letter::cases(),
        retry_copy::cases(),
        read_only::cases(),
    ]
    .into_iter()
    .flatten()
}

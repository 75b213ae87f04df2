//! Kafka consumer groups under rebalances, slow handlers, kills, outages, topic changes and other clients' records.

mod between;
mod close;
mod fenced;
mod foreign;
mod forgotten;
mod hops;
mod killed;
mod logs;
mod members;
mod place;
mod positions;
mod records;
mod room;
mod slow;
mod stuck;
mod threads;
mod topics;

use aftercommit_conformance::trial::Trial;

pub(crate) fn trials() -> Vec<Trial> {
    let trials = [
        close::trials(),
        fenced::trials(),
        forgotten::trials(),
        hops::trials(),
        killed::trials(),
        logs::trials(),
        members::trials(),
        positions::trials(),
        records::trials(),
        room::trials(),
        slow::trials(),
        stuck::trials(),
        topics::trials(),
    ];
    trials.into_iter().flatten().collect()
}

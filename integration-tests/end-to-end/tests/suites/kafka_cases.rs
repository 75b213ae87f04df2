//! Kafka consumer groups under rebalances, slow handlers, kills, outages, topic changes and other clients' records.

mod close;
mod copies;
mod empty_metadata;
mod fenced;
mod fixture;
mod killed;
mod members;
mod offset_fetch;
mod offset_gaps;
mod positions;
mod prefetch;
mod protocol_proxy;
mod python_client;
mod records;
mod slow_handlers;
mod threads;
mod topics;

use aftercommit_conformance::trial::Trial;

pub(crate) fn trials() -> Vec<Trial> {
    let trials = [
        close::trials(),
        fenced::trials(),
        empty_metadata::trials(),
        copies::trials(),
        killed::trials(),
        offset_gaps::trials(),
        members::trials(),
        positions::trials(),
        records::trials(),
        prefetch::trials(),
        slow_handlers::trials(),
        offset_fetch::trials(),
        topics::trials(),
    ];
    trials.into_iter().flatten().collect()
}

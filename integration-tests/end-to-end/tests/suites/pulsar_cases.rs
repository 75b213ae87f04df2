//! Pulsar consumers under topic changes, broker crashes, and other clients' batches and messages.

mod batches;
mod changes;
mod failing;
mod fixture;
mod python_client;
mod records;

use aftercommit_conformance::trial::Trial;

pub(crate) fn trials() -> Vec<Trial> {
    let trials = [batches::trials(), changes::trials(), failing::trials(), records::trials()];
    trials.into_iter().flatten().collect()
}

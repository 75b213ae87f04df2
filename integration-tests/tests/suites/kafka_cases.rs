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

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::trial::Trial;
use aftercommit_core::BoxError;
use futures_util::future::BoxFuture;

/// Includes node startup.
const DEADLINE: Duration = Duration::from_secs(600);

type Done = Result<(), BoxError>;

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

fn trial<F: Future<Output = Done> + Send + 'static>(name: &str, run: fn() -> F) -> Trial {
    Trial::new(name, DEADLINE, Arc::new(move || -> BoxFuture<'static, Done> { Box::pin(run()) }))
}

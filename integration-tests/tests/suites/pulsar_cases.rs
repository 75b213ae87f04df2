//! Pulsar consumers under topic changes, broker crashes, and other clients' batches and messages.

mod batches;
mod changes;
mod failing;
mod foreign;
mod place;
mod records;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::trial::Trial;
use aftercommit_core::BoxError;
use futures_util::future::BoxFuture;

const DEADLINE: Duration = Duration::from_secs(600);

type Done = Result<(), BoxError>;

pub(crate) fn trials() -> Vec<Trial> {
    let trials = [batches::trials(), changes::trials(), failing::trials(), records::trials()];
    trials.into_iter().flatten().collect()
}

fn trial<F: Future<Output = Done> + Send + 'static>(name: &str, run: fn() -> F) -> Trial {
    Trial::new(name, DEADLINE, Arc::new(move || -> BoxFuture<'static, Done> { Box::pin(run()) }))
}

//! Everything that the consumer takes from its process, apart from tokio's clock.
//!
//! The simulation replaces these, so that it can freeze or kill one instance and repeat a run. For the same reason, every `select!` of
//! the consumer is `biased`, a `watch` channel has one waiting task, and no decision depends on the order of a hash map.

use std::sync::Arc;

use aftercommit_core::BoxFuture;
use aftercommit_core::driver::environment::{Environment, current};
pub(crate) use aftercommit_core::driver::environment::{now_utc, random};
use rand::RngExt as _;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::task::TaskTracker;
use uuid::{Builder, Uuid};

pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    match current() {
        None => tokio::spawn(task),
        Some(environment) => spawn_simulated(environment, Box::pin(task)),
    }
}

fn spawn_simulated<T: Send + 'static>(
    environment: Arc<dyn Environment>,
    task: BoxFuture<'static, T>,
) -> JoinHandle<T> {
    tokio::spawn(async move {
        let mut output = None;
        environment.adopt(Box::pin(async { output = Some(task.await) })).await;
        match output {
            Some(output) => output,
            // The process was killed, and so was any task that waits for this one.
            None => std::future::pending().await,
        }
    })
}

pub(crate) fn spawn_tracked(tracker: &TaskTracker, task: impl Future<Output = ()> + Send + 'static) {
    spawn(tracker.track_future(task));
}

pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if current().is_some() { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}

/// Returns this process's value of a `static`. A simulated process has room for one type.
pub(crate) fn process_state<T: Clone + Default + Send + Sync + 'static>(real: &T) -> T {
    let simulated = current().and_then(|environment| {
        environment.process_state().get_or_init(|| Box::new(T::default())).downcast_ref().cloned()
    });
    simulated.unwrap_or_else(|| real.clone())
}

pub(crate) fn new_uuid() -> Uuid {
    // A forked process inherits its parent's generator, so real ids come from the operating system.
    current()
        .map_or_else(Uuid::new_v4, |_| Builder::from_random_bytes(random(|rng| rng.random())).into_uuid())
}

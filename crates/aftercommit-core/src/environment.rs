//! Wall time and randomness, which the project's simulation replaces so that a seed repeats its run.
//!
//! This module is for aftercommit's own crates, and is exempt from semver. Without the feature `unstable-simulation`, nothing can be
//! replaced and every function calls the system. Monotonic time needs no replacement, because tokio's clock can be paused.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use rand::Rng;
use time::OffsetDateTime;

use crate::BoxFuture;

/// A simulated process. While one is [`current`], blocking work runs on the calling thread.
pub trait Environment: Send + Sync {
    /// Returns the wall time.
    fn now_utc(&self) -> OffsetDateTime;

    /// Calls `draw` with the random number generator.
    fn with_rng(&self, draw: &mut dyn FnMut(&mut dyn Rng));

    /// Wraps a task that this process spawns. The result may suspend the task, or drop it and return.
    fn adopt<'a>(self: Arc<Self>, task: BoxFuture<'a, ()>) -> BoxFuture<'a, ()> {
        task
    }

    /// Holds what a real process keeps in a `static`.
    fn process_state(&self) -> &OnceLock<Box<dyn Any + Send + Sync>>;
}

#[cfg(feature = "unstable-simulation")]
thread_local! {
    static CURRENT: std::cell::RefCell<Option<Arc<dyn Environment>>> = const { std::cell::RefCell::new(None) };
}

/// Makes `environment` this thread's [`current`] one during `run`.
#[cfg(feature = "unstable-simulation")]
pub fn scope<T>(environment: Arc<dyn Environment>, run: impl FnOnce() -> T) -> T {
    struct Restore(Option<Arc<dyn Environment>>);

    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0.take());
        }
    }

    let _restore = Restore(CURRENT.replace(Some(environment)));
    run()
}

/// Returns the simulated process that this thread is running.
#[inline]
#[must_use]
pub fn current() -> Option<Arc<dyn Environment>> {
    #[cfg(feature = "unstable-simulation")]
    return CURRENT.try_with(|current| current.borrow().clone()).ok().flatten();
    #[cfg(not(feature = "unstable-simulation"))]
    None
}

/// Returns the wall time.
#[must_use]
pub fn now_utc() -> OffsetDateTime {
    current().map_or_else(OffsetDateTime::now_utc, |environment| environment.now_utc())
}

/// Returns what `draw` takes from the random number generator.
pub fn random<T>(draw: impl Fn(&mut dyn Rng) -> T) -> T {
    let mut value = None;
    if let Some(environment) = current() {
        environment.with_rng(&mut |rng| value = Some(draw(rng)));
    }
    value.unwrap_or_else(|| draw(&mut rand::rng()))
}

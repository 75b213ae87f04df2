//! The broker's clock.

use std::sync::Arc;
use std::time::Duration;

use crate::server::Server;

/// The broker's clock. With [`Time::Virtual`](crate::Time::Virtual), only [`advance`](Self::advance) moves it.
#[derive(Clone, Debug)]
pub struct Clock {
    server: Arc<Server>,
}

impl Clock {
    pub(crate) const fn new(server: Arc<Server>) -> Self {
        Self { server }
    }

    /// Returns the time since the broker was created.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.server.lock().now
    }

    /// Advances the clock and wakes any task whose wait has ended.
    pub fn advance(&self, by: Duration) {
        self.server.update(|state| state.now += by);
    }
}

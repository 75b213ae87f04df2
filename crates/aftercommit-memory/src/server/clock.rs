//! The broker's time.

use std::sync::Arc;
use std::time::Duration;

use crate::server::Server;

/// The broker's clock. With [`Time::Virtual`](crate::Time::Virtual) it stands still until somebody moves it.
#[derive(Clone, Debug)]
pub struct Clock {
    server: Arc<Server>,
}

impl Clock {
    pub(crate) const fn new(server: Arc<Server>) -> Self {
        Self { server }
    }

    /// How much time has passed since the broker was made.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.server.lock().now
    }

    /// Moves the clock and wakes everybody for whom something became due.
    pub fn advance(&self, by: Duration) {
        self.server.update(|state| state.now += by);
    }
}

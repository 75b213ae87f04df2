//! Instants that several periodic tasks share.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

/// A longer period could overflow the clock.
const MAX_PERIOD: Duration = Duration::from_hours(24 * 365);

/// Gives tasks the same instants for their periodic queries, so that those can be combined. Clones share the instants.
#[derive(Clone, Debug, Default)]
pub struct Ticks(Arc<OnceLock<Instant>>);

impl Ticks {
    /// The next of the instants that are `period` apart.
    #[must_use]
    pub fn next(&self, period: Duration) -> Instant {
        let period = period.clamp(Duration::from_nanos(1), MAX_PERIOD);
        let first = *self.0.get_or_init(Instant::now);
        let now = Instant::now();
        now + period - Duration::from_nanos_u128((now - first).as_nanos() % period.as_nanos())
    }
}

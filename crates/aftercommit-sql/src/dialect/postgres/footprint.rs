//! Keeps the store's own pool as small as its load allows.
//!
//! sqlx lends the least recently used connection, so the periodic statements of an idle process would keep every one from timing out.

use std::time::Duration;

use parking_lot::Mutex;
use sqlx::Connection as _;
use sqlx::postgres::PgPool;
use tokio::time::Instant;

/// A connection returns to the pool in the background, so consecutive statements alternate between two.
const KEPT: usize = 2;

/// Further connections are closed once they were not needed for this long.
const WINDOW: Duration = Duration::from_secs(5);

/// How long one of the store's statements waits for another before it opens a connection. Periodic ones coincide by design.
const WAIT_BEFORE_OPENING: Duration = Duration::from_millis(20);

pub(super) struct Footprint(Mutex<Window>);

struct Window {
    began: Instant,
    fewest_idle: usize,
}

impl Default for Footprint {
    fn default() -> Self {
        Self(Mutex::new(Window { began: Instant::now(), fewest_idle: 0 }))
    }
}

impl Footprint {
    /// Precedes each of the store's statements. It closes surplus connections, and returns how long the statement should wait for its turn.
    pub(super) fn before_statement(&self, pool: &PgPool) -> Duration {
        let surplus = self.0.lock().observe(pool.num_idle(), Instant::now());
        for conn in std::iter::from_fn(|| pool.try_acquire()).take(surplus) {
            tokio::spawn(conn.detach().close());
        }
        if pool.num_idle() >= KEPT { Duration::ZERO } else { WAIT_BEFORE_OPENING }
    }
}

impl Window {
    /// Returns the number of connections to close.
    fn observe(&mut self, idle: usize, now: Instant) -> usize {
        self.fewest_idle = self.fewest_idle.min(idle);
        if now < self.began + WINDOW {
            return 0;
        }
        // A statement that waits for its turn has seen the connection of the one before it in use.
        let surplus = (self.fewest_idle + 1).min(idle).saturating_sub(KEPT);
        *self = Self { began: now, fewest_idle: idle - surplus };
        surplus
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connections_that_were_idle_for_a_whole_window_are_closed() {
        let start = Instant::now();
        let mut window = Window { began: start, fewest_idle: 9 };
        assert_eq!(window.observe(1, start + WINDOW / 2), 0);
        assert_eq!(window.observe(9, start + WINDOW), 0, "a burst has needed them");
        assert_eq!(window.observe(9, start + 2 * WINDOW), 9 - KEPT);
        assert_eq!(window.observe(KEPT, start + 3 * WINDOW), 0);
    }
}

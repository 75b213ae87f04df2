//! Keeps the store's own pool as small as its load allows.
//!
//! sqlx opens a connection whenever none is idle, and lends the least recently used one. So the periodic statements of an idle process,
//! which coincide by design, would open several and keep them all from timing out.

use std::time::Duration;

use parking_lot::Mutex;
use sqlx::Connection as _;
use sqlx::postgres::PgPool;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

/// A connection returns to the pool in the background, so consecutive statements alternate between two.
const KEPT: usize = 2;

/// One further connection is closed in each such interval, once there has been a surplus for [`SURPLUS_TIME`].
const CLOSE_INTERVAL: Duration = Duration::from_secs(1);
const SURPLUS_TIME: Duration = Duration::from_secs(3);

/// How long one of the store's statements waits for a connection to become idle, before it opens one.
const WAIT_BEFORE_OPENING: Duration = Duration::from_millis(20);

/// The pool does not announce an idle connection.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Footprint {
    surplus: Mutex<Surplus>,
    acquiring: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Surplus {
    observed_at: Option<Instant>,
    since: Option<Instant>,
}

impl Footprint {
    /// Precedes each of the store's own statements, which keeps the result until it has its connection. Cancel safe.
    pub(super) async fn before_acquiring(&self, pool: &PgPool) -> Option<MutexGuard<'_, ()>> {
        let has_surplus = self.surplus.lock().observe(pool.num_idle(), Instant::now());
        if has_surplus && let Some(conn) = pool.try_acquire() {
            tokio::spawn(conn.detach().close());
        }
        if pool.num_idle() > KEPT {
            return None;
        }
        let wait = async {
            let acquiring = self.acquiring.lock().await;
            while pool.num_idle() == 0 && pool.size() as usize >= KEPT {
                sleep(POLL_INTERVAL).await;
            }
            acquiring
        };
        timeout(WAIT_BEFORE_OPENING, wait).await.ok()
    }
}

impl Surplus {
    /// Returns whether to close a connection.
    fn observe(&mut self, idle: usize, now: Instant) -> bool {
        if self.observed_at.is_some_and(|at| now < at + CLOSE_INTERVAL) {
            return false;
        }
        self.observed_at = Some(now);
        self.since = (idle > KEPT).then(|| self.since.unwrap_or(now));
        self.since.is_some_and(|since| now >= since + SURPLUS_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_surplus_closes_one_connection_a_second() {
        let start = Instant::now();
        let mut surplus = Surplus::default();
        let mut observe = |millis, idle| surplus.observe(idle, start + Duration::from_millis(millis));
        assert!(!observe(0, 9) && !observe(2000, KEPT) && !observe(3000, 9), "a burst has needed them");
        assert!(observe(6000, 9) && !observe(6500, 8) && observe(7000, 8));
        assert!(!observe(8000, KEPT));
    }
}

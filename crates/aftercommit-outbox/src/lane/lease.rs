//! What a lane holds, and until when.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::relay::retrying_store::Desk;
use crate::store::{OutboxStore, Token};

/// A lease as this process knows it: by its own clock, from before the database was asked. It ends here first.
pub(crate) struct Hold {
    begun: Instant,
    lease: Duration,
    /// When it was last renewed, in milliseconds after it began.
    renewed: AtomicU64,
}

impl Hold {
    /// Before the claim.
    pub(crate) fn begin(lease: Duration) -> Self {
        Self { begun: Instant::now(), lease, renewed: AtomicU64::new(0) }
    }

    /// Whether it lasts for at least so long from now. A process that stood still learns here that it did.
    pub(crate) fn covers(&self, time: Duration) -> bool {
        let renewed = Duration::from_millis(self.renewed.load(Ordering::Relaxed));
        self.begun.elapsed() + time <= renewed + self.lease
    }

    /// Notes a renewal that was asked for at this age.
    pub(crate) fn renewed_at(&self, age: Duration) {
        self.renewed.store(u64::try_from(age.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

/// Keeps a lease from ending while there are events without an answer.
pub(crate) struct Renewal<'a> {
    hold: &'a Hold,
    /// `None`: another relay has some of them.
    due: Option<Instant>,
}

impl<'a> Renewal<'a> {
    pub(crate) fn of(hold: &'a Hold) -> Self {
        Self { hold, due: Some(hold.begun + hold.lease / 3) }
    }

    /// Renews the lease on these events when a third of it has passed. If that fails, or finds that another relay has them, the
    /// lease ends.
    pub(crate) async fn renew<'e, S: OutboxStore>(
        &mut self,
        desk: &Desk<S>,
        token: &Token,
        events: impl FnOnce() -> Vec<&'e str>,
    ) {
        let now = Instant::now();
        if self.due.is_none_or(|due| now < due) {
            return;
        }
        let (hold, ids) = (self.hold, events());
        self.due = Some(now + hold.lease / 3);
        match desk.note(desk.store.renew(token, &ids, hold.lease).await) {
            Ok(held) if held == ids.len() => hold.renewed_at(now - hold.begun),
            Ok(_) => self.due = None,
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lease_ends_by_the_clock_of_this_process_too() {
        let second = Duration::from_secs(1);
        let hold = Hold::begin(60 * second);
        assert!(hold.covers(60 * second) && !hold.covers(61 * second));
        tokio::time::advance(50 * second).await;
        assert!(hold.covers(10 * second) && !hold.covers(11 * second));
        hold.renewed.store(30_000, Ordering::Relaxed);
        assert!(hold.covers(40 * second) && !hold.covers(41 * second));
    }
}

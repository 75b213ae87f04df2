//! Stops a consumer at its planned crash point.

use std::future::pending;
use std::sync::Arc;

use tokio::sync::watch;

use crate::plan::{Crash, CrashAt};

/// The default never fires.
#[derive(Clone, Default)]
pub(crate) struct CrashTrigger {
    crash: Option<Crash>,
    /// How often the planned point has been reached.
    arrivals: Arc<watch::Sender<usize>>,
}

impl CrashTrigger {
    pub(crate) fn new(crash: Option<Crash>) -> Self {
        Self { crash, arrivals: Arc::default() }
    }

    /// From the planned arrival on, it never returns, so that no task passes a crash point before the process exits.
    pub(crate) async fn pass(&self, point: CrashAt) {
        let Some(crash) = self.crash else { return };
        if point == crash.at {
            self.arrivals.send_modify(|arrivals| *arrivals += 1);
        }
        let has_fired = *self.arrivals.borrow() > crash.nth;
        if has_fired {
            pending().await
        }
    }

    /// Waits for the planned arrival.
    pub(crate) async fn fired(&self) {
        let Some(crash) = self.crash else { return pending().await };
        // The wait cannot fail, because `self` holds the sender.
        let _ = self.arrivals.subscribe().wait_for(|arrivals| *arrivals > crash.nth).await;
    }
}

use aftercommit::core::{Acker, Redelivery, SettleError, Settled};
use aftercommit_conformance::faults::{FaultyAcker, Script};
use async_trait::async_trait;

use super::journal::{Journal, Receipt};

/// Logs before and after each acknowledgement. Injected faults fire between the two lines.
pub(super) struct LabAcker {
    pub(super) inner: Box<dyn Acker>,
    pub(super) receipt: Receipt,
    pub(super) journal: Journal,
    pub(super) script: Script,
}

#[async_trait]
impl Acker for LabAcker {
    #[expect(clippy::disallowed_methods, reason = "a decorator that forwards its caller's acknowledgement")]
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let Self { inner, receipt, journal, script } = *self;
        let _guard = journal.broker_lock().await;
        // Only a message that this process committed is a crash point; a duplicate has no effect to lose.
        let inner: Box<dyn Acker> =
            if journal.settling(&receipt) { Box::new(FaultyAcker::new(inner, script)) } else { inner };
        let settled = inner.ack().await?;
        journal.done(&receipt);
        Ok(settled)
    }

    async fn give_back(self: Box<Self>, when: Redelivery) -> Result<Settled, SettleError> {
        self.inner.give_back(when).await
    }

    fn is_lost(&self) -> bool {
        self.inner.is_lost()
    }
}

use aftercommit::core::{Acker, Redelivery, SettleError, Settled};
use async_trait::async_trait;

use super::journal::{Journal, Receipt};
use crate::crash_trigger::CrashTrigger;
use crate::plan::CrashAt;

/// Logs before and after each acknowledgement. Injected faults fire between the two lines.
pub(super) struct LabAcker {
    pub(super) inner: Box<dyn Acker>,
    pub(super) receipt: Receipt,
    pub(super) journal: Journal,
    pub(super) trigger: CrashTrigger,
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl Acker for LabAcker {
    #[expect(clippy::disallowed_methods, reason = "a decorator that forwards its caller's acknowledgement")]
    async fn ack(self: Box<Self>) -> Result<Settled, SettleError> {
        let Self { inner, receipt, journal, trigger } = *self;
        let _guard = journal.broker_lock().await;
        // Only a message that this process committed is a crash point; a duplicate has no effect to lose.
        if journal.settling(&receipt) {
            trigger.pass(CrashAt::BeforeConfirm).await;
        }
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

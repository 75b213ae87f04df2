//! Naive consumers for the counter-experiments. Each has a common defect that the experiment must detect.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::{Acker, Delivery, Settled, Source};
use aftercommit_diagnostics::command::CommandError;

use tokio::time::timeout;

use super::assignment::Method;
use super::journal::{Journal, Receipt};
use crate::database::{HandlerLog as _, RunDatabase};
use crate::error::doing;
use crate::order::{Order, id_of};
use crate::plan::Crash;

/// There always is a next message, because no crash point is at the end of the queue. This is shorter than the lab's
/// timeout for a log line.
const NEXT_MESSAGE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Naive {
    pub(super) db: Arc<dyn RunDatabase>,
    pub(super) journal: Journal,
    pub(super) method: Method,
    pub(super) crash: Option<Crash>,
    pub(super) spared: Vec<Order>,
}

impl Naive {
    /// Handles messages one at a time.
    pub(super) async fn run(
        mut self,
        mut source: Box<dyn Source>,
        stop: impl Future<Output = ()>,
    ) -> Result<(), CommandError> {
        let mut stop = std::pin::pin!(stop);
        loop {
            let received = tokio::select! {
                biased;
                () = &mut stop => break,
                received = source.recv(1) => received,
            };
            for delivery in received.map_err(doing("receiving"))? {
                self.handle(&mut *source, delivery).await?;
            }
        }
        source.close().await.map_err(doing("closing the source"))
    }

    async fn handle(&mut self, source: &mut dyn Source, delivery: Delivery) -> Result<(), CommandError> {
        let hint = source.capabilities().hint;
        let receipt = self.journal.receipt(&delivery.message, delivery.redelivered, hint).await;
        self.journal.received(&receipt);
        self.journal.handling(&receipt.message);
        let acker = delivery.into_acker();
        match self.method {
            Method::ConfirmFirst => self.confirm_first(source, &receipt, acker).await?,
            Method::TwoTransactions => self.two_transactions(&receipt, acker).await?,
            Method::NoInbox | Method::Inbox => self.no_inbox(&receipt, acker).await?,
        }
        self.journal.done(&receipt);
        Ok(())
    }

    async fn confirm_first(
        &mut self,
        source: &mut dyn Source,
        receipt: &Receipt,
        acker: Box<dyn Acker>,
    ) -> Result<(), CommandError> {
        let settled = acknowledge(acker).await?;
        // A staged acknowledgement has not reached the broker, so a crash would lose nothing. Crash at a later message.
        if self.should_crash(receipt) && settled != Settled::Staged {
            // The acknowledgement triggers the next delivery. Waiting for it makes the state at the crash reproducible.
            let _ = timeout(NEXT_MESSAGE_TIMEOUT, source.recv(1)).await;
            self.journal.crash();
        }
        if self.db.write_both(&receipt.message).await? {
            self.journal.handled(&receipt.message);
        }
        self.journal.settling(receipt);
        Ok(())
    }

    async fn two_transactions(
        &mut self,
        receipt: &Receipt,
        acker: Box<dyn Acker>,
    ) -> Result<(), CommandError> {
        let id = id_of(&receipt.message);
        if self.db.is_recorded(&id).await? {
            self.journal.settling(receipt);
            return acknowledge(acker).await.map(drop);
        }
        self.effect(receipt).await?;
        self.db.write_record(&id).await?;
        acknowledge(acker).await.map(drop)
    }

    async fn no_inbox(&mut self, receipt: &Receipt, acker: Box<dyn Acker>) -> Result<(), CommandError> {
        self.effect(receipt).await?;
        acknowledge(acker).await.map(drop)
    }

    async fn effect(&mut self, receipt: &Receipt) -> Result<(), CommandError> {
        self.db.write_effect(&receipt.message).await?;
        self.journal.handled(&receipt.message);
        self.journal.settling(receipt);
        if self.should_crash(receipt) {
            self.journal.crash();
        }
        Ok(())
    }

    /// Counts down to the crash point, which lies between the two steps that should be atomic.
    fn should_crash(&mut self, receipt: &Receipt) -> bool {
        let id = id_of(&receipt.message);
        match &mut self.crash {
            Some(Crash { nth: 0, .. }) => self.spared.iter().all(|order| order.message_id() != id),
            Some(crash) => {
                crash.nth -= 1;
                false
            }
            None => false,
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "naive consumers acknowledge without evidence")]
async fn acknowledge(acker: Box<dyn Acker>) -> Result<Settled, CommandError> {
    acker.ack().await.map_err(doing("acknowledging"))
}

//! Runs a service's consumers on the previous broker until it may start on the new one.

use std::sync::Arc;

use aftercommit_inbox::deployment::BrokerMove;
use aftercommit_inbox::{InboxStore, RetentionStore};
use futures_util::TryFutureExt as _;

use super::start::Started;
use super::{Parts, ServiceError};

impl<S: InboxStore + RetentionStore> Parts<S> {
    /// Returns early at a shutdown. Any consumers that it leaves in `started` are still to be shut down.
    pub(super) async fn leave_previous_broker(
        &self,
        change: &BrokerMove,
        started: &mut Started,
    ) -> Result<(), ServiceError> {
        let stop = &self.handle.stop;
        for (index, queue) in change.queues() {
            let (_, consumer) = &self.consumers[index];
            let start = || consumer.clone().start(Arc::clone(change.previous()), queue.clone());
            let starting = self.retry(|| start().map_err(ServiceError::starting(queue)));
            let Some(running) = stop.run_until_cancelled(starting).await else { return Ok(()) };
            let running = running?;
            change.report_to(&running.health());
            self.add_consumer(started, running);
        }
        self.handle.state().is_moving = true;
        if let Some(consumers) = started.consumers.take() {
            let until = async {
                stop.run_until_cancelled(change.drained()).await;
                // Their shutdown is no reason for a restart.
                self.handle.state().consumers = None;
            };
            consumers.until(until).await?;
        }
        let finished = stop.run_until_cancelled(change.finish()).await;
        self.handle.state().is_moving = false;
        finished.unwrap_or(Ok(())).map_err(ServiceError::Deployment)
    }
}

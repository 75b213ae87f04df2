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
            self.add_consumer(started, running?);
        }
        self.handle.state().is_moving = true;
        // The shutdown of these consumers is no reason for a restart.
        let on_stop = || self.handle.state().consumers = None;
        let has_left = change.run(started.consumers.take(), stop.cancelled(), on_stop).await;
        self.handle.state().is_moving = false;
        Ok(has_left.map(drop)?)
    }
}

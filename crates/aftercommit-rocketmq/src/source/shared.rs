//! What the tasks of one source share.

use std::sync::Arc;

use aftercommit_core::Subscription;
use aftercommit_core::driver::source::LossRecorder;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::buffer::Buffer;
use super::health::Health;
use crate::client::Client;
use crate::publisher::RocketMqPublisher;
use crate::topology::Names;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) client: Arc<Client>,
    pub(super) subscription: Subscription,
    pub(super) names: Names,
    pub(super) reads_dead_letters: bool,
    pub(super) recorder: Option<Arc<dyn LossRecorder>>,
    /// Publishes the copies that the source itself makes.
    pub(super) publisher: RocketMqPublisher,
    pub(super) buffer: Arc<Buffer>,
    pub(super) health: Health,
    /// Cancelled when no further poll may start.
    pub(super) closing: CancellationToken,
    /// Cancelled when the source is dropped. Ends every task at once, as a crash would.
    pub(super) dropped: CancellationToken,
    /// The tasks that may still add messages to the buffer.
    pub(super) receiving: TaskTracker,
    pub(super) leases: TaskTracker,
    /// Cancelled once the leases have ended, because changing an invisible time needs a registered member.
    pub(super) released: CancellationToken,
    pub(super) supervisors: TaskTracker,
}

impl Shared {
    pub(super) fn spawn(&self, on: &TaskTracker, task: impl Future<Output = ()> + Send + 'static) {
        on.spawn(self.dropped.clone().run_until_cancelled_owned(task));
    }
}

//! The broker-specific part of the consumer soak.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use tokio_util::sync::CancellationToken;

use super::chaos::Fault;
use super::checks::history::Finding;
use super::servers::Server;
use crate::database::Database;

/// The broker URL and source of a consumer process. It must not exit, whatever the faults.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) url: String,
    pub(super) source: String,
}

/// Which faults there are, and when.
#[derive(Clone, Debug)]
pub(super) struct FaultSchedule {
    /// Frequent faults that last seconds.
    pub(super) small: &'static [Fault],
    pub(super) large: &'static [Fault],
    /// Milliseconds from one large fault to the next.
    pub(super) large_interval: Range<u64>,
    /// Milliseconds that a process is frozen for.
    pub(super) frozen: Range<u64>,
    /// Milliseconds from one small fault to the next.
    pub(super) small_interval: Range<u64>,
}

/// How fast ids are published.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// Messages per batch, at ten batches a second.
    pub(super) batch: usize,
    /// Publishing pauses above this backlog, so that draining takes no longer than the faults.
    pub(super) max_backlog: usize,
}

/// The broker under test, with its queues or topics.
#[async_trait]
pub(super) trait Subject: Send + Sync {
    fn schedule(&self) -> FaultSchedule;

    /// The broker.
    fn server(&self) -> Arc<dyn Server>;

    /// The consumer processes. The last one is optional: it is stopped and started at random.
    fn members(&self) -> Vec<Member>;

    fn pace(&self) -> Pace;

    /// Publishes messages, or passes them to a producer process.
    async fn publish(&self, numbers: Range<usize>);

    /// Waits until everything published is confirmed. Not needed if each publish waits for its confirmation.
    async fn flush(&self) {}

    /// Checks broker and database until stopped, and panics if a guarantee is violated.
    async fn watch(&self, _db: &Database, stop: CancellationToken) {
        stop.cancelled().await;
    }

    /// Checks that nothing is left to consume.
    async fn is_drained(&self) -> Result<(), String>;

    /// The distinct ids of the dead letters, by queue.
    async fn dead_letters(&self) -> Vec<(String, BTreeSet<String>)>;

    /// Checks the broker-specific guarantees at the end. `logs` is the folder of the members' logs.
    async fn findings(&self, _db: &Database, _published: usize, _logs: &Path) -> Vec<Finding> {
        Vec::new()
    }
}

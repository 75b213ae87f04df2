//! Sends a member's acknowledgements in batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::client::{Member, proto};
use crate::error::ClientError;

const MAX_BATCH: usize = 256;
/// How long a batch waits for more acknowledgements while the topic has a backlog.
const LINGER: Duration = Duration::from_millis(25);

type Request = (proto::AckMessageEntry, oneshot::Sender<Result<(), ClientError>>);

/// Acknowledgements that arrive while a request is in flight form the next one.
#[derive(Debug)]
pub(super) struct Acks {
    requests: mpsc::UnboundedSender<Request>,
    /// Set by the feed. With a backlog, fewer requests matter more than the latency of one.
    pub(super) has_backlog: Arc<AtomicBool>,
}

impl Acks {
    /// Also returns the task that sends them, which ends when this is dropped.
    pub(super) fn new(member: Arc<Member>, prefetch: usize) -> (Self, impl Future<Output = ()>) {
        let (requests, mut queue) = mpsc::unbounded_channel::<Request>();
        let acks = Self { requests, has_backlog: Arc::default() };
        let has_backlog = Arc::clone(&acks.has_backlog);
        let sending = async move {
            while let Some(first) = queue.recv().await {
                // Acknowledgements come in bursts, each from its lease's task, so let the rest of the burst arrive.
                tokio::task::yield_now().await;
                // Each waiting acknowledgement occupies a prefetch slot, so leave most of them to the handlers.
                let enough = if has_backlog.load(Ordering::Relaxed) { prefetch / 3 } else { 0 };
                let (entries, replies): (Vec<_>, Vec<_>) =
                    gather(first, &mut queue, enough).await.into_iter().unzip();
                let results =
                    member.ack(entries).await.unwrap_or_else(|error| vec![Err(error); replies.len()]);
                for (reply, result) in replies.into_iter().zip(results) {
                    let _ = reply.send(result);
                }
            }
        };
        (acks, sending)
    }

    /// Returns `None` if the source was dropped. If cancelled, the acknowledgement is still sent.
    pub(super) async fn ack(&self, receipt: proto::AckMessageEntry) -> Option<Result<(), ClientError>> {
        let (reply, result) = oneshot::channel();
        self.requests.send((receipt, reply)).ok()?;
        result.await.ok()
    }
}

/// Takes what is queued, and waits up to [`LINGER`] until the batch has `enough` entries.
async fn gather<T>(first: T, queue: &mut mpsc::UnboundedReceiver<T>, enough: usize) -> Vec<T> {
    let (mut batch, end) = (vec![first], Instant::now() + LINGER);
    while batch.len() < MAX_BATCH && (batch.len() < enough || !queue.is_empty()) {
        let room = MAX_BATCH - batch.len();
        if !matches!(timeout_at(end, queue.recv_many(&mut batch, room)).await, Ok(1..)) {
            break;
        }
    }
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gathers from a queue that has `queued` entries, and gets another every 10 ms.
    async fn gathered(queued: usize, enough: usize) -> (usize, Duration) {
        let (sender, mut queue) = mpsc::unbounded_channel();
        (0..queued).for_each(|_| sender.send(()).unwrap());
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(10)).await;
                let Ok(()) = sender.send(()) else { break };
            }
        });
        let start = Instant::now();
        (gather((), &mut queue, enough).await.len(), start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn batch_waits_only_until_it_is_large_enough_or_the_linger_ends() {
        assert_eq!(gathered(0, 0).await, (1, Duration::ZERO));
        assert_eq!(gathered(5, 0).await, (6, Duration::ZERO));
        assert_eq!(gathered(5, 7).await, (7, Duration::from_millis(10)));
        assert_eq!(gathered(5, 100).await, (8, LINGER));
        assert_eq!(gathered(1000, 1000).await, (MAX_BATCH, Duration::ZERO));
    }
}

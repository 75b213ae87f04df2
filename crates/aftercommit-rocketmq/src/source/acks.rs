//! Sends a member's acknowledgements in batches.

use std::sync::Arc;

use tokio::sync::{Notify, mpsc, oneshot};

use crate::client::{Member, proto};
use crate::error::ClientError;

const MAX_BATCH: usize = 256;

type Request = (proto::AckMessageEntry, oneshot::Sender<Result<(), ClientError>>);

/// Acknowledgements that arrive while a request is in flight form the next one.
#[derive(Debug)]
pub(super) struct Acks {
    requests: mpsc::UnboundedSender<Request>,
    /// Notified after each batch.
    pub(super) sent: Arc<Notify>,
}

impl Acks {
    /// Also returns the task that sends them, which ends when this is dropped.
    pub(super) fn new(member: Arc<Member>) -> (Self, impl Future<Output = ()>) {
        let (requests, mut queue) = mpsc::unbounded_channel::<Request>();
        let sent = Arc::new(Notify::new());
        let notify = Arc::clone(&sent);
        let sending = async move {
            while let Some(first) = queue.recv().await {
                // Acknowledgements come in bursts, each from its lease's task, so let the rest of the burst arrive.
                tokio::task::yield_now().await;
                let rest = std::iter::from_fn(|| queue.try_recv().ok()).take(MAX_BATCH - 1);
                let (entries, replies): (Vec<_>, Vec<_>) = [first].into_iter().chain(rest).unzip();
                let results =
                    member.ack(entries).await.unwrap_or_else(|error| vec![Err(error); replies.len()]);
                for (reply, result) in replies.into_iter().zip(results) {
                    let _ = reply.send(result);
                }
                notify.notify_one();
            }
        };
        (Self { requests, sent }, sending)
    }

    /// Returns `None` if the source was dropped. If cancelled, the acknowledgement is still sent.
    pub(super) async fn ack(&self, receipt: proto::AckMessageEntry) -> Option<Result<(), ClientError>> {
        let (reply, result) = oneshot::channel();
        self.requests.send((receipt, reply)).ok()?;
        result.await.ok()
    }
}

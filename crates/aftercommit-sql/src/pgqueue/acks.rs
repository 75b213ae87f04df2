//! Acknowledges in batches. The acknowledgements that arrive during one statement share the next.

use std::collections::HashSet;
use std::sync::Arc;

use aftercommit_core::{BoxError, StoreError};
use aftercommit_queue::Lease;
use tokio::sync::{mpsc, oneshot};

const MAX_ACKS: usize = 2000;

/// Its task ends when it is dropped.
pub(super) struct Acks(mpsc::UnboundedSender<Request>);

struct Request {
    lease: Lease,
    /// Receives whether the lease was still held.
    caller: oneshot::Sender<Result<bool, Arc<StoreError>>>,
}

impl Acks {
    /// `delete` returns the positions whose lease was still held.
    pub(super) fn spawn<F>(delete: impl Fn(Vec<Lease>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<HashSet<i64>, StoreError>> + Send,
    {
        let (sender, mut requests) = mpsc::unbounded_channel::<Request>();
        tokio::spawn(async move {
            let mut batch = Vec::new();
            while requests.recv_many(&mut batch, MAX_ACKS).await > 0 {
                let leases = batch.iter().map(|request| request.lease).collect();
                let deleted = delete(leases).await.map_err(Arc::new);
                for Request { lease, caller } in batch.drain(..) {
                    let result = deleted.as_ref().map(|deleted| deleted.contains(&lease.position));
                    // The caller may have been cancelled.
                    let _ = caller.send(result.map_err(Arc::clone));
                }
            }
        });
        Self(sender)
    }

    /// Returns whether the lease was still held.
    pub(super) async fn ack(&self, lease: Lease) -> Result<bool, BoxError> {
        const INTERRUPTED: &str = "the runtime shut down before the acknowledgement was confirmed";
        let (caller, response) = oneshot::channel();
        self.0.send(Request { lease, caller }).map_err(|_| INTERRUPTED)?;
        Ok(response.await.map_err(|_| INTERRUPTED)??)
    }
}

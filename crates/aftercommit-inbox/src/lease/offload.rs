//! Polls a future on the runtime's blocking threads.
//!
//! A lease handler may compute for longer than its lease. On the worker threads it would stop the lease's heartbeat, and the
//! broker client's too, so another instance would receive the message and repeat the call.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;
use tokio::task::JoinError;
use tracing::instrument::WithSubscriber as _;

use crate::environment;

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// A thread is used only during a poll, so handlers that wait for I/O can outnumber the threads.
pub(crate) async fn offload<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T, JoinError> {
    let mut future = Box::pin(future.with_current_subscriber());
    let woken = Arc::new(Woken::default());
    loop {
        let waker = Waker::from(Arc::clone(&woken));
        let polling = environment::run_blocking(move || {
            (future.as_mut().poll(&mut Context::from_waker(&waker)), future)
        });
        match polling.await? {
            (Poll::Ready(output), _) => return Ok(output),
            (Poll::Pending, pending) => future = pending,
        }
        woken.0.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn only_worker_thread_stays_free_while_the_future_blocks() {
        let ((entered, has_entered), (release, released)) =
            (tokio::sync::oneshot::channel(), std::sync::mpsc::channel());
        tokio::spawn(async move { release.send(has_entered.await.unwrap()) });
        let blocking = async move {
            tokio::task::yield_now().await;
            entered.send(7).unwrap();
            released.recv_timeout(Duration::from_secs(30))
        };
        assert_eq!(offload(blocking).await.unwrap(), Ok(7));
    }
}

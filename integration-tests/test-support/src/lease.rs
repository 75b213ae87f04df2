//! A lease handler for messages with any body.

use aftercommit_core::{Failure, Message};
use aftercommit_inbox::{Handled, InboxStore, Lease, LeaseHandler};
use async_trait::async_trait;

/// Calls a function with the lease, which has the message.
pub struct OnLease<F> {
    handle: F,
    write: Option<Box<dyn Fn(&Message) + Send + Sync>>,
}

/// Creates a handler whose completion writes nothing.
pub fn on_lease<F, Fut>(handle: F) -> OnLease<F>
where
    F: Fn(Lease) -> Fut,
    Fut: Future<Output = Result<Handled, Failure>>,
{
    OnLease { handle, write: None }
}

impl<F> OnLease<F> {
    /// Calls `write` in the completion's transaction, which is then not shared.
    #[must_use]
    pub fn with_write(self, write: impl Fn(&Message) + Send + Sync + 'static) -> Self {
        Self { write: Some(Box::new(write)), ..self }
    }
}

impl<F> std::fmt::Debug for OnLease<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OnLease").finish_non_exhaustive()
    }
}

#[async_trait]
impl<S, F, Fut> LeaseHandler<S> for OnLease<F>
where
    S: InboxStore,
    F: Fn(Lease) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Handled, Failure>> + Send,
{
    type Output = Handled;

    async fn handle(&self, lease: &Lease) -> Result<Handled, Failure> {
        (self.handle)(lease.clone()).await
    }

    async fn complete(
        &self,
        _: &mut S::Connection,
        handled: &Handled,
        message: &Message,
    ) -> Result<Handled, Failure> {
        if let Some(write) = &self.write {
            write(message);
        }
        Ok(*handled)
    }

    fn result_without_writes(&self, handled: &Handled, _: &Message) -> Option<Handled> {
        self.write.is_none().then_some(*handled)
    }
}

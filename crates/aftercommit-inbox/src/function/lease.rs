//! The two functions of a lease handler.

use std::sync::Arc;

use aftercommit_core::{BoxFuture, Failure, Message};
use async_trait::async_trait;
use serde::de::DeserializeOwned;

use super::{FnHandler, Signature, State};
use crate::handler::Handled;
use crate::lease::{Lease, LeaseHandler, Leased, leased};
use crate::store::InboxStore;

/// Like [`leased`], for an `async fn` that takes a reference to `state`, such as an HTTP client, after the body and the lease.
///
/// ```
/// # use aftercommit_core::Failure;
/// # use aftercommit_inbox::{Consumer, Handled, Lease, leased_with_state};
/// # use aftercommit_inbox::driver::LeaseStore;
/// # struct PgConnection;
/// # struct Provider;
/// # impl Provider { async fn charge(&self, cents: i64, key: &str) -> std::io::Result<u64> { Ok(1) } }
/// # async fn insert_receipt(db: &mut PgConnection, receipt: u64) -> std::io::Result<()> { Ok(()) }
/// async fn charge(cents: i64, lease: Lease, provider: &Provider) -> Result<u64, Failure> {
///     Ok(provider.charge(cents, lease.idempotency_key()).await?)
/// }
///
/// async fn record(db: &mut PgConnection, receipt: &u64) -> Result<Handled, Failure> {
///     insert_receipt(db, *receipt).await?;
///     Ok(Handled::Applied)
/// }
///
/// # fn example(inbox: impl LeaseStore<Connection = PgConnection>, provider: Provider) {
/// let consumer = Consumer::leased(inbox, leased_with_state(provider, charge).commit_with_fn(record));
/// # }
/// ```
pub fn leased_with_state<T, O, X, F, Args>(
    state: X,
    function: F,
) -> Leased<T, impl Fn(T, Lease) -> BoxFuture<'static, Result<O, Failure>>>
where
    T: DeserializeOwned + Send + 'static,
    X: Send + Sync + 'static,
    F: for<'a> Signature<'a, T, Lease, (), State<X>, O, Args>,
{
    let shared = Arc::new((function, State(state)));
    leased(move |body, lease| -> BoxFuture<'static, _> {
        let shared = Arc::clone(&shared);
        Box::pin(async move {
            let (function, state) = &*shared;
            function.invoke(body, lease, (), state).await
        })
    })
}

impl<T, F> Leased<T, F> {
    /// Adds writes that commit with the inbox record. `complete` is an `async fn` that takes the connection and a reference to the
    /// first function's result, and optionally the `&Message`; see [`LeaseHandler::complete`] and [`leased_with_state`].
    pub const fn commit_with_fn<G, Args>(self, complete: G) -> FnHandler<Self, G, Args> {
        FnHandler::new(self, complete)
    }
}

#[async_trait]
impl<S, T, O, F, Fut, G, Args, X> LeaseHandler<S> for FnHandler<Leased<T, F>, G, Args, X>
where
    S: InboxStore,
    T: 'static,
    O: Send + Sync + 'static,
    F: Fn(T, Lease) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<O, Failure>> + Send,
    G: for<'a> Signature<'a, &'a mut S::Connection, &'a O, &'a Message, X, Handled, Args>,
    Args: 'static,
    X: Send + Sync + 'static,
{
    type Output = O;

    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.form.validate(message)
    }

    async fn handle(&self, lease: &Lease) -> Result<O, Failure> {
        self.form.call(lease)?.await
    }

    async fn complete(
        &self,
        db: &mut S::Connection,
        output: &O,
        message: &Message,
    ) -> Result<Handled, Failure> {
        self.function.invoke(db, output, message, &self.state).await
    }
}

//! What the loops need of a client.

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use crate::error::Result;
use crate::meter::Meter;

/// A message as its client hands it out.
pub(super) trait Delivery: Send + Sync + 'static {
    fn id(&self) -> Result<&str>;

    fn body(&self) -> &[u8];

    /// Its transaction is committed: tells the broker. The meter hears of it when that is done.
    fn confirm(&self, meter: &Meter) -> impl Future<Output = Result<()>> + Send;
}

/// A client that consumes.
pub(super) struct Wire<D> {
    pub(super) deliveries: BoxStream<'static, Result<D>>,
    /// What the client does beside the loops; it ends with the last confirmation, or with an error.
    pub(super) beside: BoxFuture<'static, Result<()>>,
    /// Ends the client.
    pub(super) closing: BoxFuture<'static, Result<()>>,
}

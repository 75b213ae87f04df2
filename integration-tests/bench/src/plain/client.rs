//! The interface between the loops and a broker's client.

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use crate::error::Result;
use crate::meter::Meter;

/// A received message.
pub(super) trait Delivery: Send + Sync + 'static {
    fn id(&self) -> Result<&str>;

    fn body(&self) -> &[u8];

    /// Acknowledges the message after its commit. The meter counts it once that is confirmed.
    fn confirm(&self, meter: &Meter) -> impl Future<Output = Result<()>> + Send;
}

/// A consuming client.
pub(super) struct Client<D> {
    pub(super) deliveries: BoxStream<'static, Result<D>>,
    /// The client's background work. It ends with the last confirmation or an error.
    pub(super) background: BoxFuture<'static, Result<()>>,
    /// Closes the client.
    pub(super) closing: BoxFuture<'static, Result<()>>,
}

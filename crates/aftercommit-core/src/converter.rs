//! Converts received messages before a consumer reads their id, key, type and body.

use async_trait::async_trait;

use crate::BoxError;
use crate::message::Message;

/// Converts a received message, for example from Avro to JSON.
///
/// The handler, the key function and ids that are read from the content see the converted message. Retries, dead letters, and
/// native and position ids are made from the original.
///
/// ```
/// use aftercommit_core::{BoxError, Converter, Message};
///
/// /// Takes the event type from the routing key.
/// struct RoutingKeyAsType;
///
/// impl Converter for RoutingKeyAsType {
///     fn convert(&self, message: &mut Message) -> Result<(), BoxError> {
///         message.event_type.clone_from(&message.origin.routing_key);
///         Ok(())
///     }
/// }
/// ```
#[async_trait]
pub trait Converter: Send + Sync + 'static {
    /// Fetches what [`convert`](Self::convert) needs for these messages, such as their schemas.
    ///
    /// # Errors
    /// Only if a service is unavailable, never because of one message. Consumption pauses, and the call is repeated with backoff.
    ///
    /// # Cancel safety
    /// It must be cancel safe: a shutdown drops the call.
    async fn load(&self, messages: &[&Message]) -> Result<(), BoxError> {
        let _ = messages;
        Ok(())
    }

    /// Converts a copy of a message that has been [loaded](Self::load). It may run several times for one message, and must give the
    /// same result. It runs before crashes are counted, so it must bound its memory and recursion.
    ///
    /// # Errors
    /// If the message is invalid. It is dead-lettered with this error, as after a panic.
    fn convert(&self, message: &mut Message) -> Result<(), BoxError>;
}

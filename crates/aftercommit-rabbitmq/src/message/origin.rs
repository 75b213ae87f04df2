//! The exchange and routing key of the first publish. Our copies travel through the default exchange, which replaces both.

use aftercommit_core::dead_letter::header;
use aftercommit_core::{HeaderValue, Headers, Message, Origin};

use super::own;

/// Stores the origin in the headers of a copy that has no diagnostics.
pub(crate) fn keep_origin(message: &mut Message) {
    // What came through the default exchange returns with the same routing key: the queue's name.
    if let Origin { destination, routing_key: Some(key), .. } = &message.origin
        && !destination.is_empty()
    {
        message.headers.set(own::EXCHANGE, destination.as_str());
        message.headers.set(own::ROUTING_KEY, key.as_str());
    }
}

/// The origin of a delivery. Removes the headers that [`keep_origin`] added.
pub(super) fn read(exchange: &str, routing_key: &str, headers: &mut Headers) -> Origin {
    let text = |name| headers.get(name).and_then(HeaderValue::as_str);
    let kept = text(own::EXCHANGE).zip(text(own::ROUTING_KEY));
    let first = kept.or_else(|| text(header::DESTINATION).zip(text(header::ROUTING_KEY)));
    // Through any other exchange it is a new publish, whatever headers the publisher copied.
    let (exchange, routing_key) = first.filter(|_| exchange.is_empty()).unwrap_or((exchange, routing_key));
    let origin = Origin {
        destination: exchange.to_owned(),
        routing_key: Some(routing_key.to_owned()),
        position: None,
    };
    headers.remove(own::EXCHANGE);
    headers.remove(own::ROUTING_KEY);
    origin
}

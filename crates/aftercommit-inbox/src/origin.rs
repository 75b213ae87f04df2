//! A handler sees where a message was first delivered from, not the retry tier that it came back through.

use std::sync::Arc;

use aftercommit_core::dead_letter::header;
use aftercommit_core::{ConsumerName, HeaderValue, Message, Origin};

/// The message with the origin of its first delivery to this consumer.
pub(crate) fn restored(message: &Arc<Message>, consumer: &ConsumerName) -> Arc<Message> {
    let text = |name| message.headers.get(name).and_then(HeaderValue::as_str);
    // Another consumer's diagnostics, which its handler forwarded, describe another publish.
    let first = text(header::DESTINATION).filter(|_| text(header::CONSUMER) == Some(consumer.as_str()));
    let Some(destination) = first else { return Arc::clone(message) };
    let mut copy = Message::clone(message);
    copy.origin = Origin {
        destination: destination.to_owned(),
        routing_key: text(header::ROUTING_KEY).map(str::to_owned),
        position: text(header::POSITION).map(str::to_owned),
    };
    Arc::new(copy)
}

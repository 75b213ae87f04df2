//! A handler sees where a message was first delivered from, not the retry tier that it came back through.

use std::sync::Arc;

use aftercommit_core::dead_letter::header;
use aftercommit_core::{ConsumerName, HeaderValue, Message, origin};

/// The message with the origin of its first delivery to this consumer.
pub(crate) fn restored(message: &Arc<Message>, consumer: &ConsumerName) -> Arc<Message> {
    // Another consumer's diagnostics, which its handler forwarded, describe another publish.
    let is_ours =
        message.headers.get(header::CONSUMER).and_then(HeaderValue::as_str) == Some(consumer.as_str());
    let Some(first) = is_ours.then(|| origin::recorded(&message.headers)).flatten() else {
        return Arc::clone(message);
    };
    let mut copy = Message::clone(message);
    copy.origin = first;
    Arc::new(copy)
}

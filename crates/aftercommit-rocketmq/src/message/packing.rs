//! Retries and dead letters whose properties exceed the proxy's limits, which do not apply to the classic clients.

use prost::Message as _;

use super::own;
use crate::client::proto;

/// The proxy's default limits. The size includes the keys.
const MAX_PROPERTIES: usize = 128;
const MAX_SIZE: usize = 16 << 10;

/// If the properties and keys do not fit, returns a message whose body is the whole of `wire`.
pub(super) fn pack(mut wire: proto::Message) -> proto::Message {
    let keys = wire.system_properties.iter().flat_map(|system| &system.keys);
    let texts = wire.user_properties.iter().flat_map(|(name, value)| [name, value]).chain(keys);
    let size: usize = texts.map(String::len).sum();
    if wire.user_properties.len() > MAX_PROPERTIES || size > MAX_SIZE {
        wire.body = wire.encode_to_vec().into();
        wire.user_properties = [(own::PACKED.to_owned(), "true".to_owned())].into();
        let system = wire.system_properties.get_or_insert_default();
        (system.keys, system.body_encoding) = (Vec::new(), proto::ENCODING_IDENTITY);
    }
    wire
}

/// Reverses [`pack`]. Any other message is returned unchanged.
pub(super) fn unpack(mut wire: proto::Message) -> proto::Message {
    if wire.user_properties.contains_key(own::PACKED)
        && let Ok(proto::Message { user_properties, system_properties: Some(inner), body, .. }) =
            proto::Message::decode(wire.body.clone())
    {
        (wire.user_properties, wire.body) = (user_properties, body);
        let system = wire.system_properties.get_or_insert_default();
        (system.keys, system.body_encoding) = (inner.keys, inner.body_encoding);
    }
    wire
}

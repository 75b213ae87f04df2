//! Copies of messages whose headers fill a frame.
//!
//! AMQP sends all headers in one frame. A retry or dead letter needs a few more than its original had, so without room for them
//! the message could never leave its queue. Such a copy has the original's header table in front of its body instead.

use std::collections::BTreeMap;

use aftercommit_core::driver::dead_letter::{HEADER_PREFIX, header};
use aftercommit_core::driver::origin;
use bytes::Bytes;
use lapin::message::Delivery;
use lapin::types::generation::gen_field_table;
use lapin::types::{AMQPValue, FieldTable};

use super::value::table_len;
use super::{Prepared, own};
use crate::client::wire::parse_headers;

/// Moves the application's headers into the body if this is a copy whose headers cannot otherwise fit in `room` bytes.
pub(crate) fn pack(prepared: &mut Prepared, room: usize) {
    let Some(table) = prepared.properties.headers() else { return };
    let select = |keep: fn(&str) -> bool| -> FieldTable {
        let kept = table.into_iter().filter(|(name, _)| keep(name.as_str()));
        FieldTable::from(kept.map(|(name, value)| (name.clone(), value.clone())).collect::<BTreeMap<_, _>>())
    };
    let other_properties = prepared.header_len - table_len(table);
    let is_replay_or_republish = table.contains_key(origin::header::DESTINATION);
    // Otherwise the consumer tries again with fewer diagnostics, which leaves the copy readable for other tools.
    let bare = select(|name| !name.starts_with(HEADER_PREFIX) || own::REQUIRED.contains(&name));
    let never_fits = table.contains_key(header::CONSUMER) && other_properties + table_len(&bare) > room;
    if !(prepared.exchange.as_str().is_empty() && (is_replay_or_republish || never_fits)) {
        return;
    }
    let foreign = select(is_moved);
    let Ok(written) = gen_field_table(&foreign)(Vec::new().into()) else { return };
    let mut body: Vec<u8> = written.write;
    body.extend_from_slice(&prepared.body);
    let mut internal = select(|name| !is_moved(name));
    internal.insert(own::PACKED.into(), AMQPValue::Boolean(true));
    prepared.header_len = other_properties + table_len(&internal);
    prepared.properties = prepared.properties.clone().with_headers(internal);
    prepared.body = Bytes::from(body);
}

/// Whether the producer determines the size of this header.
fn is_moved(name: &str) -> bool {
    !name.starts_with(HEADER_PREFIX) || name == own::COMMANDS
}

/// Reverses [`pack`]. A body that does not start with a table is left as it is.
pub(crate) fn unpack(delivery: &mut Delivery) {
    let Some(internal) =
        delivery.properties.headers().as_ref().filter(|table| table.contains_key(own::PACKED))
    else {
        return;
    };
    let Some((mut table, length)) = parse_headers(&delivery.data) else { return };
    for (name, value) in internal.into_iter().filter(|(name, _)| name.as_str() != own::PACKED) {
        table.insert(name.clone(), value.clone());
    }
    delivery.properties = delivery.properties.clone().with_headers(table);
    delivery.data.drain(..length);
}

//! The parameters and values of a route's derived event ids.

use aftercommit::Message;
use aftercommit::core::driver::handling::Cause;
use aftercommit::core::{ConsumerName, Destination, MessageId};
use aftercommit_mapping::Value;
use aftercommit_mapping::parameter::{Kind, Parameter};
use aftercommit_mapping::source::{Part, Source};

use super::EventId;
use crate::Route;

fn event_ids(route: &Route) -> impl Iterator<Item = &EventId> {
    route.statements.iter().flat_map(|statement| &statement.event_ids)
}

/// The route's own parameters, and then those for its event ids.
pub(crate) fn parameters(route: &Route) -> Vec<Parameter> {
    let derived = event_ids(route).map(|_| Parameter {
        name: "event_id".to_owned(),
        source: Source { part: Part::Id, pointer: None },
        kind: Kind::Text,
        encoding: None,
        is_optional: false,
        is_utc: None,
        is_guessed: false,
    });
    route.parameters.iter().cloned().chain(derived).collect()
}

/// The values for all [`parameters`], from those that the mapping has read. `id` is that of the message's inbox record.
pub(crate) fn with_event_ids(
    mapped: &[Value],
    route: &Route,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Vec<Value> {
    let mut values = mapped.to_vec();
    let cause = Cause::transaction(consumer, id);
    for event_id in event_ids(route) {
        let [name, routing_key, event_type, aggregate_id] = &event_id.identity;
        let destination = Destination::new(name).with_routing_key(routing_key);
        let event = Message::default().with_type(event_type).with_aggregate_id(aggregate_id);
        values.push(Value::Text(Some(cause.next_event_id(&destination, &event).to_string())));
    }
    values
}

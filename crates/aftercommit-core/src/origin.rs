//! Preserves the origin of a republished message in headers, because the copy arrives from another destination.

use std::sync::Arc;

use crate::dead_letter::header::{DESTINATION, POSITION, ROUTING_KEY};
use crate::headers::{HeaderValue, Headers};
use crate::message::{Message, Origin};

/// Names of the headers that [`carry`] adds.
pub mod header {
    /// [`Origin::destination`](crate::Origin::destination).
    pub const DESTINATION: &str = "aftercommit-restore-destination";
    /// [`Origin::routing_key`](crate::Origin::routing_key), if there is one.
    pub const ROUTING_KEY: &str = "aftercommit-restore-routing-key";
    /// [`Origin::position`](crate::Origin::position), if there is one.
    pub const POSITION: &str = "aftercommit-restore-position";
}

const CARRIED: [&str; 3] = [header::DESTINATION, header::ROUTING_KEY, header::POSITION];

/// Reads the origin from the [diagnostics](crate::dead_letter::Diagnostics) of a retry or dead letter. A producer can forge it.
#[must_use]
pub fn recorded(headers: &Headers) -> Option<Origin> {
    read(headers, [DESTINATION, ROUTING_KEY, POSITION])
}

/// Adds `origin` to the headers of a copy. [`Delivery::new`](crate::Delivery::new) restores it and removes these headers.
pub fn carry(origin: &Origin, headers: &mut Headers) {
    let values = [Some(&origin.destination), origin.routing_key.as_ref(), origin.position.as_ref()];
    for (name, value) in CARRIED.into_iter().zip(values) {
        if let Some(value) = value {
            headers.set(name, value.as_str());
        }
    }
}

/// Reverses [`carry`].
pub(crate) fn restore(message: &mut Arc<Message>) {
    if let Some(origin) = read(&message.headers, CARRIED) {
        let message = Arc::make_mut(message);
        message.id_origins.fill(origin.clone());
        message.origin = origin;
        message.headers.retain(|name, _| !CARRIED.contains(&name));
    }
}

fn read(headers: &Headers, [destination, routing_key, position]: [&str; 3]) -> Option<Origin> {
    let text = |name| headers.get(name).and_then(HeaderValue::as_str).map(str::to_owned);
    Some(Origin { destination: text(destination)?, routing_key: text(routing_key), position: text(position) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn carried_origin_replaces_that_of_the_copy_and_leaves_no_header() {
        let first = Origin { destination: String::new(), routing_key: Some("orders".into()), position: None };
        let mut copy = Message::new("x");
        copy.headers.set("foreign", "kept");
        let headers = copy.headers.clone();
        carry(&first, &mut copy.headers);
        copy.origin = Origin { destination: "retry".into(), routing_key: None, position: Some("0/7".into()) };
        let mut copy = Arc::new(copy);
        restore(&mut copy);
        assert_eq!((&copy.origin, &copy.headers), (&first, &headers));
    }
}

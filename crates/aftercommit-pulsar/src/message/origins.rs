//! Gives a record one position id, however the subscription spells its topic.

use aftercommit_core::driver::identity::position::set_origins;
use aftercommit_core::{Message, Origin};
use pulsar::Payload;
use pulsar::proto::MessageIdData;

use super::incoming;
use crate::topic::Topic;

/// The names of one partition.
#[derive(Debug)]
pub(crate) struct Origins {
    /// The name that the subscription uses, and that handlers see.
    configured: String,
    /// Empty if the topic has no positions.
    spellings: Vec<String>,
}

impl Origins {
    pub(crate) fn new(configured: &str, partition: &Topic) -> Self {
        let spellings = if partition.is_persistent() { partition.spellings() } else { Vec::new() };
        Self { configured: configured.to_owned(), spellings }
    }

    /// Converts a received payload to a message.
    ///
    /// The id uses the short name, which leaves the ids of most existing consumers unchanged. The namespace is not needed,
    /// because ledger ids are unique in a cluster. Inboxes can hold ids under any other spelling.
    pub(crate) fn incoming(&self, id: &MessageIdData, payload: Payload) -> Message {
        let mut message = incoming(&self.configured, id, payload);
        let position = message.origin.position.take();
        if let [short, others @ ..] = &self.spellings[..] {
            let origin = |name: &String| Origin {
                destination: name.clone(),
                routing_key: None,
                position: position.clone(),
            };
            set_origins(&mut message, origin(short), others.iter().map(origin));
            message.origin.position = position;
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::Headers;
    use aftercommit_core::driver::identity::position::{HEADER, carry, former_ids};
    use pulsar::proto::MessageMetadata;

    use super::*;
    use crate::config::Config;

    fn position_id(message: &Message) -> String {
        let mut headers = Headers::new();
        carry(message, &mut headers);
        headers.get(HEADER).unwrap().as_str().unwrap().to_owned()
    }

    #[test]
    fn every_topic_spelling_gives_one_id_and_recognises_former_ids() {
        let config = Config::new("pulsar://h/shop/eu").unwrap();
        let id = MessageIdData { ledger_id: 7, entry_id: 42, ..Default::default() };
        let payload = || Payload { metadata: MessageMetadata::default(), data: b"body".to_vec() };
        for locals in [&["orders"][..], &["orders", "orders-partition-3"], &["by-partition-key"]] {
            let partition = Topic::parse(locals.last().unwrap(), &config).unwrap();
            let spell =
                |local| ["", "shop/eu/", "persistent://shop/eu/"].map(|prefix| format!("{prefix}{local}"));
            let names: Vec<_> = locals.iter().flat_map(spell).collect();
            let released: Vec<_> =
                names.iter().map(|name| position_id(&incoming(name, &id, payload()))).collect();
            for name in &names {
                let message = Origins::new(name, &partition).incoming(&id, payload());
                assert_eq!(position_id(&message), released[0], "{name}");
                let former: Vec<_> = former_ids(&message).iter().map(|id| id.as_str().to_owned()).collect();
                assert_eq!(former, released[1..], "{name}");
                assert_eq!(message.origin, incoming(name, &id, payload()).origin);
            }
        }
    }
}

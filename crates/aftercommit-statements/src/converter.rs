//! Applies the config file's [`Mapping`] to received messages.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use aftercommit::core::{BoxError, ConsumerName};
use aftercommit::inbox::InboxStore;
use aftercommit::{Consumer, Converter, Failure, IdPolicy, IdSource, Message};
use aftercommit_mapping::source::Part;
use aftercommit_mapping::{Id, Mapped, ReusedIds};
use async_trait::async_trait;
use metrics::{Counter, counter};

use crate::Mapping;

/// Ids under which different messages arrived.
const REUSED_IDS: &str = "aftercommit_reused_ids_total";

/// What is kept with a converted message.
pub(super) struct Read {
    pub(super) mapped: Mapped,
    /// Whether the latest run of its statements affected a row.
    pub(super) has_effect: AtomicBool,
    /// Whether its statements failed when they were sent with those of other messages.
    #[cfg_attr(not(any(feature = "postgres", feature = "mysql")), expect(dead_code))]
    pub(super) has_failed_in_batch: AtomicBool,
}

/// Reads a message, unless that has been done.
pub(super) fn read(mapping: &Mapping, message: &Message) -> Result<Arc<Read>, Failure> {
    message.decode_once(|message| {
        Ok(Read {
            mapped: mapping.read(message),
            has_effect: false.into(),
            has_failed_in_batch: false.into(),
        })
    })
}

/// Makes the consumer take each message's type, id and key from the mapping.
#[must_use]
pub fn install<S: InboxStore>(
    consumer: Consumer<S>,
    mapping: &Arc<Mapping>,
    name: &ConsumerName,
) -> Consumer<S> {
    let (for_ids, for_keys) = (Arc::clone(mapping), Arc::clone(mapping));
    let mut consumer = consumer
        .converter(MappingConverter {
            mapping: Arc::clone(mapping),
            reused_ids: ReusedIds::default(),
            reused: counter!(REUSED_IDS, "consumer" => name.to_string()),
        })
        .ids(match &mapping.id {
            Id::Library(source) => IdPolicy::new(source.clone()),
            Id::Parts(_) => IdPolicy::from_fn(move |message| {
                read(&for_ids, message).ok()?.mapped.id.as_ref().ok()?.as_ref().map(ToString::to_string)
            }),
        });
    let type_rule =
        mapping.event_type.as_ref().map_or_else(|| "its own type".to_owned(), ToString::to_string);
    consumer = consumer.describe_types(type_rule);
    if let Some(text) = mapping.id.describe() {
        consumer = consumer.describe_ids(text);
    }
    if let Some(text) = mapping.former_id.as_ref().and_then(Id::describe) {
        consumer = consumer.describe_former_ids(text);
    }
    if !mapping.key.is_empty() {
        consumer = consumer.key_from(move |message| read(&for_keys, message).ok()?.mapped.key.clone());
        // A key can consist of the id or the type.
        let Mapping { key, id, event_type, tombstone, .. } = &**mapping;
        consumer = consumer.key_version(format!("{:?}", (key, id, event_type, tombstone)));
    }
    mapping.former_ids().into_iter().fold(consumer, Consumer::former_ids)
}

struct MappingConverter {
    mapping: Arc<Mapping>,
    reused_ids: ReusedIds,
    reused: Counter,
}

#[async_trait]
impl Converter for MappingConverter {
    async fn load(&self, messages: &[&Message]) -> Result<(), BoxError> {
        let mut parts = Vec::new();
        if self.mapping.decodes(&Part::Body) {
            parts.extend(messages.iter().filter_map(|message| message.body.as_deref()));
        }
        if self.mapping.decodes(&Part::Key) {
            parts.extend(messages.iter().filter_map(|message| message.key.as_deref()));
        }
        self.mapping.decoder.load(parts).await
    }

    fn convert(&self, message: &mut Message) -> Result<(), BoxError> {
        let read = read(&self.mapping, message).map_err(|failure| failure.chain())?;
        let Mapped { event_type, id, values, .. } = &read.mapped;
        message.event_type.clone_from(event_type);
        match (id, &self.mapping.id) {
            // The library reports a missing id of its own, with the choices.
            (_, Id::Library(IdSource::Position)) | (Err(_), Id::Library(_)) | (Ok(None), _) => {}
            (Ok(Some(id)), _) => {
                self.reused.increment(
                    self.reused_ids.check(id, event_type.as_deref(), message.body.as_deref()).into(),
                );
            }
            (Err(reason), Id::Parts(_)) => return Err(reason.as_str().into()),
        }
        values.as_ref().map(drop).map_err(|reason| reason.as_str().into())
    }
}

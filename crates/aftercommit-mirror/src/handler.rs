//! Connects a mirror to a consumer: a message's id and partition, and the batch handler.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit::core::{BoxError, Origin};
use aftercommit::{BatchHandler, Consumer, Converter, Failure, FailureClass, Handled, IdPolicy, Message};
use aftercommit_diagnostics::command;
use aftercommit_mapping::Decoder;
use async_trait::async_trait;

use super::check::converter_warning;
use super::error::MirrorError;
use super::event::{Event, Operation, Parser};
use super::history::{Retained, millis};
use super::records::Scope;
use super::state::{PARTITION, State, digest};
use super::writer::{Received, Writer};
use super::{Mirror, MirrorStore};

/// The prefix of an id that is derived from the content of a message.
const DIGEST_ID: &str = "mirror-digest:";

const KEYLESS: &str = "the event has no key, so the original may have equal rows, of which the copy would keep one; give the original \
    a primary key and rebuild the copy, or if the copy's primary key is unique there, set allow_keyless = true in the config file";

/// How a broker orders a source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// In one order, without positions.
    Queue,
    /// The position has the partition at this index.
    Partitions(usize),
    /// Only by key.
    Keys,
}

impl Layout {
    fn of(product: &str) -> Self {
        match product {
            "kafka" => Self::Partitions(0),
            "pulsar" => Self::Partitions(2),
            "rocketmq" => Self::Keys,
            _ => Self::Queue,
        }
    }

    fn partition(self, origin: &Origin) -> String {
        let number = match (self, &origin.position) {
            (Self::Partitions(index), Some(position)) => position.split(['/', ':']).nth(index),
            _ => None,
        };
        [PARTITION, number.unwrap_or("0")].concat()
    }

    fn offset(self, origin: &Origin) -> Option<u64> {
        let position = origin.position.as_ref().filter(|_| self == Self::Partitions(0))?;
        position.split(['/', ':']).nth(1)?.parse().ok()
    }
}

pub(crate) struct MirrorHandler<S> {
    store: S,
    mirror: Mirror,
    scope: Scope,
    layout: Layout,
    retained: Retained,
    decoder: Decoder,
    parser: Parser,
    has_warned: AtomicBool,
}

impl<S: MirrorStore> MirrorHandler<S> {
    /// `product` names the broker.
    pub(crate) fn new(store: S, mirror: Mirror, scope: Scope, decoder: Decoder, product: &str) -> Self {
        let layout = Layout::of(product);
        let parser = Parser::new(decoder.clone());
        Self {
            store,
            mirror,
            scope,
            layout,
            retained: Retained::default(),
            decoder,
            parser,
            has_warned: false.into(),
        }
    }

    pub(crate) fn with_history(self, retained: Retained) -> Self {
        Self { retained, ..self }
    }

    /// Creates a consumer whose ordering key is the partition.
    pub(crate) fn into_consumer(self) -> Consumer<S> {
        let (layout, source, schemas) =
            (self.layout, self.scope.source.clone(), Schemas(self.decoder.clone()));
        let own_or_digest = IdPolicy::from_fn(move |message| {
            let parts = [Some(source.as_bytes()), message.key.as_deref(), message.body.as_deref()];
            message.id.clone().or_else(|| {
                Some(format!("{DIGEST_ID}{}", digest(parts.map(Option::unwrap_or_default))).into())
            })
        });
        let consumer = Consumer::batch(self.store.clone(), self)
            .ids(if layout == Layout::Queue { own_or_digest } else { IdPolicy::position() })
            .key_from(move |message| Some(layout.partition(&message.origin)))
            .key_version("mirror")
            .refuse_rebuild("it is a mirror, which only a new snapshot of its original rebuilds");
        // A converter costs a copy of each message.
        if schemas.0.has_registry() { consumer.converter(schemas) } else { consumer }
    }

    /// Whether the event is from a table without a primary key, whose equal rows the copy would merge.
    ///
    /// Elsewhere than in partitions, Debezium sends no keys for any table. Nor need `publish`, whose messages have ids of their own.
    fn is_keyless(&self, message: &Message, event: &Event) -> bool {
        let is_change =
            matches!(event.operation, Operation::Upsert | Operation::Delete) && !self.mirror.skips(event);
        let lacks_key = event.key.as_ref().is_ok_and(Vec::is_empty);
        let has_position_as_id = || message.id == message.resolved_id().map(|id| id.to_string().into());
        lacks_key && is_change && matches!(self.layout, Layout::Partitions(_)) && has_position_as_id()
    }

    fn event(&self, message: &Message) -> Result<Arc<Event>, Failure> {
        message.decode_once(|message| self.parser.parse(message).map_err(Failure::poison))
    }
}

#[async_trait]
impl<S: MirrorStore> BatchHandler<S> for MirrorHandler<S> {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        let event = self.event(message)?;
        // A row that returns to earlier values would be skipped as a duplicate.
        let is_unique =
            event.time.is_some() || event.log_position.is_some() || event.operation == Operation::Tombstone;
        if !is_unique && message.id.as_ref().is_some_and(|id| id.starts_with(DIGEST_ID.as_bytes())) {
            return Err(Failure::poison(
                "the message has no id, position or `source`; have the producer set message ids, or send Debezium's whole envelope",
            ));
        }
        if !self.has_warned.load(Ordering::Relaxed)
            && let Some(warning) = converter_warning(&self.mirror, &event)
        {
            self.has_warned.store(true, Ordering::Relaxed);
            command::warn(format!("warning: {warning}"));
        }
        Ok(())
    }

    fn may_stop_early(&self) -> bool {
        true
    }

    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        let mut events = Vec::with_capacity(messages.len());
        for message in messages {
            let event = self.event(message)?;
            if !self.mirror.allows_keyless && self.is_keyless(message, &event) {
                break;
            }
            let partition = match (self.layout, event.operation) {
                // It has no row's key, and so no order relative to any row.
                (Layout::Keys, Operation::Truncate) => format!("{PARTITION}truncations"),
                (layout, _) => layout.partition(&message.origin),
            };
            events.push(Received {
                offset: self.layout.offset(&message.origin),
                published_at: message.published_at.map(millis),
                ..Received::new(event, partition, message.key.as_deref())
            });
        }
        let applied = async {
            if events.is_empty() {
                return Err(MirrorError::Mismatch(KEYLESS.to_owned()));
            }
            let mut writer =
                Writer::begin(&self.store, db, &self.mirror, State::new(Some(&self.scope))).await?;
            writer.retained = self.retained;
            let count = writer.apply(&events).await?;
            writer.finish().await.map(|()| vec![Handled::Applied; count])
        };
        applied.await.map_err(|error| match error.into_failure(&self.store, &self.mirror.table) {
            // The cause may be a batch's short lock timeout. The first message now runs alone, which spends no attempt.
            failure if messages.len() > 1 && failure.class() == FailureClass::Infrastructure => {
                Failure::transient(failure.chain())
            }
            failure => failure,
        })
    }
}

/// Fetches Avro schemas before their messages are handled.
struct Schemas(Decoder);

#[async_trait]
impl Converter for Schemas {
    async fn load(&self, messages: &[&Message]) -> Result<(), BoxError> {
        let parts =
            Vec::from_iter(messages.iter().flat_map(|it| [it.body.as_deref(), it.key.as_deref()]).flatten());
        self.0.load(parts).await
    }

    fn convert(&self, _: &mut Message) -> Result<(), BoxError> {
        Ok(())
    }
}

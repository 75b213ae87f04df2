//! Turns a line into a message.

use aftercommit::core::{Headers, MessageId, Origin};
use aftercommit::{IdSource, Message};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::json::{Document, Pointer};
use aftercommit_mapping::{Decoder, ReusedIds};
use aftercommit_statements::Mapping;

use super::changes::Changes;
use super::target::Target;
use crate::args::PublishArgs;
use crate::config::Config;
use crate::{output, samples};

/// Where the fields of each message come from.
pub(super) struct Template {
    id: Id,
    event_type: Option<EventType>,
    key: Option<Pointer>,
    headers: Headers,
    target: Target,
    /// How the config file's consumer will read it, unless that is a mirror.
    mapping: Option<Mapping>,
    /// How a mirror will read it.
    mirror: Option<Decoder>,
    reused_ids: ReusedIds,
}

enum Id {
    Field(Pointer),
    /// The id that the config file's consumer will find, or one for its mirror.
    Mapped,
    Random,
}

enum EventType {
    Fixed(String),
    Field(Pointer),
}

impl Template {
    pub(super) fn new(
        args: &PublishArgs,
        config: Option<&Config>,
        target: &Target,
    ) -> Result<Self, CommandError> {
        // With --exchange, --to names no source.
        let is_mirrored = |config: &&Config| {
            let selected = args.to.as_ref().and_then(|to| config.select(to));
            config.mapping.routes.is_empty()
                || selected.is_some_and(|it| config.mirrors.contains_key(&it.subscription.source))
        };
        let mirror = config.filter(is_mirrored).map(|config| config.mapping.decoder.clone());
        let mapping = config.filter(|_| mirror.is_none()).map(|config| config.mapping.clone());
        mapping.as_ref().map_or(Ok(()), |mapping| check_agreement(args, mapping))?;
        let id = match (&args.id, mapping.as_ref().map(|mapping| &mapping.id)) {
            (Some(pointer), _) => Id::Field(pointer.clone()),
            _ if args.random_ids => Id::Random,
            _ if mirror.is_some() => Id::Mapped,
            (_, Some(aftercommit_mapping::Id::Library(IdSource::Position))) => Id::Random,
            // Neither choice is a safe default: one can apply a line twice, and the other can skip it.
            (_, None | Some(aftercommit_mapping::Id::Library(IdSource::Native))) => {
                let fix = "pass --id with the field that identifies a message, such as --id /orderId, or --random-ids";
                return Err(CommandError::Usage(format!("the messages need ids; {fix}")));
            }
            (_, Some(_)) => Id::Mapped,
        };
        let event_type = match &args.event_type {
            Some(text) if text.starts_with('/') => Some(EventType::Field(
                Pointer::parse(text).map_err(|what| CommandError::Usage(format!("--type: {what}")))?,
            )),
            name => name.clone().map(EventType::Fixed),
        };
        mapping.as_ref().map_or(Ok(()), |mapping| check_type(event_type.as_ref(), mapping))?;
        Ok(Self {
            id,
            event_type,
            key: args.key.clone(),
            headers: args.header.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect(),
            target: target.clone(),
            mapping,
            mirror,
            reused_ids: ReusedIds::default(),
        })
    }

    /// The state for one pass over a mirror's input.
    pub(super) fn changes(&self) -> Option<Changes> {
        self.mirror.clone().map(Changes::new)
    }

    pub(super) fn message(&self, line: &[u8], changes: Option<&mut Changes>) -> Result<Message, String> {
        let mut message = Message::new(line.to_vec());
        if changes.is_some() {
            let sample = samples::sample(1, line).map_err(|error| not_json(line, &error))?;
            (message.key, message.body) = (sample.key.map(Into::into), sample.body.map(Into::into));
        }
        let body = message.body.clone();
        let document =
            Document::parse(body.as_deref().unwrap_or(b"null")).map_err(|error| not_json(line, &error))?;
        message.headers = self.headers.clone();
        // PostgreSQL's queue and sqlqueue keep the version outside the headers.
        message.schema_version = schema_version(&message.headers);
        message.native.set("content_type", "application/json");
        message.event_type = match &self.event_type {
            Some(EventType::Fixed(name)) => Some(name.clone()),
            Some(EventType::Field(pointer)) => Some(document.text(pointer)?),
            None => None,
        };
        // As a consumer will see it.
        let to = self.target.destination_of(&message);
        message.origin = Origin {
            routing_key: Some(to.routing_key).filter(|key| !key.is_empty()),
            ..Origin::new(&to.name)
        };
        if let (None, Some(pointer)) = (&message.key, &self.key) {
            message.key = Some(document.text(pointer)?.into());
        }
        if let Some(changes) = changes {
            changes.check(&message)?;
            if matches!(self.id, Id::Mapped) {
                return Ok(message.with_id(changes.next_id(line)));
            }
        }
        let mapped_id = self.mapping.as_ref().map(|mapping| apply(mapping, &mut message)).transpose()?;
        let id = match (&self.id, mapped_id) {
            (Id::Field(pointer), _) => MessageId::new(document.text(pointer)?)
                .map_err(|error| format!("the field {pointer}: {error}"))?,
            (Id::Mapped, Some(id)) => {
                id.map_err(|error| format!("{error}; check this line against `id` in the config file"))?
            }
            _ => return Ok(message.with_id(uuid::Uuid::new_v4().to_string())),
        };
        self.reused_ids.check(&id, message.event_type.as_deref(), Some(line));
        Ok(message.with_id(id.to_string()))
    }
}

fn schema_version(headers: &Headers) -> Option<String> {
    let bytes = headers.get(aftercommit::core::driver::envelope::header::SCHEMA_VERSION)?.as_bytes()?;
    String::from_utf8(bytes.to_vec()).ok()
}

/// Sets the type and key that the consumer will find, and returns its id. Fails if it would find no table.
fn apply(mapping: &Mapping, message: &mut Message) -> Result<Result<MessageId, String>, String> {
    message.event_type = message.event_type.take().or_else(|| mapping.cloud_event_type(message));
    let mapped = mapping.read(message);
    mapped.route?;
    message.event_type = mapped.event_type;
    // So that the messages of a key share a partition.
    message.key = message.key.take().or_else(|| mapped.key.map(Into::into));
    Ok(mapped.id.and_then(|id| id.ok_or_else(|| "an unpublished message has no position id".to_owned())))
}

/// Refuses an option that the config file's consumer would ignore.
fn check_agreement(args: &PublishArgs, mapping: &Mapping) -> Result<(), CommandError> {
    let sets_id = args.id.is_some() || args.random_ids;
    let (key, options) = if sets_id && mapping.id != aftercommit_mapping::Id::Library(IdSource::Native) {
        ("id", "--id and --random-ids")
    } else if args.event_type.is_some() && mapping.event_type.is_some() {
        ("type", "--type")
    } else {
        return Ok(());
    };
    Err(CommandError::Usage(format!(
        "the config file sets `{key}`, so its consumer would ignore {options}; remove one of them"
    )))
}

/// Refuses a type for which the consumer has no table, if that is known before reading the lines.
fn check_type(event_type: Option<&EventType>, mapping: &Mapping) -> Result<(), CommandError> {
    let is_in_message =
        mapping.event_type.is_some() || mapping.id == aftercommit_mapping::Id::Library(IdSource::CloudEvents);
    match event_type {
        Some(EventType::Fixed(name)) => {
            let route =
                mapping.route(Some(name)).map_err(|error| CommandError::Usage(format!("--type: {error}")))?;
            if !mapping.names(Some(name)) && mapping.routes[route].is_skipped() {
                output::warn(format!(
                    "warning: only [on.\"*\"] takes the type {name}, and it has no statements"
                ));
            }
            Ok(())
        }
        None if !is_in_message && mapping.route(None).is_err() => {
            let fix = "pass --type with a name or a JSON pointer, or set `type` in the config file";
            Err(CommandError::Usage(format!("the config file's consumer needs an event type; {fix}")))
        }
        _ => Ok(()),
    }
}

fn not_json(line: &[u8], error: &serde_json::Error) -> String {
    if std::str::from_utf8(line).is_err() {
        return "the line is not valid UTF-8; save the file as UTF-8".to_owned();
    }
    let column = error.column();
    format!(
        "invalid JSON at column {column}; write one complete value per line (`jq -c '.[]'` converts an array)"
    )
}

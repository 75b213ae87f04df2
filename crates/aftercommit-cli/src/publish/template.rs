//! Turns a line into a message.

use aftercommit::core::identity::Resolved;
use aftercommit::core::{Headers, MessageId};
use aftercommit::{IdPolicy, IdSource, Message};

use crate::args::PublishArgs;
use crate::config::Config;
use crate::error::CliError;
use crate::json::{Document, Pointer};

/// Where the fields of each message come from.
pub(super) struct Template {
    id: Id,
    event_type: Option<EventType>,
    key: Option<Pointer>,
    headers: Headers,
}

enum Id {
    Field(Pointer),
    /// The id that the config file's consumer will find.
    Policy(IdPolicy),
    Random,
}

enum EventType {
    Fixed(String),
    Field(Pointer),
}

impl Template {
    pub(super) fn new(args: &PublishArgs, config: Option<&Config>) -> Result<Self, CliError> {
        config.map_or(Ok(()), |config| check_agreement(args, config))?;
        let id = match (&args.id, config.map(|config| &config.ids)) {
            (Some(pointer), _) => Id::Field(pointer.clone()),
            _ if args.random_ids => Id::Random,
            (_, Some(policy)) if policy.source == IdSource::Position => Id::Random,
            (_, Some(policy)) if policy.source != IdSource::Native => Id::Policy(policy.clone()),
            // Neither choice is a safe default: one can apply a line twice, and the other can skip it.
            _ => {
                let fix = "pass --id with the field that identifies a message, such as --id /orderId, or --random-ids";
                return Err(CliError::Usage(format!("the messages need ids; {fix}")));
            }
        };
        let event_type = match &args.event_type {
            Some(text) if text.starts_with('/') => Some(EventType::Field(
                Pointer::parse(text).map_err(|what| CliError::Usage(format!("--type: {what}")))?,
            )),
            Some(name) => Some(EventType::Fixed(name.clone())),
            None => config.and_then(|config| config.event_type.clone()).map(EventType::Field),
        };
        let needs_type = |config: &Config| {
            config.ids.source != IdSource::CloudEvents && Config::route(&config.routes, None).is_none()
        };
        if event_type.is_none() && config.is_some_and(needs_type) {
            let fix = "pass --type with a name or a JSON pointer, or set `type` in the config file";
            return Err(CliError::Usage(format!("the config file's consumer needs an event type; {fix}")));
        }
        let headers = args.header.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
        Ok(Self { id, event_type, key: args.key.clone(), headers })
    }

    pub(super) fn message(&self, line: &[u8]) -> Result<Message, String> {
        let document = Document::parse(line).map_err(|error| not_json(line, &error))?;
        let mut message = Message::new(line.to_vec());
        message.headers = self.headers.clone();
        message.native.set("content_type", "application/json");
        message.event_type = match &self.event_type {
            Some(EventType::Fixed(name)) => Some(name.clone()),
            Some(EventType::Field(pointer)) => Some(document.text(pointer)?),
            None => None,
        };
        message.key = self.key.as_ref().map(|pointer| document.text(pointer)).transpose()?.map(Into::into);
        let id = match &self.id {
            Id::Field(pointer) => MessageId::new(document.text(pointer)?)
                .map_err(|error| format!("the field {pointer}: {error}"))?
                .to_string(),
            Id::Policy(policy) => match policy.resolve(&message) {
                Ok(Resolved::Own(id)) => id.to_string(),
                Ok(Resolved::MakeUp) => uuid::Uuid::new_v4().to_string(),
                Err(error) => {
                    return Err(format!("{error}; check this line against `id` in the config file"));
                }
            },
            Id::Random => uuid::Uuid::new_v4().to_string(),
        };
        Ok(message.with_id(id))
    }
}

/// Refuses an option that the config file's consumer would ignore.
fn check_agreement(args: &PublishArgs, config: &Config) -> Result<(), CliError> {
    let sets_id = args.id.is_some() || args.random_ids;
    let (key, options) = if sets_id && config.ids.source != IdSource::Native {
        ("id", "--id and --random-ids")
    } else if args.event_type.is_some() && config.event_type.is_some() {
        ("type", "--type")
    } else {
        return Ok(());
    };
    Err(CliError::Usage(format!(
        "the config file sets `{key}`, so its consumer would ignore {options}; remove one of them"
    )))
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

//! Reads a message as a config file describes: its type, id, key, route and values.
//!
//! This crate is part of the `aftercommit` program, and is exempt from semver.

mod convert;
mod decoder;
mod encoding;
pub mod guess;
pub mod json;
pub mod parameter;
mod reader;
mod reused_ids;
pub mod schema;
pub mod source;
mod value;
mod versions;

use std::collections::BTreeSet;
use std::sync::OnceLock;

use aftercommit::core::driver::cloud_events::{Attributes, is_declared_structured};
use aftercommit::core::driver::dead_letter::readable;
use aftercommit::core::driver::identity::{Field, Resolved};
use aftercommit::core::{MessageId, RouteSummary};
use aftercommit::{IdPolicy, IdSource, Message};

pub use self::decoder::{Decoder, advice};
pub use self::encoding::{NANOS_PER_DAY, connect_decimal, nanoseconds, time_with_offset};
use self::reader::Reader;
pub use self::reader::scaled;
pub use self::reused_ids::ReusedIds;
pub use self::value::{MAX_QUOTED, Value};
pub use self::versions::{FIRST_VERSION, Versions};
use crate::parameter::{Kind, Parameter};
use crate::source::{Part, Source};

/// The event type of the route for all other messages.
pub const ANY_TYPE: &str = "*";

/// How a config file reads messages. `S` is what its routes run.
#[derive(Clone, Debug)]
pub struct Mapping<S> {
    /// Where the id is.
    pub id: Id,
    /// Where an earlier deployment read the id.
    pub former_id: Option<Id>,
    /// `None` for the message's own.
    pub event_type: Option<Source>,
    /// The event type of a message without a body.
    pub tombstone: Option<String>,
    /// The parts of the ordering key; empty for the message's own.
    pub key: Vec<Source>,
    /// Each version of an event type has at most one.
    pub routes: Vec<Route<S>>,
    /// The only event types that the route for [`ANY_TYPE`] takes. `None` if it takes all.
    pub other_types: Option<Vec<String>>,
    /// It precedes every other step.
    pub decoder: Decoder,
    /// Derived from the other fields on first use.
    pub used: OnceLock<Used>,
}

/// What a mapping reads from a message.
#[derive(Clone, Debug)]
pub struct Used {
    /// The names of the objects that pointers lead into.
    parents: Vec<String>,
    /// Whether a key or parameter is the id.
    id: bool,
}

/// What to do with the messages of some event types.
#[derive(Clone, Debug)]
pub struct Route<S> {
    /// They may include [`ANY_TYPE`].
    pub event_types: Vec<String>,
    /// The schema versions of those types that it takes.
    pub versions: Versions,
    /// The values that the statements bind.
    pub parameters: Vec<Parameter>,
    /// Empty if the messages are skipped or posted.
    pub statements: Vec<S>,
    /// Whether the messages go to an HTTP endpoint.
    pub is_posted: bool,
}

impl<S> Route<S> {
    /// Whether its messages are only acknowledged.
    #[must_use]
    pub const fn is_skipped(&self) -> bool {
        self.statements.is_empty() && !self.is_posted
    }
}

/// Where a message's id is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Id {
    /// One that the library finds.
    Library(IdSource),
    /// These values together.
    Parts(Vec<Source>),
}

impl Id {
    /// Says what it reads, unless the library does. Databases store the text, so it must not change.
    #[must_use]
    pub fn describe(&self) -> Option<String> {
        let Self::Parts(parts) = self else { return None };
        Some(Vec::from_iter(parts.iter().map(ToString::to_string)).join(" and "))
    }

    fn parts(&self) -> &[Source] {
        if let Self::Parts(parts) = self { parts } else { &[] }
    }
}

/// What a message amounts to. Each error is a dead letter's reason.
#[derive(Debug)]
pub struct Mapped {
    /// `None` if the message has none.
    pub event_type: Option<String>,
    /// `None` for a position id that only the library needs, because deriving it reads the whole message.
    pub id: Result<Option<MessageId>, String>,
    /// The ordering key; `None` for the message's own.
    pub key: Option<Vec<u8>>,
    /// The index of its route.
    pub route: Result<usize, String>,
    /// The values of that route's parameters.
    pub values: Result<Vec<Value>, String>,
}

impl<S: Clone + Send + Sync + 'static> Mapping<S> {
    /// The index of the route for an event type and schema version. An unknown version of a named type does not go to [`ANY_TYPE`].
    pub fn route_of_version(&self, event_type: Option<&str>, version: Option<&str>) -> Result<usize, String> {
        let first = &self.routes[self.route(event_type)?];
        let name = event_type.filter(|_| self.names(event_type)).unwrap_or(ANY_TYPE);
        let version = version.unwrap_or(FIRST_VERSION);
        let is_of_type = |route: &Route<S>| route.event_types.iter().any(|it| it == name);
        let mut routes = self.routes.iter();
        let named = routes.clone().position(|route| is_of_type(route) && route.versions.has(version));
        named
            .or_else(|| routes.position(|route| is_of_type(route) && route.versions == Versions::Any))
            .ok_or_else(|| first.versions.unknown(name, version))
    }

    /// The index of an event type's first route, whatever its versions.
    pub fn route(&self, event_type: Option<&str>) -> Result<usize, String> {
        let find =
            |name: &str| self.routes.iter().position(|route| route.event_types.iter().any(|it| it == name));
        let is_listed = |types: &Vec<String>| types.iter().any(|it| Some(it.as_str()) == event_type);
        let other = || find(ANY_TYPE).filter(|_| self.other_types.as_ref().is_none_or(is_listed));
        event_type.and_then(find).or_else(other).ok_or_else(|| match (event_type, &self.event_type) {
            (Some(name), _) => format!("the config file has no table [on.{:?}]", readable(name, MAX_QUOTED)),
            (None, Some(source)) => format!(
                "the message has no event type: {source} is missing or null; in the config file, add [on.\"*\"]"
            ),
            (None, None) => {
                "the message has no event type; in the config file, set `type` to its field or add [on.\"*\"]"
                    .to_owned()
            }
        })
    }

    /// Fails if every tombstone would be dead-lettered for lack of a route or a key.
    pub fn check_tombstone(&self) -> Result<(), String> {
        let route = &self.routes[self.route(self.tombstone.as_deref())?];
        match self.key.iter().find(|source| source.part == Part::Body) {
            Some(source) if !route.is_skipped() => Err(format!(
                "a tombstone has no body, so `key` cannot read {source}; remove `key` to use the message's own"
            )),
            _ => Ok(()),
        }
    }

    /// Describes the route of each event type.
    pub fn describe_routes(&self) -> Vec<RouteSummary> {
        let mut summaries = Vec::new();
        for route in &self.routes {
            for event_type in &route.event_types {
                let name = (event_type != ANY_TYPE).then_some(event_type.as_str());
                summaries.push(RouteSummary::new(name, route.is_skipped()));
            }
        }
        summaries
    }

    /// Whether a table names this event type.
    pub fn names(&self, event_type: Option<&str>) -> bool {
        let mut names = self.routes.iter().flat_map(|route| &route.event_types);
        names.any(|name| Some(name.as_str()) == event_type && name != ANY_TYPE)
    }

    /// The parts of the id and of the former one.
    fn id_parts(&self) -> impl Iterator<Item = &Source> + Clone {
        self.id.parts().iter().chain(self.former_id.iter().flat_map(Id::parts))
    }

    fn used(&self) -> &Used {
        self.used.get_or_init(|| {
            let parameters = self.routes.iter().flat_map(|route| &route.parameters).map(|it| &it.source);
            let mut sources = parameters.chain(self.id_parts()).chain(&self.key).chain(&self.event_type);
            let paths = sources.clone().filter_map(|source| source.pointer.as_ref()?.steps().split_last());
            let parents = BTreeSet::from_iter(paths.flat_map(|(_, parents)| parents).cloned());
            Used { parents: Vec::from_iter(parents), id: sources.any(|source| source.part == Part::Id) }
        })
    }

    /// Reads everything that the mapping needs from a message.
    pub fn read(&self, message: &Message) -> Mapped {
        let decoded = self.decoder.lazily(message);
        let mut reader = Reader::new(message, &decoded, &self.used().parents);
        let event_type = self.read_type(&reader, message);
        reader.event_type = event_type.clone().unwrap_or_default();
        let needs_id = self.used().id || self.id != Id::Library(IdSource::Position);
        let id = needs_id.then(|| Self::read_id(&self.id, &reader, message)).transpose();
        reader.id = id.clone().unwrap_or_default();
        let route = event_type.and_then(|event_type| {
            let version = message.schema_version.as_deref();
            self.route_of_version(event_type.as_deref(), version).map_err(|error| match &self.tombstone {
                None if reader.is_tombstone() => {
                    format!("{error}; it has no body, and `tombstone` gives such messages a type")
                }
                _ => error,
            })
        });
        let key = self.read_key(&reader);
        let values = route.clone().and_then(|index| {
            let route = &self.routes[index];
            // Without its key, it would overtake the other messages of its row.
            if let (Err(error), false) = (&key, route.is_skipped()) {
                return Err(format!("no ordering key: {error}"));
            }
            route.parameters.iter().map(|parameter| convert::read(&reader, parameter)).collect()
        });
        Mapped { event_type: reader.event_type, id, key: key.unwrap_or_default(), route, values }
    }

    fn read_type(&self, reader: &Reader<'_>, message: &Message) -> Result<Option<String>, String> {
        match (&self.tombstone, &self.event_type) {
            (Some(name), _) if reader.is_tombstone() => Ok(Some(name.clone())),
            (_, None) => Ok(message.event_type.clone()),
            (_, Some(source)) if source.part == Part::Body && reader.is_tombstone() => Ok(None),
            (_, Some(source)) => {
                let not_text = || format!("{source} is not a string, number or boolean");
                reader.find(source)?.map(|found| found.text().ok_or_else(not_text)).transpose()
            }
        }
    }

    fn read_id(id: &Id, reader: &Reader<'_>, message: &Message) -> Result<MessageId, String> {
        let parts = match id {
            Id::Library(source) => {
                return match IdPolicy::new(source.clone()).resolve(message) {
                    Ok(Resolved::Own(id)) => Ok(id),
                    Ok(Resolved::Generate) => Err("no message id".to_owned()),
                    Err(error) => Err(error.to_string()),
                };
            }
            Id::Parts(parts) => parts,
        };
        let part = |source: &Source| {
            let found = reader.required(source)?;
            // The digits of a fraction depend on the producer's formatter.
            found
                .bytes()
                .filter(|_| !found.is_fraction())
                .ok_or_else(|| format!("{source} is not a string or an integer"))
        };
        let found: Result<Vec<_>, _> = parts.iter().map(part).collect();
        MessageId::from_parts(&found.map_err(|error| format!("no message id: {error}"))?).map_err(|error| {
            let sources = Vec::from_iter(parts.iter().map(Source::to_string));
            format!("{error}; it is read from {}", sources.join(" and "))
        })
    }

    fn read_key(&self, reader: &Reader<'_>) -> Result<Option<Vec<u8>>, String> {
        let part = |source| {
            reader
                .required(source)
                .map(|found| found.bytes().unwrap_or_else(|| found.written().as_bytes().to_vec()))
        };
        let parts = self.key.iter().map(part).collect::<Result<Vec<_>, _>>()?;
        Ok((!parts.is_empty()).then(|| parts.join(&b':')))
    }

    /// The type that a consumer takes from a CloudEvent that has none of its own.
    pub fn cloud_event_type(&self, message: &Message) -> Option<String> {
        let is_expected = self.id == Id::Library(IdSource::CloudEvents);
        let event = Attributes::from_headers(message)
            .or_else(|| is_expected.then(|| Attributes::from_body(message))?);
        event.map(|event| event.event_type)
    }

    /// Whether anything needs this part decoded.
    pub fn decodes(&self, part: &Part) -> bool {
        // A registry has no other use in a file that posts.
        if *part == Part::Body
            && self.decoder.has_registry()
            && self.routes.iter().any(|route| route.is_posted)
        {
            return true;
        }
        let parameters = self.routes.iter().flat_map(|route| &route.parameters);
        let parameters = parameters
            .filter(|it| it.kind != Kind::Bytes || it.encoding.is_some() || it.source.pointer.is_some());
        let fields = self.id_parts().chain(&self.key).filter(|source| source.pointer.is_some());
        parameters
            .map(|it| &it.source)
            .chain(fields)
            .chain(&self.event_type)
            .any(|source| source.part == *part)
    }

    /// The ids under which earlier deployments have recorded messages.
    pub fn former_ids(&self) -> Option<IdPolicy> {
        match &self.former_id {
            Some(Id::Library(source)) => Some(IdPolicy::new(source.clone())),
            Some(Id::Parts(_)) => {
                let mapping = self.clone();
                Some(IdPolicy::from_fn(move |message| Some(mapping.read_former_id(message)?.to_string())))
            }
            None => self.ids_with_own_type(),
        }
    }

    /// The message is as it was delivered, so a CloudEvent may still lack its type.
    fn read_former_id(&self, message: &Message) -> Option<MessageId> {
        let decoded = self.decoder.lazily(message);
        let mut reader = Reader::new(message, &decoded, &self.used().parents);
        reader.event_type = self.read_type(&reader, message).unwrap_or_default();
        if reader.event_type.is_none() && self.event_type.is_none() {
            let event = Attributes::from_headers(message)
                .or_else(|| is_declared_structured(message).then(|| Attributes::from_body(message))?);
            reader.event_type = event.map(|event| event.event_type);
        }
        Self::read_id(self.former_id.as_ref()?, &reader, message).ok()
    }

    /// The ids of the releases in which `"type"` in `id` was the message's own type even if `type` named a field.
    fn ids_with_own_type(&self) -> Option<IdPolicy> {
        let (Id::Parts(parts), Part::Body) = (&self.id, &self.event_type.as_ref()?.part) else { return None };
        let field = |source: &Source| match (&source.part, &source.pointer) {
            (Part::Body, Some(pointer)) => Some(Field::Json(pointer.to_string())),
            (Part::Header(name), None) => Some(Field::Header(name.clone())),
            (Part::Type, None) => Some(Field::EventType),
            (Part::Key, None) => Some(Field::Key),
            _ => None,
        };
        let fields = parts
            .iter()
            .map(field)
            .collect::<Option<Vec<_>>>()
            .filter(|it| it.contains(&Field::EventType))?;
        let (former, mapping) = (IdPolicy::new(IdSource::Fields(fields)), self.clone());
        Some(IdPolicy::from_fn(move |message| {
            // With a type that has a table, the former id is the current one, or that of a message of that other type.
            message.event_type.as_deref().filter(|own| !mapping.names(Some(own)))?;
            match former.resolve(message) {
                Ok(Resolved::Own(id)) => Some(id.to_string()),
                _ => None,
            }
        }))
    }
}

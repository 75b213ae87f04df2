//! Reads a message as a change event: Debezium's envelope, or a row that `ExtractNewRecordState` has flattened.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use aftercommit::Message;
use aftercommit::core::HeaderValue;
use aftercommit::core::driver::dead_letter::readable;
use aftercommit_mapping::json::object;
use aftercommit_mapping::json::object::Object;
use aftercommit_mapping::schema::Schema;
use aftercommit_mapping::{Decoder, MAX_QUOTED, advice, json};
use serde_json::Value;
use smol_str::SmolStr;

const ENVELOPE: [&str; 9] =
    ["before", "after", "source", "op", "ts_ms", "ts_us", "ts_ns", "transaction", "message"];

/// The objects whose members are read.
const PARENTS: [&str; 4] = ["payload", "before", "after", "source"];

/// What flattening can add after `__`, besides the envelope's members. Any other such field is a column, such as `__v`.
const METADATA: &str = "deleted version connector name snapshot db sequence schema table txId lsn xmin origin origin_lsn \
                        server_id gtid file pos row thread query id total_order data_collection_order";

/// Debezium's topic routing adds this to the key, but not to the row.
pub(super) const ROUTING_FIELD: &str = "__dbz__physicalTableIdentifier";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Upsert,
    Delete,
    Tombstone,
    Truncate,
    /// A logical decoding message, which changes no row.
    Other,
}

/// Why the connector published an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The first row of a snapshot, during which the connector reads no changes.
    SnapshotStart,
    /// A later row of such a snapshot.
    Snapshot,
    /// An update or delete, so the row existed before.
    Modification,
    /// An insert, a row of an incremental snapshot, or an event that does not say.
    Other,
}

/// A change event.
#[derive(Clone, Debug)]
pub struct Event {
    pub(crate) operation: Operation,
    pub(super) cause: Cause,
    /// The kind of connector, such as `postgresql`.
    pub(super) connector: Option<SmolStr>,
    /// Also the row of a flattened delete. It only identifies a row, so an upsert whose message has a key omits it.
    pub(crate) before: Vec<Field>,
    pub(crate) after: Vec<Field>,
    /// The message's key. A scalar or plain text is one field with an empty name.
    pub(crate) key: Result<Vec<Field>, String>,
    /// In a key change, a delete's new key or an insert's old one.
    pub(crate) other_key: Vec<Field>,
    /// The original's name, after its schema or else its database.
    pub(crate) table: Option<String>,
    /// The original's database, unless [`table`](Self::table) starts with it.
    pub(super) database: Option<SmolStr>,
    /// The connector's `topic.prefix`, which identifies the original's server.
    pub(super) server: Option<SmolStr>,
    /// What tells the keys of different tables apart: the routing field, or else the name of the key's schema.
    pub(crate) key_name: Option<String>,
    /// When the original changed, in milliseconds since 1970.
    pub(crate) time: Option<i64>,
    /// Zero and the LSN, or the binlog file's number and the position in it.
    pub(crate) log_position: Option<(u64, u64)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) name: SmolStr,
    /// Valid JSON, as the producer wrote it.
    pub(super) json: SmolStr,
    pub(super) schema: Option<Arc<Schema>>,
    /// Whether the connector is MySQL's or MariaDB's; `None` if the event does not name it.
    pub(super) is_from_mysql: Option<bool>,
}

impl Field {
    /// Whether the converter may have written this value, the column's default, in place of NULL.
    pub(crate) fn may_be_replaced_null(&self) -> bool {
        let default = self.schema.as_ref().and_then(|schema| schema.null_default.as_ref());
        default.is_some_and(|default| serde_json::from_str(&self.json).is_ok_and(|it: Value| it == *default))
    }
}

enum Payload<'a> {
    Null,
    Object(Object<'a>),
    Other(&'a str),
}

impl<'a> Payload<'a> {
    fn parse(
        json: &'a str,
        object: impl FnOnce(&'a str) -> Result<Object<'a>, serde_json::Error>,
    ) -> Result<Self, serde_json::Error> {
        match json.trim_ascii() {
            "null" => Ok(Self::Null),
            json if json.starts_with('{') => object(json).map(Self::Object),
            json => Ok(Self::Other(json::validate(json.as_bytes())?)),
        }
    }
}

/// Reads change events from messages.
#[derive(Debug)]
pub struct Parser {
    decoder: Decoder,
}

impl Parser {
    /// A parser that decodes bodies and keys with this decoder.
    #[must_use]
    pub const fn new(decoder: Decoder) -> Self {
        Self { decoder }
    }

    /// The error is a dead letter's reason.
    pub fn parse(&self, message: &Message) -> Result<Event, String> {
        let (key, key_name) = match self.key(message.key.as_deref().unwrap_or_default()) {
            Ok((fields, name)) => (Ok(fields), name),
            Err(reason) => (Err(reason), None),
        };
        let mut event = Event {
            operation: Operation::Tombstone,
            cause: Cause::Modification,
            connector: None,
            before: Vec::new(),
            after: Vec::new(),
            other_key: self.other_key(message, key.as_deref().unwrap_or_default()).unwrap_or_default(),
            key,
            table: None,
            database: None,
            server: None,
            key_name,
            time: None,
            log_position: None,
        };
        let Some(body) = message.body.as_deref().filter(|body| !body.trim_ascii().is_empty()) else {
            return Ok(event);
        };
        let text = self.decoder.body(body)?;
        let not_json = |error| format!("the body is not JSON: {error}{}", advice(body));
        let mut opened = self.open(&text, self.decoder.writer_schema(body)).map_err(not_json)?;
        // A bridge between brokers may have serialised the event again, as a string.
        let content = if let Payload::Other(json) = opened.1 { object::text(json) } else { None };
        if let Some(content) = content.as_ref().filter(|it| it.starts_with('{')) {
            opened = self.open(content.as_bytes(), None).map_err(not_json)?;
        }
        let (schema, mut object) = match opened {
            (_, Payload::Null) => return Ok(event),
            (schema, Payload::Object(object)) => (schema, object),
            (_, Payload::Other(_)) => return Err(not_an_event("it is not a JSON object")),
        };
        let source = object.get("source").and_then(|json| object.take(json).ok()).unwrap_or_default();
        let is_envelope = is_envelope(&object, &source, schema.as_deref());
        if is_envelope {
            event.read_envelope(object, &source, schema.as_deref())?;
        } else {
            event.read_row(object, self.operation_header(message), schema.as_deref())?;
        }
        let is_from_mysql = event.connector.as_deref().map(|name| matches!(name, "mysql" | "mariadb"));
        let rows =
            [&mut event.before, &mut event.after, &mut event.other_key].into_iter().chain(&mut event.key);
        rows.flatten().for_each(|field| field.is_from_mysql = is_from_mysql);
        Ok(event)
    }

    /// Separates a value from the schema in which `JsonConverter` may have wrapped it.
    fn open<'a>(
        &self,
        text: &'a [u8],
        avro: Option<Arc<Schema>>,
    ) -> Result<(Option<Arc<Schema>>, Payload<'a>), serde_json::Error> {
        let text = str::from_utf8(text).map_err(serde::de::Error::custom)?;
        let mut whole = Payload::parse(text, |json| self.decoder.schemas.parse(json, &PARENTS))?;
        if avro.is_some() {
            return Ok((avro, whole));
        }
        if let Payload::Object(object) = &mut whole
            && object.members.iter().all(|(name, _)| matches!(&**name, "schema" | "payload"))
        {
            let payload = object.get("payload").unwrap_or("null");
            // A `schema` that is not an object is a column, and so is a scalar `payload` on its own.
            let schema = object.get("schema").map(|json| self.decoder.schemas.get(json));
            if schema.as_ref().is_none_or(Option::is_some)
                && (object.members.len() == 2 || payload.starts_with('{'))
            {
                return Ok((schema.flatten(), Payload::parse(payload, |json| object.take(json))?));
            }
        }
        Ok((None, whole))
    }

    /// Returns [`Event::key`] and [`Event::key_name`].
    fn key(&self, key: &[u8]) -> Result<(Vec<Field>, Option<String>), String> {
        let text = self.decoder.key(key)?;
        let is_plain = |text: &&str| {
            !text.starts_with('{') && !text.starts_with("Struct{") && !text.contains(char::is_control)
        };
        let (schema, json) = match self.open(&text, self.decoder.writer_schema(key)) {
            Ok((_, Payload::Null)) => return Ok((Vec::new(), None)),
            Ok((schema, Payload::Object(object))) => {
                let routed = object.text(ROUTING_FIELD).map(Cow::into_owned);
                let name = routed.or_else(|| Some(schema.as_ref()?.name.clone())).filter(|it| !it.is_empty());
                return Ok((fields(object, schema.as_deref()), name));
            }
            Ok((schema, Payload::Other(json))) => (schema, json.to_owned()),
            Err(_) => match str::from_utf8(key).ok().filter(is_plain) {
                Some("") => return Ok((Vec::new(), None)),
                Some(plain) => (None, Value::from(plain).to_string()),
                None => {
                    return Err(format!(
                        "the key {} is not JSON, Avro or a plain value; set the connector's key.converter like its value.converter{}",
                        readable(&String::from_utf8_lossy(key), MAX_QUOTED),
                        advice(key)
                    ));
                }
            },
        };
        Ok((vec![Field { name: SmolStr::default(), json: json.into(), schema, is_from_mysql: None }], None))
    }

    fn other_key(&self, message: &Message, key: &[Field]) -> Option<Vec<Field>> {
        let text = header(message, "__debezium.newkey").or_else(|| header(message, "__debezium.oldkey"))?;
        let (schema, Payload::Object(object)) = self.open(text, None).ok()? else { return None };
        let mut other = fields(object, schema.as_deref());
        let is_single = other.len() == 1;
        // The default header converter writes no schema.
        for field in other.iter_mut().filter(|field| field.schema.is_none()) {
            let own = key.iter().find(|own| own.name == field.name || (is_single && own.name.is_empty()));
            field.schema = own.and_then(|own| own.schema.clone());
        }
        Some(other)
    }

    fn operation_header<'a>(&self, message: &'a Message) -> Option<Cow<'a, str>> {
        let text = header(message, "__op")?;
        match self.open(text, None) {
            Ok((_, Payload::Other(json))) => object::text(json),
            _ => Some(String::from_utf8_lossy(text)),
        }
    }
}

impl Event {
    fn read_envelope(
        &mut self,
        mut envelope: Object<'_>,
        source: &Object<'_>,
        schema: Option<&Schema>,
    ) -> Result<(), String> {
        let code = envelope.text("op").ok_or_else(|| not_an_event("it has no `op`"))?;
        self.operation = operation(&code)?;
        let mut row = |name: &str, is_used: bool| {
            let Some(json) = envelope.get(name) else { return Ok(Vec::new()) };
            let schema = schema.and_then(|it| it.fields.get(name)).map(Arc::as_ref);
            object::text(json)
                .as_deref()
                .map_or_else(|| envelope.take(json), Object::parse)
                .map(|row| if is_used { fields(row, schema) } else { Vec::new() })
                .map_err(|_| not_an_event(&format!("`{name}` is not a row")))
        };
        let has_key = self.key.as_ref().is_ok_and(|key| !key.is_empty());
        self.before = row("before", self.operation != Operation::Upsert || !has_key)?;
        self.after = row("after", true)?;
        if self.operation == Operation::Upsert && self.after.is_empty() {
            return Err(not_an_event("it is an insert or update without `after`"));
        }
        let binlog = || Some((source.text("file")?.rsplit('.').next()?.parse().ok()?, source.number("pos")?));
        self.log_position = source.number("lsn").map(|lsn| (0, lsn)).or_else(binlog);
        self.read_source(Some(&code), |name| source.text(name));
        self.time = source.number("ts_ms");
        Ok(())
    }

    fn read_row(
        &mut self,
        mut row: Object<'_>,
        header: Option<Cow<'_, str>>,
        schema: Option<&Schema>,
    ) -> Result<(), String> {
        let is_deleted = row.text("__deleted").is_some_and(|it| it == "true");
        let code = if is_deleted { Some("d".into()) } else { row.text("__op").or(header) };
        self.operation = code.as_deref().map_or(Ok(Operation::Upsert), operation)?;
        let has_metadata = row.members.iter().any(|(name, _)| name.starts_with("__"));
        self.read_source(code.as_deref(), |name| {
            let row = has_metadata.then_some(&row)?;
            row.text(&format!("__{name}")).or_else(|| row.text(&format!("__source_{name}")))
        });
        row.members.retain(|(name, _)| !name.strip_prefix("__").is_some_and(is_metadata));
        match self.operation {
            Operation::Delete => self.before = fields(row, schema),
            Operation::Upsert if row.members.is_empty() => return Err(not_an_event("it has no fields")),
            _ => self.after = fields(row, schema),
        }
        Ok(())
    }

    /// `code` is the event's `op`, and `source` reads a member of its `source`.
    fn read_source<'a>(&mut self, code: Option<&str>, source: impl Fn(&str) -> Option<Cow<'a, str>>) {
        self.cause = match (code, source("snapshot").as_deref()) {
            (Some("u" | "d"), _) => Cause::Modification,
            (Some("r") | None, Some("first" | "first_in_data_collection")) => Cause::SnapshotStart,
            (Some("r") | None, Some("true" | "last" | "last_in_data_collection")) => Cause::Snapshot,
            _ => Cause::Other,
        };
        self.connector = source("connector").map(SmolStr::new);
        let Some(table) = source("table") else { return };
        let schema = source("schema");
        let database = source("db");
        let parent = schema.as_ref().or(database.as_ref());
        self.table = Some(parent.map_or_else(|| table.to_string(), |it| [it, ".", &table].concat()));
        self.database = schema.and(database).map(SmolStr::new);
        self.server = source("name").map(SmolStr::new);
    }

    /// The names of its table from the shortest to the longest, such as `public.t`, `shop.public.t` and `eu.shop.public.t`.
    pub(super) fn table_names(&self) -> Vec<String> {
        qualified_names(self.table.as_deref(), [&self.database, &self.server])
    }
}

/// A row may have columns called `op`, `after` or `source`. Debezium writes a JSON column as a string and an hstore's values as
/// strings, so no column is an object with a numeric `ts_ms`.
fn is_envelope(object: &Object<'_>, source: &Object<'_>, schema: Option<&Schema>) -> bool {
    match schema.and_then(|schema| schema.name.rsplit('.').next()) {
        Some("Envelope") => true,
        Some("Value") => false,
        _ if source.number::<i64>("ts_ms").is_some() => true,
        // Beside `op` alone, a string of JSON is a serialised row, because no member is left to be a key.
        _ if object.members.iter().all(|(name, _)| matches!(&**name, "op" | "before" | "after")) => {
            object.members.iter().any(|(_, json)| json.trim_start_matches('"').starts_with('{'))
        }
        _ => {
            object.members.iter().all(|(name, _)| ENVELOPE.contains(&&**name))
                && object.members.iter().any(|(_, json)| json.starts_with('{'))
        }
    }
}

/// The table's name, and that name after each further parent that is known.
pub(super) fn qualified_names(table: Option<&str>, parents: [&Option<SmolStr>; 2]) -> Vec<String> {
    let mut names = Vec::from_iter(table.map(str::to_owned));
    for parent in parents.into_iter().flatten() {
        names.extend(names.last().map(|name| format!("{parent}.{name}")));
    }
    names
}

/// `add.fields=source.lsn` gives `__source_lsn`.
fn is_metadata(name: &str) -> bool {
    matches!(name.split_once('_'), Some(("source" | "transaction" | "before" | "after", _)))
        || METADATA.split(' ').chain(ENVELOPE).any(|known| known == name)
}

fn operation(code: &str) -> Result<Operation, String> {
    match code {
        "c" | "r" | "u" => Ok(Operation::Upsert),
        "d" => Ok(Operation::Delete),
        "t" => Ok(Operation::Truncate),
        "m" => Ok(Operation::Other),
        _ => Err(not_an_event(&format!("its operation {:?} is unknown", readable(code, MAX_QUOTED)))),
    }
}

fn fields(row: Object<'_>, schema: Option<&Schema>) -> Vec<Field> {
    let field = |(name, json): (Cow<'_, str>, &str)| Field {
        schema: schema.and_then(|schema| schema.fields.get(&*name)).cloned(),
        name: SmolStr::new(name),
        json: json.into(),
        is_from_mysql: None,
    };
    row.members.into_iter().map(field).collect()
}

fn header<'a>(message: &'a Message, name: &str) -> Option<&'a [u8]> {
    match message.headers.get(name)? {
        HeaderValue::Text(bytes) | HeaderValue::Bytes(bytes) => Some(bytes),
        HeaderValue::ShortText(text) => Some(text.as_bytes()),
        _ => None,
    }
}

fn not_an_event(reason: &str) -> String {
    format!(
        "the body is not a change event: {reason}; a mirrored source must have only Debezium's events for one table"
    )
}

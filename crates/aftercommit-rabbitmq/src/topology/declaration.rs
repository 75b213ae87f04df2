//! Reads a queue's flags and arguments over AMQP.
//!
//! No method returns them. But the broker refuses a declaration that differs from the queue's with reply code 406, and names
//! the first difference. Correcting one difference at a time arrives at the queue's own declaration.
//!
//! A reply in another format leaves the arguments unknown, which the check reports. `tests/broker/declaration.rs` verifies the
//! format.

use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use serde_json::{Map, Value, json};

use crate::client::Client;
use crate::config::Config;
use crate::error::{code, reason, reply_code};

pub(super) const SINGLE_ACTIVE: &str = "x-single-active-consumer";
const TYPE: &str = "x-queue-type";
const LIMIT: &str = "x-delivery-limit";
/// An argument of streams. Its invalid value keeps the broker from creating a missing queue, and is not compared for an
/// existing classic or quorum queue.
const GUARD: &str = "x-max-age";
/// More than the flags and arguments that the broker compares.
const MAX_CORRECTIONS: usize = 32;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Declaration {
    durable: bool,
    auto_delete: bool,
    arguments: Map<String, Value>,
    /// Whether the queue may have further arguments.
    is_partial: bool,
}

/// Why a declaration could not be read.
pub(super) enum Unreadable {
    /// The user lacks the configure permission.
    Denied,
    /// The queue is missing or exclusive, or the broker is unavailable.
    Unavailable,
}

impl Declaration {
    /// What `declare` creates by default, so that reading such a queue causes no channel error.
    pub(super) fn usual(major: Option<u32>, is_ordered: bool) -> Self {
        let mut arguments = Map::from_iter([(TYPE.to_owned(), json!("quorum"))]);
        if major >= Some(4) {
            arguments.insert(LIMIT.to_owned(), json!(-1));
        }
        arguments.extend(is_ordered.then(|| (SINGLE_ACTIVE.to_owned(), json!(true))));
        Self { durable: true, auto_delete: false, arguments, is_partial: false }
    }

    /// Corrects this declaration until it is the queue's. It lacks the arguments from the first unreadable one on.
    pub(super) async fn read(
        mut self,
        config: &Config,
        client: &Client,
        queue: &ShortString,
    ) -> Result<Self, Unreadable> {
        for _ in 0..MAX_CORRECTIONS {
            let Self { durable, auto_delete, .. } = self;
            let options = QueueDeclareOptions { durable, auto_delete, ..QueueDeclareOptions::default() };
            let table = self.table();
            let declaring = client.on_channel(config, async |channel| {
                channel.queue_declare(queue.clone(), options, table).await
            });
            let Err(error) = declaring.await.map_err(|_| Unreadable::Unavailable)? else {
                return Ok(Self { is_partial: false, ..self });
            };
            let corrected = match reply_code(&error) {
                Some(code::PRECONDITION_FAILED) => {
                    self.corrected(&reason(&error)).ok_or(Unreadable::Unavailable)?
                }
                Some(code::ACCESS_REFUSED) => return Err(Unreadable::Denied),
                _ => return Err(Unreadable::Unavailable),
            };
            if corrected == self {
                break;
            }
            self = corrected;
        }
        // The broker compares it almost last, so it is unconfirmed.
        self.arguments.remove(LIMIT);
        Ok(Self { is_partial: true, ..self })
    }

    /// The queue in the management API's format, without policies.
    pub(super) fn to_json(&self) -> Value {
        let kind = self.kind().unwrap_or("classic");
        let Self { durable, auto_delete, arguments, is_partial } = self;
        json!({ "type": kind, "durable": durable, "auto_delete": auto_delete, "arguments": arguments, "partial": is_partial })
    }

    fn kind(&self) -> Option<&str> {
        self.arguments.get(TYPE)?.as_str()
    }

    fn table(&self) -> FieldTable {
        let mut table = FieldTable::default();
        table.insert(GUARD.into(), AMQPValue::Boolean(false));
        for (name, value) in &self.arguments {
            let value = match value {
                Value::Bool(flag) => AMQPValue::Boolean(*flag),
                Value::String(text) => AMQPValue::LongString(text.as_str().into()),
                number => AMQPValue::LongLongInt(number.as_i64().unwrap_or_default()),
            };
            table.insert(name.as_str().into(), value);
        }
        table
    }

    /// Applies the difference that a reply names (`rabbit_misc:equivalence_fail`). `None` if it names none.
    fn corrected(&self, reply: &str) -> Option<Self> {
        let (name, rest) = reply.split_once("inequivalent arg '")?.1.split_once('\'')?;
        let current = rest.rsplit_once(" but current is ").and_then(|(_, current)| value(current));
        let mut next = self.clone();
        match (name, current) {
            (GUARD, _) => drop(next.arguments.insert(TYPE.to_owned(), json!("stream"))),
            ("durable", _) => next.durable = !self.durable,
            ("auto_delete", _) => next.auto_delete = !self.auto_delete,
            // A reply is cut off at 255 bytes, so after a long queue name the other values are tried in turn.
            (TYPE, None) if self.kind() == Some("quorum") => next.arguments[TYPE] = json!("stream"),
            (TYPE, None) if self.kind() == Some("stream") => next.arguments[TYPE] = json!("classic"),
            (SINGLE_ACTIVE, None) if !self.arguments.contains_key(name) => {
                next.arguments.insert(name.to_owned(), json!(true));
            }
            (_, None | Some(Value::Null)) => drop(next.arguments.remove(name)),
            (_, Some(current)) => drop(next.arguments.insert(name.to_owned(), current)),
        }
        Some(next)
    }
}

/// Parses `none`, `'5'` or `the value '5' of type 'long'`. `None` if the value is cut off.
fn value(text: &str) -> Option<Value> {
    if text == "none" {
        return Some(Value::Null);
    }
    let quoted = text.split_once('\'')?.1.strip_suffix('\'')?;
    let (value, kind) = quoted.rsplit_once("' of type '").unwrap_or((quoted, ""));
    let scalar = value.parse::<i64>().map(Value::from).or_else(|_| value.parse::<bool>().map(Value::from));
    Some(scalar.ok().filter(|_| kind != "longstr").unwrap_or_else(|| value.into()))
}

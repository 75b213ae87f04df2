//! Writes the config file of a mirror.

use aftercommit::Message;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::Decoder;
use aftercommit_mirror::{Mirror, Parser};
use serde_json::Value;

use super::columns::Table;
use super::fields::normalized;
use super::text::{connection, quoted};
use crate::args::InitArgs;
use crate::database::Database;
use crate::samples::{Sample, is_avro_json};

/// What the samples show about the topic.
#[derive(Default)]
pub(super) struct Format {
    /// Whether any has Debezium's envelope, or a field that `ExtractNewRecordState` adds.
    has_operation: bool,
    has_schema: bool,
    pub(super) is_avro: bool,
    /// The names of the row's fields.
    fields: Vec<String>,
}

impl Format {
    pub(super) fn of(samples: &[Sample]) -> Self {
        let mut format = Self::default();
        for bytes in samples.iter().filter_map(|sample| sample.body.as_deref()) {
            format.is_avro |= is_avro_json(bytes);
            let body = unquoted(&serde_json::from_slice(bytes).unwrap_or_default());
            let has_schema = body["schema"]["type"] == "struct" && body["payload"].is_object();
            let payload = unquoted(&body["payload"]);
            let event =
                if has_schema || !has_operation(&body) && has_operation(&payload) { payload } else { body };
            format.has_schema |= has_schema;
            format.has_operation |= has_operation(&event);
            if is_envelope(&event) {
                for row in [&event["before"], &event["after"]] {
                    let branch =
                        row.as_object().and_then(|union| union.values().next()).filter(|_| format.is_avro);
                    format.add(&unquoted(branch.unwrap_or(row)));
                }
            } else {
                format.add(&event);
            }
        }
        format
    }

    fn add(&mut self, row: &Value) {
        for (name, _) in row.as_object().into_iter().flatten() {
            if !name.starts_with("__") && !self.fields.contains(name) {
                self.fields.push(name.clone());
            }
        }
    }

    /// Kafka Connect's schema also accompanies other events. Without the table's key they cannot be its rows.
    pub(super) fn is_change(&self, table: &Table) -> bool {
        let mut key = table.columns.iter().filter(|column| column.is_key).peekable();
        self.has_operation
            || self.has_schema
                && key.peek().is_some()
                && key.all(|column| !self.named_like(&column.name).is_empty())
    }

    fn named_like(&self, column: &str) -> Vec<&String> {
        self.fields.iter().filter(|field| normalized(field) == normalized(column)).collect()
    }

    /// Renames the fields that differ from their columns in punctuation, such as `orderId` and `order_id`.
    fn mirror(&self, name: &str, table: &Table) -> Mirror {
        let mut mirror = Mirror::new(name.to_owned());
        for column in &table.columns {
            if let [field] = self.named_like(&column.name)[..]
                && !table.columns.iter().any(|other| other.name.eq_ignore_ascii_case(field))
            {
                mirror.rename.insert(field.clone(), column.name.clone());
            }
        }
        mirror
    }
}

/// The JSON that a string holds, or else the value itself.
fn unquoted(value: &Value) -> Value {
    value.as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_else(|| value.clone())
}

fn is_envelope(event: &Value) -> bool {
    matches!(event["op"].as_str(), Some("r" | "c" | "u" | "d" | "t" | "m"))
        && (event.get("after").is_some() || event.get("before").is_some() || event["source"].is_object())
}

fn has_operation(event: &Value) -> bool {
    is_envelope(event) || event.get("__deleted").is_some() || event.get("__op").is_some()
}

/// Returns the file's text, and what would pause or endanger the mirror.
pub(super) async fn config(
    args: &InitArgs,
    database: &Database,
    table: &Table,
    samples: &[Sample],
    format: &Format,
) -> Result<(String, Vec<String>), CommandError> {
    let mirror = format.mirror(&args.table, table);
    // A sample is text, so nothing is decompressed.
    let parser = Parser::new(Decoder::new(0));
    let (mut events, mut warnings) = (Vec::new(), Vec::new());
    for sample in samples.iter().filter(|_| !format.is_avro) {
        let mut message = Message::default();
        (message.key, message.body) =
            (sample.key.clone().map(Into::into), sample.body.clone().map(Into::into));
        match parser.parse(&message) {
            Ok(event) => events.push(event),
            Err(reason) => warnings.push(format!("line {} would be dead-lettered: {reason}", sample.line)),
        }
    }
    warnings.extend(database.for_mirrors().review(&mirror, &events).await?);
    Ok((text(args, &mirror, format), warnings))
}

fn text(args: &InitArgs, mirror: &Mirror, format: &Format) -> String {
    let pairs = mirror.rename.iter().map(|(field, column)| format!("{} = {}", quoted(field), quoted(column)));
    let rename = if mirror.rename.is_empty() {
        "# rename = { field = \"column\" }".to_owned()
    } else {
        format!("rename = {{ {} }}", Vec::from_iter(pairs).join(", "))
    };
    let types = if format.has_schema || format.is_avro {
        ""
    } else {
        "\n# These events have no schema. If a unit or scale is ambiguous, the mirror pauses until it is stated here.\n\
         # types = { created = \"epoch_millis\", price = \"connect_decimal(2)\" }\n"
    };
    format!(
        "{}
# The table that is kept equal to the original.
mirror = {}

# A field without a column pauses the mirror. Add the column, or exclude or rename the field.
# exclude = [\"field\"]
{rename}
{types}
# Required for Avro.
# schema_registry = \"http://localhost:8081\"
",
        connection(args),
        quoted(&mirror.table),
    )
}

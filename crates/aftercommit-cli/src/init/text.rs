//! Writes the config file, with a comment on each choice.

use serde_json::Value;

use super::columns::{Column, Table};
use super::fields::{Field, Fields};
use crate::args::InitArgs;
use crate::error::CliError;

/// A column that the statements write.
struct Binding<'a> {
    column: &'a Column,
    parameter: String,
    pointer: String,
    value: &'a Value,
}

/// Returns the file's text, and what the user has to correct in it.
pub(super) fn config(
    args: &InitArgs,
    table: &Table,
    fields: &Fields,
) -> Result<(String, Vec<String>), CliError> {
    let envelope = fields.debezium();
    let row = envelope.map_or_else(|| fields.row(table).to_owned(), |envelope| format!("{envelope}/after"));
    let (mut bindings, mut omitted, mut warnings) = (Vec::<Binding<'_>>::new(), Vec::new(), Vec::new());
    for column in &table.columns {
        let mut parameter: String =
            column.name.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '_' }).collect();
        while parameter.starts_with(|first: char| first.is_ascii_digit())
            || bindings.iter().any(|it| it.parameter == parameter)
        {
            parameter.insert(0, '_');
        }
        let (pointer, value) = match fields.find(&row, table, &column.name) {
            Some(Field { pointer, value, .. }) => (pointer.clone(), value),
            None if column.is_nullable || column.has_default => {
                omitted.push(column.quoted.as_str());
                continue;
            }
            None => {
                warnings.push(format!(
                    "the sample has no field for the required column {}; correct params.{parameter}",
                    column.quoted
                ));
                (format!("{row}/{parameter}"), &Value::Null)
            }
        };
        bindings.push(Binding { column, parameter, pointer, value });
    }
    if bindings.len() == warnings.len() {
        let columns = Vec::from_iter(table.columns.iter().map(|column| column.quoted.as_str())).join(", ");
        return Err(CliError::Usage(format!(
            "no field of the sample is named like a column of {} ({columns}); check --sample and --table",
            table.name
        )));
    }
    let mut keys = Vec::from_iter(bindings.iter().filter(|it| it.column.is_key));
    if keys.len() < table.columns.iter().filter(|column| column.is_key).count() {
        keys.clear();
    }
    let mut text = connection(args);
    text += &match envelope {
        Some(_) if keys.is_empty() => {
            return Err(CliError::Usage(format!(
                "mirroring needs a primary key that the sample has; add one to {}",
                table.name
            )));
        }
        Some(envelope) => mirror(envelope, table, &bindings, &keys),
        None => events(fields, table, &bindings, &keys),
    };
    if !omitted.is_empty() {
        text += &format!(
            "\n# Not in the sample, and so not written: {}\n",
            aftercommit::core::inert(omitted.join(", "))
        );
    }
    Ok((text, warnings))
}

/// JSON's strings are valid in TOML, apart from DEL.
fn quoted(text: &str) -> String {
    Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

fn connection(args: &InitArgs) -> String {
    let url = |key: &str, url: Option<&str>| {
        // A query may hold a password or token too.
        let is_plain = |url: &&str| {
            !url.contains('?') && url.rsplit_once('@').is_none_or(|(login, _)| login.matches(':').count() < 2)
        };
        url.filter(is_plain).map_or_else(
            || {
                format!(
                    "# {key} = \"…\"  # default: AFTERCOMMIT_{}_URL; write a password as ${{NAME}}",
                    key.to_uppercase()
                )
            },
            |url| format!("{key} = {}", quoted(url)),
        )
    };
    let [consumer, source] =
        [&args.consumer, &args.source].map(|name| quoted(name.as_ref().unwrap_or(&args.table)));
    format!(
        "# Messages are deduplicated under this name, which all instances share.
consumer = {consumer}
{}
# The queue or topic, or a list of them.
source = {source}
{}

# Retries and dead letters are kept in the database; `aftercommit dlq list --config FILE` shows them.
failures = \"database\"
# How long a duplicate is recognised.
retention = \"7d\"
",
        url("broker", args.broker.as_deref()),
        url("database", args.database.as_deref()),
    )
}

fn events(fields: &Fields, table: &Table, bindings: &[Binding<'_>], keys: &[&Binding<'_>]) -> String {
    let is_unused = |field: &&Field| bindings.iter().all(|it| it.pointer != field.pointer);
    let id = fields
        .top(&["eventid", "messageid", "idempotencykey"])
        .or_else(|| fields.top(&["id"]).filter(is_unused));
    let mut text = "\n# It must differ between any two messages, and be the same in a resend.\n".to_owned();
    text += &match id {
        _ if fields.at("/specversion").is_some() => "id = \"cloudevents\"\n".to_owned(),
        Some(field) => format!("id = {}\n", quoted(&field.pointer)),
        None => "# The sample has no event id, so this is the producer's message id. If there is none, use \"position\" on Kafka,\n\
            # Pulsar or RocketMQ, or list fields, as in [\"type\", \"/orderId\"].\nid = \"native\"\n"
            .to_owned(),
    };
    if !keys.is_empty() {
        let pointers = Vec::from_iter(keys.iter().map(|key| quoted(&key.pointer))).join(", ");
        let key = if keys.len() == 1 { pointers } else { format!("[{pointers}]") };
        text += &format!(
            "# The messages of one row are applied in order, and different rows in parallel.\nkey = {key}\n"
        );
    }
    let event_type =
        fields.top(&["eventtype", "detailtype"]).or_else(|| fields.top(&["type", "event"]).filter(is_unused));
    text += &match event_type
        .and_then(|field| Some((field, field.value.as_str().filter(|name| !name.contains('*'))?)))
    {
        Some((field, name)) => format!(
            "type = {}\n\n# Add a table for each other type; a message without one is dead-lettered.\n[on.{}]\n",
            quoted(&field.pointer),
            quoted(name)
        ),
        None => "\n# This table takes messages of any type.\n[on.\"*\"]\n".to_owned(),
    };
    text + &upsert(table, bindings, keys, false)
}

fn mirror(envelope: &str, table: &Table, bindings: &[Binding<'_>], keys: &[&Binding<'_>]) -> String {
    let condition =
        Vec::from_iter(keys.iter().map(|key| format!("{} = :{}", key.column.quoted, key.parameter)));
    let before = |key: &&Binding<'_>| parameter(key, &key.pointer.replacen("/after/", "/before/", 1), true);
    format!(
        "
# Change events have no id, and a snapshot's share one LSN.
id = \"position\"
type = \"{envelope}/op\"
tombstone = \"tombstone\"
# A row's later changes wait behind its dead letter, so that a replay cannot overwrite them.
blocking_dead_letters = true
# schema_registry = \"http://localhost:8081\"  # for Avro

# A snapshot's rows, inserts and updates.
[on.r]
also = [\"c\", \"u\"]
{}
[on.d]
{}{}
[on.tombstone]
sql = []
",
        upsert(table, bindings, keys, true),
        sql(&[format!("DELETE FROM {} WHERE {}", table.name, condition.join(" AND "))]),
        keys.iter().map(before).collect::<String>(),
    )
}

fn sql(lines: &[String]) -> String {
    match lines {
        _ if lines.iter().any(|line| line.contains("'''") || line.contains(char::is_control)) => {
            format!("sql = {}\n", quoted(&lines.join(" ")))
        }
        _ => format!("sql = '''\n{}'''\n", lines.join("\n")),
    }
}

fn upsert(table: &Table, bindings: &[Binding<'_>], keys: &[&Binding<'_>], is_debezium: bool) -> String {
    let list = |item: &dyn Fn(&Binding<'_>) -> Option<String>| {
        Vec::from_iter(bindings.iter().filter_map(item)).join(", ")
    };
    let value = |Binding { column, parameter, .. }: &Binding<'_>| match &column.data_type {
        array if array.ends_with("[]") => format!(
            "CASE WHEN :{parameter} IS NOT NULL THEN ARRAY(SELECT jsonb_array_elements_text(:{parameter}))::{} END",
            // A cast to a length would truncate.
            if array.starts_with("character") { "text[]" } else { array }
        ),
        _ => format!(":{parameter}"),
    };
    let mut lines = vec![
        format!("INSERT INTO {} ({})", table.name, list(&|it| Some(it.column.quoted.clone()))),
        format!("VALUES ({})", list(&|it| Some(value(it)))),
    ];
    if !keys.is_empty() {
        let updates =
            list(&|it| (!it.column.is_key).then(|| format!("{0} = excluded.{0}", it.column.quoted)));
        let action = if updates.is_empty() { "NOTHING".to_owned() } else { format!("UPDATE SET {updates}") };
        lines.push(format!(
            "ON CONFLICT ({}) DO {action}",
            list(&|it| it.column.is_key.then(|| it.column.quoted.clone()))
        ));
    }
    sql(&lines) + &bindings.iter().map(|it| parameter(it, &it.pointer, is_debezium)).collect::<String>()
}

fn parameter(
    Binding { column, parameter, value, .. }: &Binding<'_>,
    pointer: &str,
    is_debezium: bool,
) -> String {
    let (name, scale) = type_of(&column.data_type, value, is_debezium);
    let mut keys = vec![format!("{name} = {}", quoted(pointer))];
    keys.extend(scale.map(|scale| format!("scale = {scale}")));
    keys.extend(column.is_nullable.then(|| "optional = true".to_owned()));
    let comment = match name {
        "connect_decimal" => "  # check that the scale is the source column's",
        _ if name.starts_with("epoch_") || name.starts_with("time_") => "  # check the unit",
        _ => "",
    };
    match &keys[..] {
        [only] => format!("params.{parameter}.{only}{comment}\n"),
        _ => format!("params.{parameter} = {{ {} }}{comment}\n", keys.join(", ")),
    }
}

/// The parameter's type, and a decimal's scale. `data_type` is PostgreSQL's name, or what an SQLite column declares.
fn type_of(data_type: &str, value: &Value, is_debezium: bool) -> (&'static str, Option<i32>) {
    let base = data_type.split(['(', ' ']).next().unwrap_or_default();
    // A null does not show how Debezium would write the value, so its default is assumed.
    let is_encoded = is_debezium && value.is_null();
    let name = match base {
        _ if data_type.ends_with("[]") => "json",
        "numeric" | "decimal"
            if is_debezium && value.as_str().is_none_or(|text| text.parse::<f64>().is_err()) =>
        {
            let scale =
                data_type.split_once(',').and_then(|(_, scale)| scale.trim_matches([' ', ')']).parse().ok());
            return (
                "connect_decimal",
                scale.or_else(|| (value.is_string() || data_type.contains('(')).then_some(0)),
            );
        }
        // Debezium sends JSON as a string.
        "json" | "jsonb" if is_debezium => "text",
        "json" | "jsonb" => "json",
        _ if value.is_object() || value.is_array() => "json",
        "boolean" | "bool" => "boolean",
        "smallint" | "integer" | "int" | "bigint" | "" if value.is_boolean() => "boolean",
        "smallint" | "integer" | "int" | "bigint" => "integer",
        "numeric" | "decimal" | "real" | "double" | "float" => "decimal",
        "bytea" | "blob" => "base64",
        "time" if value.is_number() || is_encoded => "time_micros",
        "date" | "timestamp" | "datetime" => match value.as_f64().map(f64::abs) {
            None if is_encoded && base == "date" => "epoch_days",
            None if is_encoded && !data_type.contains("with time zone") => "epoch_micros",
            None => "text",
            Some(..1e6) => "epoch_days",
            Some(..1e11) => "epoch_seconds",
            Some(..1e14) => "epoch_millis",
            Some(..1e17) => "epoch_micros",
            Some(_) => "epoch_nanos",
        },
        _ => "text",
    };
    (name, None)
}

//! Writes a config file that has SQL, with a comment on each choice.

use aftercommit_diagnostics::command::CommandError;
use serde_json::Value;

use super::columns::Table;
use super::fields::{Field, Fields};
use super::parameter::Parameter;
use super::statement;
use crate::args::InitArgs;

const SETTINGS: &str = "
# Waiting messages share a transaction, including now(), and its round trips to the database.
max_batch = 100
";

/// Returns the file's text, and what the user has to correct in it.
pub(super) fn config(
    args: &InitArgs,
    table: &Table,
    fields: &Fields,
) -> Result<(String, Vec<String>), CommandError> {
    let row = fields.row(table);
    let (mut parameters, mut omitted, mut warnings) = (Vec::<Parameter<'_>>::new(), Vec::new(), Vec::new());
    for column in table.columns.iter().filter(|column| !column.is_identity) {
        let mut name: String =
            column.name.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '_' }).collect();
        while name.starts_with(|first: char| first.is_ascii_digit())
            || parameters.iter().any(|it| it.name == name)
        {
            name.insert(0, '_');
        }
        let field = fields.find(row, table, &column.name);
        let pointer = match field {
            Some(field) => field.pointer.clone(),
            None if column.is_nullable || column.has_default => {
                omitted.push(column.quoted.as_str());
                continue;
            }
            None => {
                warnings.push(format!(
                    "the sample has no field for the required column {}; correct params.{name}",
                    column.quoted
                ));
                format!("{row}/{name}")
            }
        };
        parameters.push(Parameter::new(column, name, pointer, field, table.kind));
    }
    if parameters.len() == warnings.len() {
        let columns = Vec::from_iter(table.columns.iter().map(|column| column.quoted.as_str())).join(", ");
        return Err(CommandError::Usage(format!(
            "no field of the sample is named like a column of {} ({columns}); check --sample and --table",
            table.name
        )));
    }
    let guessed =
        Vec::from_iter(parameters.iter().filter(|it| it.is_guess).map(|it| it.name.as_str())).join(", ");
    if !guessed.is_empty() {
        warnings.push(format!(
            "the sample does not state the unit of {guessed}; check the values that --try prints"
        ));
    }
    let mut keys = Vec::from_iter(parameters.iter().filter(|it| it.column.is_key));
    if keys.len() < table.columns.iter().filter(|column| column.is_key).count() {
        keys.clear();
    }
    let mut text = connection(args) + SETTINGS + &events(fields, table, &parameters, &keys);
    if !omitted.is_empty() {
        text += &format!(
            "\n# Not in the sample, and so not written: {}\n",
            aftercommit::core::driver::inert(omitted.join(", "))
        );
    }
    Ok((text, warnings))
}

/// JSON's strings are valid in TOML, apart from DEL.
pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

/// The keys that every config file starts with.
pub(super) fn connection(args: &InitArgs) -> String {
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
    let consumer = quoted(args.consumer.as_ref().unwrap_or(&args.table));
    let topic = quoted(args.topic.as_ref().unwrap_or(&args.table));
    let input = match &args.source {
        Some(source) => format!("# The existing queue or topic.\nsource = {}", quoted(source)),
        None => format!("# The topic that producers publish to, or a list of them.\ntopics = {topic}"),
    };
    let schema = args.schema.as_ref().map(|name| format!("schema = {}\n", quoted(name))).unwrap_or_default();
    format!(
        "# Messages are deduplicated under this name, which all instances share.
consumer = {consumer}
{}
{input}
{}
{schema}",
        url("broker", args.broker.as_deref()),
        url("database", args.connection.database.as_deref()),
    )
}

fn events(fields: &Fields, table: &Table, parameters: &[Parameter<'_>], keys: &[&Parameter<'_>]) -> String {
    let is_unused = |field: &&Field| parameters.iter().all(|it| it.pointer != field.pointer);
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
    text += "# Other schema versions are dead-lettered. A message without a version has version 1.\nversion = 1\n";
    text + &sql(&statement::upsert(table, parameters, keys))
        + &String::from_iter(parameters.iter().map(entry))
}

fn sql(lines: &[String]) -> String {
    match lines {
        _ if lines.iter().any(|line| line.contains("'''") || line.contains(char::is_control)) => {
            format!("sql = {}\n", quoted(&lines.join(" ")))
        }
        _ => format!("sql = '''\n{}'''\n", lines.join("\n")),
    }
}

/// A parameter's line in `params`.
fn entry(
    Parameter { column, name, kind, scale, is_guess, is_unconfirmed, pointer }: &Parameter<'_>,
) -> String {
    let mut keys = vec![format!("{kind} = {}", quoted(pointer))];
    keys.extend(scale.map(|scale| format!("scale = {scale}")));
    keys.extend(column.is_nullable.then(|| "optional = true".to_owned()));
    keys.extend(is_unconfirmed.then(|| "guessed = true".to_owned()));
    let comment = if *is_guess { "  # check the unit" } else { "" };
    match &keys[..] {
        [only] => format!("params.{name}.{only}{comment}\n"),
        _ => format!("params.{name} = {{ {} }}{comment}\n", keys.join(", ")),
    }
}

//! The statements and the connector configuration with which copies equal their originals.

use aftercommit_diagnostics::DatabaseKind::Postgres;
use aftercommit_diagnostics::command::CommandError;
use serde_json::Value;

use super::connector::SETTINGS;
use super::{failed, postgres};
use crate::DEFAULT_PLACEHOLDER;
use crate::pair::{Databases, Pair, topic_of};
use crate::target::reader::Located;

pub(super) const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

const SIGNAL_TABLE: &str = "debezium_signal";

/// The table in which a new row requests a snapshot, as SQL writes it. On PostgreSQL, the heartbeat updates a row there.
pub(crate) fn signal_table(pair: &Pair<'_>) -> String {
    match pair.original.table.database {
        Postgres => format!("public.{SIGNAL_TABLE}"),
        database => format!("{}.{SIGNAL_TABLE}", database.quote(&pair.original.schema)),
    }
}

pub(super) fn heartbeat_query(pair: &Pair<'_>) -> String {
    format!("UPDATE {} SET data = now() WHERE id = 'heartbeat'", signal_table(pair))
}

/// The `topic.prefix` with which the connector publishes to the mirror's source, or else the database's name.
fn prefix<'a>(pair: &'a Pair<'_>) -> &'a str {
    topic_of(pair.subscription)
        .strip_suffix(&format!(".{}", pair.original_name()))
        .unwrap_or(&pair.original.database)
}

/// The name of the publication and the slot, which allows few characters.
fn identifier(pair: &Pair<'_>) -> String {
    let name = prefix(pair).to_ascii_lowercase().replace(|it: char| !it.is_ascii_alphanumeric(), "_");
    format!("debezium_{name:.50}")
}

/// The SQL that prepares the originals. There is at least one pair.
///
/// # Errors
///
/// If the original cannot be read.
///
/// # Cancel safety
///
/// Cancel safe: it only reads.
pub async fn statements(databases: &Databases, pairs: &[Pair<'_>]) -> Result<String, CommandError> {
    let first = &pairs[0];
    let signals = signal_table(first);
    let create = format!(
        "CREATE TABLE IF NOT EXISTS {signals} (id varchar(64) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048));"
    );
    if first.original.table.database != Postgres {
        return Ok(format!(
            "{create}\n-- The connector's user needs SELECT, RELOAD, SHOW DATABASES, REPLICATION SLAVE and REPLICATION CLIENT, and \
             INSERT on {SIGNAL_TABLE}."
        ));
    }
    let name = identifier(first);
    let tables = Vec::from_iter(pairs.iter().map(|it| it.original.table.quoted.as_str())).join(", ");
    let mut lines = Vec::new();
    for pair in pairs {
        lines.extend(
            postgres::full_identity(&*databases.original.database.reader(), pair).await.map_err(failed)?,
        );
    }
    lines.extend([
        format!("CREATE PUBLICATION {name} FOR TABLE {tables} WITH (publish_via_partition_root = true);"),
        create,
        format!("INSERT INTO {signals} VALUES ('heartbeat', 'heartbeat', NULL) ON CONFLICT DO NOTHING;"),
        format!("ALTER PUBLICATION {name} ADD TABLE {signals};"),
        format!("-- The connector's role needs REPLICATION, SELECT on these tables, and INSERT and UPDATE on {SIGNAL_TABLE}."),
    ]);
    Ok(lines.join("\n"))
}

/// The connector's JSON. There is at least one pair. The password is a placeholder.
#[must_use]
pub fn connector(databases: &Databases, pairs: &[Pair<'_>]) -> String {
    let first = &pairs[0];
    let original = &first.original;
    let (host, port) = &databases.original.address;
    let port = port.to_string();
    let is_postgres = original.table.database == Postgres;
    let class = match (is_postgres, original.server.contains("MariaDB")) {
        (true, _) => "io.debezium.connector.postgresql.PostgresConnector",
        (false, true) => "io.debezium.connector.mariadb.MariaDbConnector",
        (false, false) => "io.debezium.connector.mysql.MySqlConnector",
    };
    let pattern = |parts: &[&String]| Vec::from_iter(parts.iter().map(|it| regex_lite::escape(it))).join(".");
    let mut tables = Vec::new();
    let mut excluded = Vec::new();
    for pair @ Pair { original: Located { schema, name, .. }, .. } in pairs {
        tables.push(pattern(&[schema, name]));
        excluded.extend(pair.excluded_columns().map(|column| pattern(&[schema, name, &column.name])));
    }
    let [tables, excluded] = [tables, excluded].map(|it| it.join(","));
    let signals = format!("{}.{SIGNAL_TABLE}", if is_postgres { "public" } else { &original.schema });
    let name = identifier(first);
    let query = heartbeat_query(first);
    let history = format!("{}.schema-history", prefix(first));
    let mut settings = vec![
        ("connector.class", class),
        ("database.hostname", host),
        ("database.port", &port),
        ("database.user", "debezium"),
        ("database.password", "change-me"),
        ("table.include.list", &tables),
        ("column.exclude.list", &excluded),
        ("topic.prefix", prefix(first)),
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "-1"),
        ("signal.data.collection", &signals),
        ("heartbeat.interval.ms", "60000"),
    ];
    if is_postgres {
        settings.extend([
            ("heartbeat.action.query", query.as_str()),
            ("database.dbname", &original.database),
            ("slot.name", &name),
            ("publication.name", &name),
            ("publication.autocreate.mode", "disabled"),
        ]);
    } else {
        settings.extend([
            ("database.server.id", "5400"),
            ("schema.history.internal.kafka.bootstrap.servers", "localhost:9092"),
            ("schema.history.internal.kafka.topic", &history),
            ("snapshot.fetch.size", "10000"),
        ]);
    }
    let own = SETTINGS.iter().filter(|it| it.database.is_none_or(|own| own == original.table.database));
    settings.extend(own.filter(|it| it.exact[0] != it.default).map(|it| (it.name, it.exact[0])));
    if first.mirror.placeholder != DEFAULT_PLACEHOLDER {
        settings.push(("unavailable.value.placeholder", &first.mirror.placeholder));
    }
    settings.extend([
        ("key.converter", JSON_CONVERTER),
        ("key.converter.schemas.enable", "true"),
        ("value.converter", JSON_CONVERTER),
        ("value.converter.schemas.enable", "true"),
        ("value.converter.replace.null.with.default", "false"),
    ]);
    settings.retain(|(_, value)| !value.is_empty());
    // A JSON map would sort the settings by name.
    let lines = Vec::from_iter(
        settings.iter().map(|(name, value)| format!("    \"{name}\": {}", Value::from(*value))),
    );
    format!(
        "{{\n  \"name\": {},\n  \"config\": {{\n{}\n  }}\n}}",
        Value::from(prefix(first)),
        lines.join(",\n")
    )
}

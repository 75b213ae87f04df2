//! The configuration of a Debezium connector. Findings quote only settings that hold no secret.

use std::collections::BTreeMap;
use std::path::Path;

use aftercommit::core::Finding;
use aftercommit::core::driver::body::json_text;
use aftercommit_diagnostics::DatabaseKind::{self, MySql, Postgres};
use aftercommit_diagnostics::command::CommandError;
use regex_lite::RegexBuilder;
use serde_json::Value;

use super::setup::{JSON_CONVERTER, heartbeat_query};
use crate::DEFAULT_PLACEHOLDER;
use crate::pair::{Pair, topic_of};
use crate::table::{Column, Kind};

pub(super) struct Setting {
    pub(super) name: &'static str,
    /// The values with which the copy is exact. The first is recommended.
    pub(super) exact: &'static [&'static str],
    pub(super) default: &'static str,
    /// The connector that has it, unless all do.
    pub(super) database: Option<DatabaseKind>,
    /// Whether it matters for a column.
    affects: fn(&Column) -> bool,
    otherwise: &'static str,
}

const fn setting(
    name: &'static str,
    exact: &'static [&'static str],
    default: &'static str,
    otherwise: &'static str,
) -> Setting {
    Setting { name, exact, default, database: None, affects: |_| true, otherwise }
}

impl Setting {
    const fn on(self, database: DatabaseKind) -> Self {
        Self { database: Some(database), ..self }
    }

    const fn for_columns(self, affects: fn(&Column) -> bool) -> Self {
        Self { affects, ..self }
    }
}

const fn is_decimal(column: &Column) -> bool {
    matches!(column.kind, Kind::Decimal { .. })
}

const fn has_date(column: &Column) -> bool {
    matches!(column.kind, Kind::Date | Kind::Timestamp { .. } | Kind::Instant { .. })
}

const SKIPS_EVENTS: &str = "the connector skips an event that it cannot handle";

pub(super) const SETTINGS: [Setting; 16] = [
    setting("plugin.name", &["pgoutput"], "decoderbufs", "the connector uses an untested plugin")
        .on(Postgres),
    setting("slot.drop.on.stop", &["false"], "false", "the changes during a restart are lost").on(Postgres),
    setting(
        "snapshot.mode",
        &["initial", "always", "when_needed"],
        "initial",
        "the copy gets either no snapshot or no changes",
    ),
    setting(
        "skipped.operations",
        &["none"],
        "t",
        "some changes are not published, such as a TRUNCATE by default",
    ),
    setting(
        "event.converting.failure.handling.mode",
        &["fail"],
        "warn",
        "a value that the connector cannot convert arrives as NULL",
    ),
    setting("event.processing.failure.handling.mode", &["fail"], "fail", SKIPS_EVENTS),
    setting("errors.tolerance", &["none"], "none", SKIPS_EVENTS),
    setting("decimal.handling.mode", &["string", "precise"], "precise", "a decimal is rounded")
        .on(Postgres)
        .for_columns(is_decimal),
    setting("decimal.handling.mode", &["precise", "string"], "precise", "a decimal is rounded")
        .on(MySql)
        .for_columns(is_decimal),
    setting(
        "time.precision.mode",
        &["adaptive", "adaptive_time_microseconds", "microseconds", "isostring", "structured"],
        "adaptive",
        "a time is rounded or overflows",
    )
    .for_columns(|it| matches!(it.kind, Kind::Time { .. } | Kind::Timestamp { .. })),
    setting("interval.handling.mode", &["string"], "numeric", "an interval's month becomes 30.4375 days")
        .on(Postgres)
        .for_columns(|it| it.kind == Kind::Interval),
    setting(
        "include.unknown.datatypes",
        &["true"],
        "false",
        "columns of composite and extension types are omitted",
    )
    .on(Postgres)
    .for_columns(|it| it.kind == Kind::Other && it.family != "uuid" || it.is_domain_array()),
    setting("binary.handling.mode", &["bytes"], "bytes", "an event does not say how it represents bytes")
        .for_columns(|it| matches!(it.kind, Kind::Bytes | Kind::Other)),
    setting("enable.time.adjuster", &["false"], "true", "the date 0001-01-01 arrives as 2001-01-01")
        .on(MySql)
        .for_columns(has_date),
    setting("database.useCursorFetch", &["true"], "false", "a snapshot rounds each FLOAT to six digits")
        .on(MySql)
        .for_columns(|it| it.kind == Kind::Float),
    setting(
        "bigint.unsigned.handling.mode",
        &["precise"],
        "long",
        "a BIGINT UNSIGNED from 2^63 upwards arrives as a negative number",
    )
    .on(MySql)
    .for_columns(|it| it.family == "bigint" && it.mentions(&["unsigned"])),
];

/// The settings whose case matters. The others are keywords.
const PLACEHOLDER: &str = "unavailable.value.placeholder";
const DATABASE: &str = "database.dbname";

const REPLACES_NULL: &str = "a NULL arrives as the column's default";

/// The settings of a Debezium connector.
pub struct Connector(BTreeMap<String, String>);

/// The values include a password.
impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

pub(super) fn unchecked() -> Finding {
    let what = "its settings can lose values and truncations, and without a heartbeat, a quiet table makes PostgreSQL retain WAL";
    Finding::unchecked(
        "the connector",
        what,
        "pass its JSON with --connector, or start from --print connector",
    )
}

fn risk(name: &str, what: impl Into<String>, fix: impl Into<String>) -> Finding {
    Finding::risk(format!("the connector's {name}"), what, fix)
}

/// `None` if the expression uses syntax that only Java has.
fn is_match(pattern: &str, name: &str) -> Option<bool> {
    let regex = RegexBuilder::new(&format!("^(?:{})$", pattern.trim())).case_insensitive(true).build();
    Some(regex.ok()?.is_match(name))
}

impl Connector {
    /// Reads what Kafka Connect's REST API takes or returns: the settings, alone or under `config`.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or has no such settings.
    pub fn read(path: &Path) -> Result<Self, CommandError> {
        let invalid = |why: String| {
            CommandError::Usage(format!("--connector: failed to read {}: {why}", path.display()))
        };
        let bytes = std::fs::read(path).map_err(|error| invalid(error.to_string()))?;
        let json: Value = serde_json::from_slice(&json_text(&bytes))
            .map_err(|error| invalid(format!("it is not JSON: {error}")))?;
        let settings =
            json.get("config").unwrap_or(&json).as_object().filter(|it| it.contains_key("connector.class"));
        let settings = settings.ok_or_else(|| {
            invalid("it has no connector.class; pass a connector's configuration".to_owned())
        })?;
        let text =
            |value: &Value| value.as_str().map_or_else(|| value.to_string(), |it| it.trim().to_owned());
        let given = settings.iter().filter(|(_, value)| !value.is_null());
        Ok(Self(given.map(|(name, value)| (name.clone(), text(value))).collect()))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|it| !it.is_empty())
    }

    /// A finding unless the setting has one of these values.
    fn require(&self, name: &str, exact: &[&str], default: &str, otherwise: &str) -> Option<Finding> {
        let value = self.get(name).unwrap_or(default);
        let is_free_text = [PLACEHOLDER, DATABASE].contains(&name);
        let is_exact =
            exact.iter().any(|it| if is_free_text { *it == value } else { it.eq_ignore_ascii_case(value) });
        (!is_exact)
            .then(|| risk(name, format!("with {value}, {otherwise}"), format!("set {name}={}", exact[0])))
    }

    pub(super) fn findings(&self, pair: &Pair<'_>) -> Vec<Finding> {
        let database = pair.original.table.database;
        let classes: &[&str] = if database == Postgres {
            &["PostgresConnector"]
        } else {
            &["MySqlConnector", "MariaDbConnector"]
        };
        let class = self.get("connector.class").unwrap_or_default();
        if !classes.iter().any(|it| class.ends_with(it)) {
            let what = format!("{class} is not the tested connector for this original");
            return vec![Finding::refuse(
                "the connector's connector.class",
                what,
                "start from --print connector",
            )];
        }
        let mut findings = Vec::new();
        for Setting { name, exact, default, database: own, affects, otherwise } in &SETTINGS {
            if own.is_none_or(|own| own == database) && pair.columns().any(|(column, _)| affects(column)) {
                findings.extend(self.require(name, exact, default, otherwise));
            }
        }
        let placeholder = [pair.mirror.placeholder.as_str()];
        let stored = "the mirror stores the placeholder of an unchanged large value";
        findings.extend(self.require(PLACEHOLDER, &placeholder, DEFAULT_PLACEHOLDER, stored));
        if database == Postgres {
            let name = [pair.original.database.as_str()];
            findings.extend(self.require(
                DATABASE,
                &name,
                "no value",
                "the connector reads another database",
            ));
            let is_precise =
                self.get("decimal.handling.mode").is_none_or(|it| it.eq_ignore_ascii_case("precise"));
            if is_precise && pair.columns().any(|(column, _)| column.family == "numeric") {
                let what = "with precise, a numeric NaN or infinity stops the connector";
                findings.push(Finding::warn(
                    "the connector's decimal.handling.mode",
                    what,
                    "set decimal.handling.mode=string",
                ));
            }
            let has_interval = self.get("heartbeat.interval.ms").is_some_and(|it| it != "0");
            if !has_interval || self.get("heartbeat.action.query").is_none() {
                let what = "without it and heartbeat.interval.ms, the server retains all WAL while the published tables are quiet";
                let fix = format!(
                    "add the heartbeat's table of --print publication, and set heartbeat.interval.ms=60000 and heartbeat.action.query={}",
                    heartbeat_query(pair)
                );
                findings.push(risk("heartbeat.action.query", what, fix));
            }
        }
        [findings, self.selection(pair), self.converters(), self.transforms(pair)].concat()
    }

    /// Whether one of a setting's regular expressions matches the whole name. `None` if it is not set or cannot be evaluated.
    fn matches(&self, setting: &str, name: &str) -> Option<bool> {
        let results = Vec::from_iter(self.get(setting)?.split(',').map(|pattern| is_match(pattern, name)));
        if results.contains(&Some(true)) {
            Some(true)
        } else {
            results.into_iter().all(|it| it.is_some()).then_some(false)
        }
    }

    pub(super) fn publishes(&self, pair: &Pair<'_>, column: &Column) -> bool {
        let name = format!("{}.{}", pair.original_name(), column.name);
        self.matches("column.include.list", &name) != Some(false)
            && self.matches("column.exclude.list", &name) != Some(true)
    }

    /// Whether the connector publishes the whole table, by its primary key.
    fn selection(&self, pair: &Pair<'_>) -> Vec<Finding> {
        let table = pair.original_name();
        let parent = if pair.original.table.database == Postgres { "schema" } else { "database" };
        let columns = pair.columns().map(|(column, _)| ("column", format!("{table}.{}", column.name)));
        let mut findings = Vec::new();
        for (kind, name) in
            [(parent, pair.original.schema.clone()), ("table", table.clone())].into_iter().chain(columns)
        {
            let masks = self.0.keys().filter(|it| {
                kind == "column" && (it.starts_with("column.mask.") || it.starts_with("column.truncate."))
            });
            let lists = [(format!("{kind}.include.list"), false), (format!("{kind}.exclude.list"), true)];
            for (setting, harmful) in lists.into_iter().chain(masks.map(|it| (it.clone(), true))) {
                // The name of a hashing mask ends with its salt.
                let shown = setting.split(".with.salt.").next().unwrap_or_default();
                match self.matches(&setting, &name) {
                    Some(matches) if matches == harmful => {
                        let action = if harmful { "remove it from" } else { "add it to" };
                        findings.push(risk(
                            shown,
                            format!("{name} is not published as it is"),
                            format!("{action} that setting"),
                        ));
                    }
                    None if self.get(&setting).is_some() => {
                        let place = format!("the connector's {shown}");
                        findings.push(Finding::unchecked(
                            place,
                            "its expressions cannot be evaluated",
                            "check that they select the table",
                        ));
                    }
                    _ => {}
                }
            }
        }
        if self.matches("snapshot.select.statement.overrides", &table) == Some(true) {
            findings.push(risk(
                "snapshot.select.statement.overrides",
                format!("a snapshot may omit rows of {table}"),
                "remove it from that setting",
            ));
        }
        let custom_keys = self
            .get("message.key.columns")
            .unwrap_or_default()
            .split(';')
            .filter_map(|it| it.rsplit_once(':'));
        if custom_keys.into_iter().any(|(pattern, _)| is_match(pattern, &table) == Some(true)) {
            findings.push(risk(
                "message.key.columns",
                format!("the events of {table} may have another key than its primary key"),
                "remove it from that setting",
            ));
        }
        findings
    }

    fn converters(&self) -> Vec<Finding> {
        let required = match self.get("value.converter") {
            Some(JSON_CONVERTER) => vec![
                self.require("value.converter.replace.null.with.default", &["false"], "true", REPLACES_NULL),
                self.require(
                    "value.converter.schemas.enable",
                    &["true"],
                    "true",
                    "a change of a decimal's scale goes unnoticed",
                ),
            ],
            Some("io.confluent.connect.avro.AvroConverter") => {
                vec![self.require(
                    "value.converter.ignore.default.for.nullables",
                    &["true"],
                    "false",
                    REPLACES_NULL,
                )]
            }
            Some(class) if class.ends_with("AvroConverter") => {
                let what = format!("{class} may write a column's default in place of NULL");
                vec![Some(Finding::unchecked(
                    "the connector's value.converter",
                    what,
                    "run `aftercommit mirror verify`",
                ))]
            }
            _ => {
                let what = "it is not JSON or Avro, or is left to the worker, with whose defaults a NULL arrives as the column's default";
                let fix = format!(
                    "set value.converter={JSON_CONVERTER} and value.converter.replace.null.with.default=false"
                );
                vec![Some(risk("value.converter", what, fix))]
            }
        };
        required.into_iter().flatten().collect()
    }

    fn transforms(&self, pair: &Pair<'_>) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut topic = self.get("topic.prefix").map(|prefix| format!("{prefix}.{}", pair.original_name()));
        for alias in self.get("transforms").into_iter().flat_map(|it| it.split(',')) {
            let name = format!("transforms.{}", alias.trim());
            let class = self.get(&format!("{name}.type")).unwrap_or_default();
            if class.ends_with("Router") {
                topic = None;
            } else if class.ends_with("ExtractNewRecordState") {
                findings.push(risk(
                    &name,
                    "flattening drops each TRUNCATE, so the copy keeps those rows",
                    "remove it from `transforms`, or never truncate the table",
                ));
                findings.extend(self.require(
                    &format!("{name}.replace.null.with.default"),
                    &["false"],
                    "true",
                    REPLACES_NULL,
                ));
                let deletes = ["tombstone", "rewrite", "rewrite-with-tombstone", "delete-to-tombstone"];
                findings.extend(self.require(
                    &format!("{name}.delete.tombstone.handling.mode"),
                    &deletes,
                    "tombstone",
                    "no delete is published",
                ));
            } else {
                let what = format!("{class} may change or drop events");
                findings.push(Finding::unchecked(
                    format!("the connector's {name}"),
                    what,
                    "run `aftercommit mirror verify`",
                ));
            }
        }
        let mirrored = topic_of(pair.subscription);
        if let Some(topic) = topic.filter(|topic| topic != mirrored) {
            let what = format!("it publishes to {topic}, but the mirror reads {mirrored}");
            findings.push(Finding::warn(
                "the connector's topic.prefix",
                what,
                "correct it, or `topics` in the config file",
            ));
        }
        findings
    }
}

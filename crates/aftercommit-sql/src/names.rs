//! Table names. They are interpolated into SQL, so they are validated and quoted.

use aftercommit_core::ConfigError;
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-sqlite"))]
use sqlx::{AssertSqlSafe, SqlSafeStr as _, SqlStr};

/// The tables, qualified and quoted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tables {
    prefix: String,
    pub(crate) messages: String,
    messages_regclass: String,
    pub(crate) attempts: String,
    pub(crate) events: String,
    pub(crate) scheduled: String,
    /// The index of the events that are published in insertion order.
    #[cfg(feature = "sqlx-postgres")]
    pub(crate) append_order: String,
    /// The index that `append_order` replaces, from schema 3.
    #[cfg(feature = "sqlx-postgres")]
    pub(crate) unsequenced: String,
    pub(crate) sequences: String,
    pub(crate) versions: String,
    pub(crate) leases: String,
    pub(crate) retention: String,
    pub(crate) archive: String,
    pub(crate) failures: String,
    pub(crate) failure_keys: String,
    pub(crate) aggregates: String,
    activity: String,
    audit: String,
    instances: String,
    pauses: String,
    sources: String,
    routes: String,
    successes: String,
    mirror: String,
    conditions: String,
    losses: String,
    relays: String,
    discards: String,
    deployments: String,
    rebuilds: String,
    recurring: String,
}

impl Tables {
    #[cfg(feature = "_database")]
    pub(crate) fn new(schema: Option<&str>, prefix: &Name) -> Self {
        Self::quoted_by(quoted, schema, prefix)
    }

    pub(crate) fn quoted_by(quoted: fn(&str) -> String, schema: Option<&str>, prefix: &Name) -> Self {
        let table = |name: &str| {
            let schema = schema.map(|schema| format!("{}.", quoted(schema))).unwrap_or_default();
            format!("{schema}{}", quoted(&format!("{}{name}", prefix.as_str())))
        };
        let messages = table("inbox_messages");
        let escaped = messages.replace('\\', r"\\").replace('\'', "''");
        Self {
            prefix: prefix.as_str().to_owned(),
            messages,
            messages_regclass: format!("E'{escaped}'::regclass"),
            attempts: table("inbox_attempts"),
            events: table("outbox_events"),
            scheduled: table("outbox_scheduled"),
            #[cfg(feature = "sqlx-postgres")]
            append_order: table("outbox_append_order"),
            #[cfg(feature = "sqlx-postgres")]
            unsequenced: table("outbox_unsequenced"),
            sequences: table("inbox_sequences"),
            versions: table("inbox_schema_versions"),
            leases: table("inbox_leases"),
            retention: table("inbox_retention"),
            archive: table("inbox_archive"),
            failures: table("inbox_failures"),
            failure_keys: table("inbox_failure_keys"),
            aggregates: table("inbox_aggregates"),
            activity: table("inbox_activity"),
            audit: table("inbox_audit"),
            instances: table("inbox_instances"),
            pauses: table("inbox_pauses"),
            sources: table("inbox_sources"),
            routes: table("outbox_routes"),
            successes: table("inbox_successes"),
            mirror: table("inbox_mirror"),
            conditions: table("inbox_conditions"),
            losses: table("inbox_losses"),
            relays: table("outbox_relays"),
            discards: table("inbox_discards"),
            deployments: table("inbox_deployments"),
            rebuilds: table("inbox_rebuilds"),
            recurring: table("outbox_recurring"),
        }
    }

    /// Replaces `{messages}`, `{attempts}` and the other placeholders with the fields of the same names.
    pub(crate) fn fill(&self, sql: &str) -> String {
        let mut filled = String::with_capacity(sql.len());
        let mut parts = sql.split('{');
        filled.extend(parts.next());
        for part in parts {
            let replaced = part.split_once('}').and_then(|(name, rest)| Some([self.field(name)?, rest]));
            filled.extend(replaced.unwrap_or(["{", part]));
        }
        filled
    }

    fn field(&self, name: &str) -> Option<&str> {
        Some(match name {
            "prefix" => &self.prefix,
            "messages_regclass" => &self.messages_regclass,
            "messages" => &self.messages,
            "attempts" => &self.attempts,
            "events" => &self.events,
            "scheduled" => &self.scheduled,
            "sequences" => &self.sequences,
            "versions" => &self.versions,
            "leases" => &self.leases,
            "retention" => &self.retention,
            "archive" => &self.archive,
            "failures" => &self.failures,
            "failure_keys" => &self.failure_keys,
            "aggregates" => &self.aggregates,
            "activity" => &self.activity,
            "audit" => &self.audit,
            "instances" => &self.instances,
            "pauses" => &self.pauses,
            "sources" => &self.sources,
            "routes" => &self.routes,
            "successes" => &self.successes,
            "mirror" => &self.mirror,
            "conditions" => &self.conditions,
            "losses" => &self.losses,
            "relays" => &self.relays,
            "discards" => &self.discards,
            "deployments" => &self.deployments,
            "rebuilds" => &self.rebuilds,
            "recurring" => &self.recurring,
            _ => return None,
        })
    }

    /// [`fill`](Self::fill) for a statement that is kept and reused.
    #[cfg(any(feature = "sqlx-postgres", feature = "sqlx-sqlite"))]
    pub(crate) fn sql(&self, template: &str) -> SqlStr {
        shared_sql(self.fill(template))
    }
}

/// Makes SQL cheap to clone. The text must come from this crate, apart from names that this module has quoted.
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-sqlite"))]
pub(crate) fn shared_sql(sql: String) -> SqlStr {
    AssertSqlSafe(std::sync::Arc::<str>::from(sql)).into_sql_str()
}

/// The name of a placeholder's table, without schema, prefix or quotes.
#[cfg(feature = "_database")]
pub(crate) fn plain_name(table: &str) -> String {
    Tables::quoted_by(str::to_owned, None, &Name::default()).fill(table)
}

/// The name of a placeholder's table, with the prefix and without quotes.
#[cfg(feature = "_database")]
pub(crate) fn prefixed_name(prefix: &Name, table: &str) -> String {
    prefix.as_str().to_owned() + &plain_name(table)
}

/// Whether this is a table of an inbox, outbox or queue, in any schema and with any prefix.
#[cfg(feature = "_database")]
pub(crate) fn is_own_table(table: &str) -> bool {
    let table = table.to_ascii_lowercase();
    // Each table's name ends with its placeholder.
    let mut endings = table.match_indices('_').map(|(index, _)| &table[index + 1..]);
    let is_of_broker = table.rsplit('.').next().is_some_and(|name| name.starts_with("aftercommit_queue_"));
    is_of_broker
        || endings.any(|ending| {
            let own = plain_name(&format!("{{{ending}}}"));
            !own.is_empty() && table.ends_with(&own)
        })
}

pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a name for MySQL, in any `sql_mode`.
pub(crate) fn backquoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// An identifier that is safe inside double quotes and that PostgreSQL does not truncate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Name(String);

impl Name {
    /// PostgreSQL silently truncates identifiers to 63 bytes, which could make two prefixes collide.
    const MAX_LEN: usize = 63;
    const LONGEST_SUFFIX: usize = "inbox_schema_versions".len();

    pub(crate) fn schema(name: impl Into<String>) -> Result<Self, ConfigError> {
        Self::checked("the schema name", name.into(), Self::MAX_LEN)
    }

    /// May be empty.
    pub(crate) fn prefix(name: impl Into<String>) -> Result<Self, ConfigError> {
        let name = name.into();
        if name.is_empty() {
            return Ok(Self(name));
        }
        Self::checked("the table prefix", name, Self::MAX_LEN - Self::LONGEST_SUFFIX)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    fn checked(what: &'static str, name: String, max: usize) -> Result<Self, ConfigError> {
        if name.is_empty() {
            return Err(ConfigError::Empty { what });
        }
        if name.len() > max {
            return Err(ConfigError::TooLarge { what, found: name.len(), max });
        }
        let starts = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        if !starts || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            let reason =
                "it may contain only a-z, A-Z, 0-9 and _, and must not start with a digit".to_owned();
            return Err(ConfigError::Invalid { what, reason });
        }
        Ok(Self(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_qualified_and_quoted() {
        let tables = Tables::new(Some("shop"), &Name::prefix("a_").unwrap());
        assert_eq!(
            tables.fill("{messages} {attempts}"),
            r#""shop"."a_inbox_messages" "shop"."a_inbox_attempts""#
        );
        let tables = Tables::new(Some(r"a'b\c"), &Name::default());
        assert_eq!(tables.fill("{messages_regclass}"), r#"E'"a''b\\c"."inbox_messages"'::regclass"#);
        let tables = Tables::new(None, &Name::default());
        assert_eq!(tables.versions, r#""inbox_schema_versions""#);
    }

    #[test]
    fn other_braces_and_placeholders_inside_names_are_kept() {
        let tables = Tables::new(Some("{audit}"), &Name::default());
        assert_eq!(tables.fill("'{}' {other} {{leases}} {"), r#"'{}' {other} {"{audit}"."inbox_leases"} {"#);
    }

    #[test]
    fn unquotable_and_overlong_names_are_rejected() {
        for bad in ["", "a\"b", "a b", "1a", "é", "a;b", "a.b", &"a".repeat(64)] {
            Name::schema(bad).unwrap_err();
        }
        Name::prefix("a".repeat(43)).unwrap_err();
        assert_eq!(Name::prefix("a".repeat(42)).unwrap().as_str().len() + Name::LONGEST_SUFFIX, 63);
        Name::prefix("").unwrap();
    }
}

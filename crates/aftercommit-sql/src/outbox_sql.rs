//! The producer's statements as text and plain parameters, for any database driver.

use std::convert::identity;
use std::time::SystemTime;

use aftercommit_core::handling::{is_rebuilding, record_append};
use aftercommit_core::{ConfigError, Fault, StoreError};
use aftercommit_outbox::Event;
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

use crate::encode::{encode_headers, encode_not_before};
use crate::names::{Name, Tables, backquoted, quoted};
use crate::repeated::{Target, Variants};

/// `{when}` is the column `sequence` or `not_before`.
const POSTGRES: &str = "INSERT INTO {table} (event_id, aggregate_id, {when}, event_type, schema_version, trace_id, \
    correlation_id, destination, routing_key, headers, native, occurred_at, partition_key, payload) \
    VALUES ($1::text, $2::text, $3::text::{type}, $4::text, $5::text, $6::text, $7::text, $8::text, $9::text, \
    $10::text::json, $11::text::json, coalesce($12::text::timestamptz, now()), $13::bytea, $14::bytea)";

const MYSQL: &str = "INSERT INTO {table} (event_id, aggregate_id, {when}, event_type, schema_version, trace_id, \
    correlation_id, destination, routing_key, headers, native, occurred_at, partition_key, payload) \
    VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, coalesce(?, utc_timestamp(6)), ?, ?)";

const SQLITE: &str = "INSERT INTO {table} (event_id, aggregate_id, {when}, event_type, schema_version, trace_id, \
    correlation_id, destination, routing_key, headers, native, occurred_at, partition_key, payload) \
    VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, coalesce(?12, strftime('%Y-%m-%dT%H:%M:%fZ', 'now')), ?13, ?14)";

/// Creates the statements that append, schedule and cancel events, for you to run with any driver.
///
/// **Run them in the transaction of the change that the event describes.** Unlike
/// [`OutboxStore::append`](aftercommit_outbox::OutboxStore::append), they cannot check that. In a handler that is [rebuilding](is_rebuilding),
/// they change nothing.
///
/// An event with a [derived id](Event::has_derived_id) is skipped if its table already has it with the same content. With other content,
/// the statement fails because `event_id` cannot be NULL. Such a statement also needs the privileges SELECT and UPDATE. So may one for an event
/// that is [skipped](Event::skip_if_exists) with any content.
///
/// ```
/// use aftercommit_core::{Destination, Message};
/// use aftercommit_outbox::Event;
/// use aftercommit_sql::OutboxSql;
///
/// let event = Event::new(Destination::new("orders"), Message::new("{}").with_id("order-7-created"))?;
/// let statement = OutboxSql::postgres().schema("shop")?.append(&event)?;
/// assert!(statement.sql.starts_with(r#"INSERT INTO "shop"."outbox_events""#));
/// assert_eq!(statement.text[0].as_deref(), Some("order-7-created"));
/// # Ok::<_, aftercommit_core::BoxError>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OutboxSql {
    backend: Backend,
    schema: Option<Name>,
    prefix: Name,
    append: String,
    schedule: String,
    /// The [clauses](crate::repeated) that follow `append` and `schedule`.
    repeated_append: Variants<String>,
    repeated_schedule: Variants<String>,
    pub(crate) cancel: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    Postgres,
    MySql,
    Sqlite,
}

/// SQL and its parameters. Bind all of `text` in order, and then all of `binary`. `None` is NULL.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statement {
    /// It contains nothing from the event, so a driver can cache it. It differs only for an event that may be repeated, and in a rebuild.
    pub sql: String,
    /// The first parameters, of type `text`.
    pub text: Vec<Option<String>>,
    /// The remaining parameters, of type `bytea` or `BLOB`.
    pub binary: Vec<Option<Vec<u8>>>,
    pub(crate) backend: Backend,
}

impl OutboxSql {
    /// For PostgreSQL. Without a [`schema`](Self::schema), the connection's `search_path` finds the tables.
    #[must_use]
    pub fn postgres() -> Self {
        Self::new(Backend::Postgres, None, Name::default())
    }

    /// For MySQL and MariaDB. Without a [`schema`](Self::schema), the tables are in the connection's database.
    #[must_use]
    pub fn mysql() -> Self {
        Self::new(Backend::MySql, None, Name::default())
    }

    /// For SQLite.
    #[must_use]
    pub fn sqlite() -> Self {
        Self::new(Backend::Sqlite, None, Name::default())
    }

    /// Sets the schema of the tables; on MySQL, the name of a database, and on SQLite, that of an attached one.
    ///
    /// # Errors
    /// [`ConfigError`] unless it is an ASCII identifier of at most 63 bytes.
    pub fn schema(self, schema: impl Into<String>) -> Result<Self, ConfigError> {
        Ok(Self::new(self.backend, Some(Name::schema(schema)?), self.prefix))
    }

    /// Sets the prefix with which the tables were migrated.
    ///
    /// # Errors
    /// [`ConfigError`] unless it is empty or an ASCII identifier of at most 42 bytes.
    pub fn table_prefix(self, prefix: impl Into<String>) -> Result<Self, ConfigError> {
        Ok(Self::new(self.backend, self.schema, Name::prefix(prefix)?))
    }

    pub(crate) fn new(backend: Backend, schema: Option<Name>, prefix: Name) -> Self {
        let quote = if backend == Backend::MySql { backquoted } else { quoted };
        let tables = Tables::quoted_by(quote, schema.as_ref().map(Name::as_str), &prefix);
        Self { schema, prefix, ..Self::for_tables(backend, &tables) }
    }

    /// For a store, whose schema need not be a [`Name`].
    pub(crate) fn for_tables(backend: Backend, tables: &Tables) -> Self {
        let (template, id) = match backend {
            Backend::Postgres => (POSTGRES, "$1::text"),
            Backend::MySql => (MYSQL, "?"),
            Backend::Sqlite => (SQLITE, "?1"),
        };
        let insert = |table, column, column_type| {
            tables.fill(
                &template.replace("{table}", table).replace("{when}", column).replace("{type}", column_type),
            )
        };
        Self {
            append: insert("{events}", "sequence", "bigint"),
            schedule: insert("{scheduled}", "not_before", "timestamptz"),
            repeated_append: Variants::new(backend, Target::Events, &tables.events, identity),
            repeated_schedule: Variants::new(backend, Target::Scheduled, &tables.scheduled, identity),
            cancel: format!("DELETE FROM {} WHERE event_id = {id}", tables.scheduled),
            backend,
            schema: None,
            prefix: Name::default(),
        }
    }

    /// Returns the statement that appends an event, with the current span's trace context.
    ///
    /// # Errors
    /// [`Fault::Refused`] if the headers or the timestamp cannot be stored.
    pub fn append(&self, event: &Event) -> Result<Statement, StoreError> {
        let mut statement = self.append_row(event)?;
        statement.sql += self.clause(Target::Events, event);
        Ok(statement)
    }

    /// [`append`](Self::append) without its [`clause`](Self::clause).
    pub(crate) fn append_row(&self, event: &Event) -> Result<Statement, StoreError> {
        event.warn_if_keyless();
        record_append();
        self.insert(&self.append, event, event.sequence().map(|sequence| sequence.to_string()))
    }

    /// Returns the statement that [schedules](aftercommit_outbox::OutboxStore::schedule) an event.
    ///
    /// # Errors
    /// As [`append`](Self::append), and if the event has a sequence or the time is outside the years 1970 to 9999.
    pub fn schedule(&self, event: &Event, not_before: SystemTime) -> Result<Statement, StoreError> {
        let mut statement = self.schedule_row(event, not_before)?;
        statement.sql += self.clause(Target::Scheduled, event);
        Ok(statement)
    }

    /// [`schedule`](Self::schedule) without its [`clause`](Self::clause).
    pub(crate) fn schedule_row(
        &self,
        event: &Event,
        not_before: SystemTime,
    ) -> Result<Statement, StoreError> {
        let not_before = encode_not_before(std::slice::from_ref(event), not_before)?;
        self.insert(&self.schedule, event, Some(self.timestamp(not_before)))
    }

    /// Returns the statement that [cancels](aftercommit_outbox::OutboxStore::cancel) a scheduled event. It affects one row if it is in
    /// time, and otherwise none.
    #[must_use]
    pub fn cancel(&self, id: &str) -> Statement {
        Statement {
            sql: if is_rebuilding() { format!("{} AND false", self.cancel) } else { self.cancel.clone() },
            text: vec![Some(id.to_owned())],
            binary: Vec::new(),
            backend: self.backend,
        }
    }

    /// Returns what follows the rows in an INSERT of these events.
    pub(crate) fn clause(&self, target: Target, events: &[Event]) -> &str {
        if is_rebuilding() {
            return "";
        }
        match target {
            Target::Events => self.repeated_append.of(events),
            Target::Scheduled => self.repeated_schedule.of(events),
        }
    }

    /// Converts a time in RFC 3339 and UTC. MariaDB refuses a time zone, and MySQL would convert to that of the session.
    fn timestamp(&self, time: String) -> String {
        if self.backend == Backend::MySql { time.trim_end_matches('Z').replace('T', " ") } else { time }
    }

    fn insert(&self, sql: &str, event: &Event, when: Option<String>) -> Result<Statement, StoreError> {
        let message = event.message();
        let destination = event.destination();
        let (headers, native) = encode_headers(event)?;
        let format = |at: OffsetDateTime| match self.backend {
            // MySQL would round the nanoseconds.
            Backend::MySql => {
                at.checked_to_offset(UtcOffset::UTC).unwrap_or(at).truncate_to_microsecond().format(&Rfc3339)
            }
            Backend::Postgres | Backend::Sqlite => at.format(&Rfc3339),
        };
        let occurred_at = message.occurred_at.map(format).transpose().map_err(|error| {
            let what = format!("failed to format the timestamp of event {}", event.id());
            StoreError::new(Fault::Refused, what).with_source(error)
        })?;
        let text = vec![
            Some(event.id().as_str().to_owned()),
            message.aggregate_id.clone(),
            when,
            message.event_type.clone(),
            message.schema_version.clone(),
            message.trace_id.clone(),
            event.inherited_correlation_id(),
            Some(destination.name.clone()),
            Some(destination.routing_key.clone()),
            headers,
            native,
            occurred_at.map(|at| self.timestamp(at)),
        ];
        let binary = [&message.key, &message.body].map(|bytes| bytes.as_deref().map(<[u8]>::to_vec)).into();
        let sql = if is_rebuilding() { self.without_effect(sql) } else { sql.to_owned() };
        Ok(Statement { sql, text, binary, backend: self.backend })
    }

    /// Turns an INSERT of one row into that of an empty query with the same parameters.
    fn without_effect(&self, insert: &str) -> String {
        let select = insert.strip_suffix(')').unwrap_or(insert).replacen(") VALUES (", ") SELECT ", 1);
        let from = if self.backend == Backend::MySql { " FROM DUAL" } else { "" };
        format!("{select}{from} WHERE false")
    }
}

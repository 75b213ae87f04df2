//! The WHERE clauses of a query. `column || ''` keeps a planner without statistics from choosing that column's index.

use aftercommit_inbox::dead_letters::{Query, State};
use aftercommit_inbox::driver::dead_letters::Span;

use crate::executor::{Database, Dialect, list};
use crate::failures::envelope;

/// The time by which lists are sorted, as the indexes have it.
pub(super) const fn time(dialect: &Dialect) -> &'static str {
    if dialect.is_mysql { "listed_at" } else { "coalesce(last_failed_at, stored_at)" }
}

/// The number of bytes of a key that its index has.
const KEY_PREFIX: usize = 128;

pub(super) fn all(conditions: impl IntoIterator<Item = Option<String>>) -> String {
    let conditions = Vec::from_iter(conditions.into_iter().flatten());
    if conditions.is_empty() { "true".to_owned() } else { conditions.join(" AND ") }
}

fn equals(dialect: &Dialect, column: &str, value: Option<&str>) -> Option<String> {
    value.map(|value| format!("{column} = {}", dialect.search_text(value)))
}

/// Tests a field without parsing the envelope, which may be corrupt. No text in it can pass for the field, because its quotes are escaped.
fn in_envelope(dialect: &Dialect, field: &str, value: Option<&str>) -> Option<String> {
    Some(envelope_contains(dialect, &format!("\"{field}\":{}", serde_json::Value::from(value?))))
}

fn envelope_contains(dialect: &Dialect, json: &str) -> String {
    format!("replace({0}, (SELECT {1}), '') <> {0}", dialect.to_text("envelope"), (dialect.text)(json))
}

fn has_key_or_aggregate(dialect: &Dialect, key: &str) -> String {
    let tests = [
        Some(format!("message_key = {}", (dialect.bytes)(key.as_bytes()))),
        in_envelope(dialect, "aggregate_id", Some(key)),
        envelope::own_key_entry(key).map(|entry| envelope_contains(dialect, &entry)),
    ];
    format!("({})", Vec::from_iter(tests.into_iter().flatten()).join(" OR "))
}

/// Every condition of a query, in the form that the partial indexes need.
pub(super) fn matching(db: &dyn Database, query: &Query) -> String {
    match (query.state, filters(db, query)) {
        (State::Dead, filters) => format!("state = 'dead' AND {filters}"),
        (state, filters) => {
            format!("key_id >= '' AND state <> 'dead' AND state || '' = '{}' AND {filters}", state.as_str())
        }
    }
}

/// Whether a row that is found by its id has kept its state since a run began.
pub(super) fn is_unchanged(dialect: &Dialect, state: State, span: Span) -> String {
    let [due_by, failed_by] = [span.due_by, span.failed_by].map(|time| dialect.clock.at(time));
    format!("state || '' = '{}' AND due_at <= {due_by} AND {} <= {failed_by}", state.as_str(), time(dialect))
}

/// Every condition but the state.
pub(super) fn filters(db: &dyn Database, query: &Query) -> String {
    let dialect = db.dialect();
    all([
        Some(scope(dialect, query)),
        equals(dialect, "failure_class", query.class.map(|class| class.as_str())),
        equals(dialect, "event_type", query.event_type.as_deref()),
        equals(dialect, "message_id", query.message_id.as_deref()),
        query
            .position
            .as_ref()
            .map(|id| id.parse::<i64>().map_or_else(|_| "false".to_owned(), |id| format!("id = {id}"))),
        query.rows.as_ref().map(|rows| format!("id IN ({})", list(rows))),
        // An id is more selective.
        key_prefix(db, query).filter(|_| query.message_id.is_none()),
        Some(within_group(db, query)),
    ])
}

pub(super) fn scope(dialect: &Dialect, query: &Query) -> String {
    all([
        equals(dialect, "consumer_name || ''", query.consumer.as_deref()),
        equals(dialect, "source", query.source.as_deref()),
    ])
}

/// Selects the key's part of its index. SQLite has no substring of an empty blob.
pub(super) fn key_prefix(db: &dyn Database, query: &Query) -> Option<String> {
    let key = query.key.as_deref().filter(|key| !key.is_empty())?;
    let prefix = (db.dialect().bytes)(&key[..key.len().min(KEY_PREFIX)]);
    Some(format!("message_key IS NOT NULL AND substr(message_key, 1, {KEY_PREFIX}) = {prefix}"))
}

/// The conditions that the name of a [group](super::search) does not decide.
pub(super) fn within_group(db: &dyn Database, query: &Query) -> String {
    let dialect = db.dialect();
    let contains = db.dialect().contains;
    let time = time(dialect);
    let error = query.error.as_ref().map(|error| dialect.search_text(&error.to_ascii_lowercase()));
    all([
        query.key.as_ref().map(|key| format!("message_key = {}", (db.dialect().bytes)(key))),
        equals(dialect, "coalesce(cause, '')", query.cause.as_deref()),
        in_envelope(dialect, "aggregate_id", query.aggregate_id.as_deref()),
        query.key_or_aggregate.as_deref().map(|key| has_key_or_aggregate(dialect, key)),
        in_envelope(dialect, "correlation_id", query.correlation_id.as_deref()),
        query.older_than.map(|age| format!("{time} < {}", dialect.clock.ago(age))),
        query.newer_than.map(|age| format!("{time} >= {}", dialect.clock.ago(age))),
        query.older_than.or(query.newer_than).map(|_| "last_failed_at IS NOT NULL".to_owned()),
        // As a subquery, the text is decoded once instead of for each row.
        error
            .map(|error| format!("(SELECT {error})"))
            .map(|error| format!("({} OR {})", contains("last_error", &error), contains("cause", &error))),
    ])
}

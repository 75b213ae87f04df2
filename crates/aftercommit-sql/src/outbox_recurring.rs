//! The records of recurring events, in `outbox_recurring`.

use aftercommit_core::StoreError;
use aftercommit_core::driver::facts::RecurringRecord;
use aftercommit_outbox::Event;

use crate::encode::encode_headers;
use crate::executor::{Database, Dialect, Durability, Row, list, or_null};

/// A query for the rows that [`decode`] takes. `is_last_pending` is an expression on the row `r`.
pub(crate) fn select(dialect: &Dialect, is_last_pending: &str) -> String {
    let times = list(["next_at", "last_at"].map(dialect.clock.micros_of));
    format!("SELECT name, definition, {times}, {is_last_pending} FROM {{recurring}} AS r ORDER BY name")
}

pub(crate) fn decode(row: &Row) -> Option<RecurringRecord> {
    let mut record = RecurringRecord::new(row.string(0), row.string(1), row.time(2)?);
    record.last_at = row.time(3);
    record.is_last_pending = row.is_true(4);
    Some(record)
}

pub(crate) async fn read(db: &dyn Database) -> Result<Vec<RecurringRecord>, StoreError> {
    let is_last_pending = "(SELECT outcome IS NULL FROM {events} WHERE event_id = r.last_event_id)";
    let rows = db.select("reading the recurring events", &select(db.dialect(), is_last_pending)).await?;
    Ok(rows.iter().filter_map(decode).collect())
}

pub(crate) async fn advance(
    db: &dyn Database,
    from: Option<&RecurringRecord>,
    to: &RecurringRecord,
    events: &[Event],
) -> Result<bool, StoreError> {
    const CALL: &str = "appending a recurring event";
    let dialect @ Dialect { clock, text, for_update, .. } = db.dialect();
    let name = text(&to.name);
    let definition = text(&to.definition);
    let next_at = clock.at(to.next_at);
    let mut lock = format!(
        "SELECT definition, {} FROM {{recurring}} WHERE name = {name} {for_update}",
        (clock.micros_of)("next_at")
    );
    if from.is_none() {
        let insert = format!(
            "INSERT INTO {{recurring}} (name, definition, next_at) VALUES ({name}, {definition}, {next_at})"
        );
        lock = format!("{insert} {}; {lock}", dialect.skip_duplicate("name"));
    }
    let mut change = format!(
        "UPDATE {{recurring}} SET definition = {definition}, next_at = {next_at}, last_at = {}, \
         last_event_id = coalesce({}, last_event_id) WHERE name = {name}",
        or_null(to.last_at.map(|at| clock.at(at))),
        or_null(events.last().map(|event| text(event.id().as_str()))),
    );
    if !events.is_empty() {
        change += &format!("; {}", insert_events(dialect, events)?);
    }

    let mut writer = db.writer().await?;
    let found = writer.write(CALL, &lock, &[]).await?;
    let expected = from.unwrap_or(to);
    let is_unchanged = found
        .iter()
        .any(|row| row.text(0) == Some(&expected.definition) && row.time(1) == Some(expected.next_at));
    if is_unchanged {
        writer.write(CALL, &change, &[]).await?;
    }
    writer.commit(CALL, Durability::Full).await?;
    Ok(is_unchanged)
}

fn insert_events(dialect: &Dialect, events: &[Event]) -> Result<String, StoreError> {
    let text = |value: Option<&str>| or_null(value.map(dialect.text));
    let mut rows = Vec::new();
    for event in events {
        let message = event.message();
        let (headers, native) = encode_headers(event)?;
        let values = [
            text(Some(event.id().as_str())),
            text(message.aggregate_id.as_deref()),
            text(message.event_type.as_deref()),
            text(message.schema_version.as_deref()),
            text(message.trace_id.as_deref()),
            text(message.correlation_id.as_deref()),
            text(Some(&event.destination().name)),
            text(Some(&event.destination().routing_key)),
            text(headers.as_deref()) + dialect.as_json,
            text(native.as_deref()) + dialect.as_json,
            or_null(message.body.as_deref().map(dialect.bytes)),
            message.occurred_at.map_or_else(|| dialect.clock.now.to_owned(), |at| dialect.clock.at(at)),
        ];
        rows.push(format!("({})", list(values)));
    }
    Ok(format!(
        "INSERT INTO {{events}} (event_id, aggregate_id, event_type, schema_version, trace_id, correlation_id, destination, \
         routing_key, headers, native, payload, occurred_at) VALUES {} {}",
        list(rows),
        dialect.skip_duplicate("event_id")
    ))
}

pub(crate) async fn forget(db: &dyn Database, name: &str) -> Result<bool, StoreError> {
    let row = format!("FROM {{recurring}} WHERE name = {}", db.dialect().search_text(name));
    let sql = format!("SELECT 1 {row}; DELETE {row}");
    Ok(!db.change("forgetting a recurring event", &sql, Durability::Full).await?.is_empty())
}

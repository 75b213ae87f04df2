//! Finds and deletes a key's events, whatever their status.

use aftercommit_core::StoreError;
use aftercommit_outbox::admin::SearchPart;

use crate::executor::{Database, Dialect, Durability, list};

/// The events that one search reads. Each statement has a timeout.
const EVENTS_PER_PART: usize = 20_000;

pub(super) fn has_key_or_aggregate(dialect: &Dialect, key: &str) -> String {
    format!(
        "(partition_key = {} OR aggregate_id = {})",
        (dialect.bytes)(key.as_bytes()),
        dialect.search_text(key)
    )
}

pub(crate) async fn search(db: &dyn Database, key: &str, after: &str) -> Result<SearchPart, StoreError> {
    const CALL: &str = "searching the outbox for a key";
    let dialect = db.dialect();
    let rest = format!("{{events}} {} WHERE event_id > {}", dialect.using("by_id"), (dialect.text)(after));
    let end = format!(
        "SELECT max(event_id), count(*) FROM (SELECT event_id FROM {rest} ORDER BY event_id LIMIT {EVENTS_PER_PART}) AS part"
    );
    let mut part = SearchPart::default();
    let Some(end) = db.select(CALL, &end).await?.pop().filter(|row| row.count(1) > 0) else {
        return Ok(part);
    };
    let last = end.string(0);
    // A relay publishes the events again that a consumer may have missed.
    let is_missed =
        "EXISTS (SELECT 1 FROM {routes} WHERE missing_at IS NOT NULL AND verified_at <= published_at)";
    let matches = format!(
        "SELECT event_id, status = 'published' AND NOT {is_missed} FROM {rest} AND event_id <= {} AND {}",
        (dialect.text)(&last),
        has_key_or_aggregate(dialect, key)
    );
    for row in db.select(CALL, &matches).await? {
        let ids = if row.is_true(1) { &mut part.published } else { &mut part.unpublished };
        ids.push(row.string(0));
    }
    part.searched = end.count(1);
    part.next = Some(last);
    Ok(part)
}

pub(crate) async fn delete(db: &dyn Database, ids: &[String]) -> Result<u64, StoreError> {
    let dialect = db.dialect();
    let ids: Vec<String> = ids.iter().map(|id| dialect.search_text(id)).collect();
    let sql = format!(
        "SELECT count(*) FROM {{events}} WHERE event_id IN ({}); {}",
        list(&ids),
        dialect.delete("{events}", "by_id", "event_id", ids)
    );
    let rows = db.change("erasing events", &sql, Durability::Full).await?;
    Ok(rows.first().map_or(0, |row| row.count(0)))
}

//! The checks of required consumers' routes in `outbox_routes`, the republishing of events, and changes of other relays' claims.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use aftercommit_core::{Fault, StoreError, Subscription};
use aftercommit_outbox::driver::routes::RouteRecord;
use time::OffsetDateTime;

use crate::executor::{Dialect, OutboxExecutor, Row, list};
use crate::sharing::queries;
use crate::syntax::row_limit;

/// Bounds the length of a statement.
const MAX_IDS: usize = 1000;

/// Returns the route's consumer and source as literals.
fn key(dialect: &Dialect, route: &Subscription) -> [String; 2] {
    [route.consumer.as_str(), &route.source].map(dialect.text)
}

/// Applies `set` to those of the events that match `condition`. Each row starts with an event's id.
async fn update(
    outbox: &dyn OutboxExecutor,
    call: &'static str,
    events: &[Row],
    set: &str,
    condition: &str,
) -> Result<(), StoreError> {
    let dialect = outbox.database().dialect();
    for events in events.chunks(MAX_IDS) {
        let ids = list(events.iter().filter_map(|row| row.text(0)).map(dialect.text));
        let sql = format!(
            "UPDATE {{events}} {} SET {set} WHERE event_id IN ({ids}) AND {condition}",
            dialect.using("by_id")
        );
        outbox.write_durably(call, &sql).await?;
    }
    Ok(())
}

fn time(call: &str, row: Option<&Row>) -> Result<OffsetDateTime, StoreError> {
    let invalid =
        || StoreError::new(Fault::Refused, format!("{call} failed: the database returned an invalid time"));
    row.and_then(|row| row.time(0)).ok_or_else(invalid)
}

pub(crate) async fn now(outbox: &dyn OutboxExecutor) -> Result<OffsetDateTime, StoreError> {
    const CALL: &str = "reading the database's clock";
    let clock = &outbox.database().dialect().clock;
    let sql = format!("SELECT {} AS micros", (clock.micros_of)(clock.now));
    time(CALL, queries::select(outbox.database(), CALL, sql).await?.first())
}

pub(crate) async fn read(
    outbox: &dyn OutboxExecutor,
    route: &Subscription,
) -> Result<Option<RouteRecord>, StoreError> {
    const CALL: &str = "reading a route's last check";
    let [consumer, source] = key(outbox.database().dialect(), route);
    let sql = format!(
        "SELECT {} AS micros, missing_at IS NOT NULL AS is_missing, version FROM {{routes}} \
         WHERE consumer_name = {consumer} AND source = {source}",
        (outbox.database().dialect().clock.micros_of)("verified_at")
    );
    let record =
        |row: &Row| Ok(RouteRecord::new(time(CALL, Some(row))?, row.is_true(1), row.int(2).unwrap_or(0)));
    queries::select(outbox.database(), CALL, sql).await?.first().map(record).transpose()
}

pub(crate) async fn record_missing(
    outbox: &dyn OutboxExecutor,
    route: &Subscription,
    since: Option<OffsetDateTime>,
) -> Result<(), StoreError> {
    let dialect = outbox.database().dialect();
    let [consumer, source] = key(dialect, route);
    let now = dialect.clock.now;
    let since = since.map_or_else(|| now.to_owned(), |since| dialect.clock.at(since));
    let sql = format!(
        "INSERT INTO {{routes}} (consumer_name, source, verified_at, missing_at, version) \
            VALUES ({consumer}, {source}, {since}, {now}, 1) {} missing_at = {now}, version = {{routes}}.version + 1, \
            verified_at = CASE WHEN {{routes}}.verified_at < {since} THEN {{routes}}.verified_at ELSE {since} END",
        dialect.on_duplicate("consumer_name, source")
    );
    outbox.write_durably("recording a missing route", &sql).await
}

pub(crate) async fn record_verified(
    outbox: &dyn OutboxExecutor,
    route: &Subscription,
    time: OffsetDateTime,
    version: Option<i64>,
) -> Result<(), StoreError> {
    let dialect = outbox.database().dialect();
    let [consumer, source] = key(dialect, route);
    let time = dialect.clock.at(time);
    let sql = match version {
        Some(version) => format!(
            "UPDATE {{routes}} SET verified_at = {time}, missing_at = NULL \
                WHERE consumer_name = {consumer} AND source = {source} AND version = {version}"
        ),
        None => format!(
            "INSERT INTO {{routes}} (consumer_name, source, verified_at) VALUES ({consumer}, {source}, {time}) \
                {} version = {{routes}}.version",
            dialect.on_duplicate("consumer_name, source")
        ),
    };
    outbox.write_durably("recording a route's check", &sql).await
}

/// Returns the claimed events by their token.
async fn claims(
    outbox: &dyn OutboxExecutor,
    call: &'static str,
) -> Result<BTreeMap<String, Vec<Row>>, StoreError> {
    let sql = format!(
        "SELECT event_id, claim_token FROM {{events}} {} WHERE outcome IS NULL AND status = 'processing'",
        outbox.database().dialect().using("by_due")
    );
    let mut claims = BTreeMap::<_, Vec<_>>::new();
    for row in outbox.database().select(call, &sql).await? {
        claims.entry(row.string(1)).or_default().push(row);
    }
    Ok(claims)
}

/// Lets the leases expire whose token has this start, and returns the number of their events.
pub(crate) async fn end_leases(outbox: &dyn OutboxExecutor, prefix: &str) -> Result<usize, StoreError> {
    const CALL: &str = "taking over the events of a relay that has ended";
    let dialect = outbox.database().dialect();
    let set = format!("locked_until = {}", dialect.clock.now);
    let mut count = 0;
    for (token, events) in claims(outbox, CALL).await?.iter().filter(|(token, _)| token.starts_with(prefix)) {
        update(outbox, CALL, events, &set, &format!("claim_token = {}", (dialect.text)(token))).await?;
        count += events.len();
    }
    Ok(count)
}

pub(crate) async fn revoke_claims(outbox: &dyn OutboxExecutor, grace: Duration) -> Result<(), StoreError> {
    const CALL: &str = "revoking the claims in flight";
    let dialect = outbox.database().dialect();
    outbox.wait_for_moves().await?;
    let claims = claims(outbox, CALL).await?;
    if !claims.is_empty() {
        tokio::time::sleep(grace).await;
    }
    for (token, events) in claims {
        let is_held = format!("claim_token = {}", (dialect.text)(&token));
        update(outbox, CALL, &events, "claim_token = 'revoked'", &is_held).await?;
    }
    Ok(())
}

pub(crate) async fn republish(
    outbox: &dyn OutboxExecutor,
    published: RangeInclusive<OffsetDateTime>,
    limit: usize,
) -> Result<usize, StoreError> {
    const CALL: &str = "making published events pending";
    let dialect = outbox.database().dialect();
    let [since, until] = [published.start(), published.end()].map(|time| dialect.clock.at(*time));
    let is_within = format!("published_at BETWEEN {since} AND {until}");
    let sql = format!(
        "SELECT event_id FROM {{events}} {} WHERE {is_within} ORDER BY published_at LIMIT {}",
        dialect.using("by_publication"),
        row_limit(limit)
    );
    let events = outbox.database().select(CALL, &sql).await?;
    // `IS TRUE` keeps the planner from reading the whole range for each batch.
    let set = "status = 'pending', published_at = NULL, attempts = 0";
    update(outbox, CALL, &events, set, &format!("({is_within}) IS TRUE")).await?;
    Ok(events.len())
}

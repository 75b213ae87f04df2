//! The checks of required consumers' routes in `outbox_routes`, and the republishing of events.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use aftercommit_core::{Fault, StoreError, Subscription};
use aftercommit_outbox::routes::{RouteRecord, RouteStore};
use async_trait::async_trait;
use time::OffsetDateTime;

use crate::executor::{Database, Dialect, Row, list};
use crate::syntax::row_limit;

/// Bounds the length of a statement.
const MAX_IDS: usize = 1000;

/// What the dialects' outboxes provide.
#[async_trait]
pub(crate) trait RouteOutbox: Send + Sync {
    fn database(&self) -> &dyn Database;

    /// Runs one INSERT or UPDATE, and commits it as durably as a claim.
    async fn write_durably(&self, call: &'static str, sql: &str) -> Result<(), StoreError>;

    async fn prune_before(
        &self,
        time: Option<OffsetDateTime>,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError>;
}

pub(crate) struct RouteTable(pub(crate) Box<dyn RouteOutbox>);

impl RouteTable {
    fn dialect(&self) -> &'static Dialect {
        self.0.database().dialect()
    }

    async fn select(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.0.database().select(call, sql, &[]).await
    }

    /// Returns the route's consumer and source as literals, if the table is accessible.
    async fn key(&self, route: &Subscription) -> Result<[String; 2], StoreError> {
        self.0.database().require("{routes}", &["SELECT", "INSERT", "UPDATE"]).await?;
        Ok([route.consumer.as_str(), &route.source].map(self.dialect().text))
    }

    /// Applies `set` to those of the events that match `condition`. Each row starts with an event's id.
    async fn update(
        &self,
        call: &'static str,
        events: &[Row],
        set: &str,
        condition: &str,
    ) -> Result<(), StoreError> {
        let dialect = self.dialect();
        for events in events.chunks(MAX_IDS) {
            let ids = list(events.iter().filter_map(|row| row.text(0)).map(dialect.text));
            let sql = format!(
                "UPDATE {{events}} {} SET {set} WHERE event_id IN ({ids}) AND {condition}",
                dialect.using("by_id")
            );
            self.0.write_durably(call, &sql).await?;
        }
        Ok(())
    }
}

fn time(call: &str, row: Option<&Row>) -> Result<OffsetDateTime, StoreError> {
    let invalid =
        || StoreError::new(Fault::Refused, format!("{call} failed: the database returned an invalid time"));
    row.and_then(|row| row.time(0)).ok_or_else(invalid)
}

#[async_trait]
impl RouteStore for RouteTable {
    async fn now(&self) -> Result<OffsetDateTime, StoreError> {
        const CALL: &str = "reading the database's clock";
        let clock = &self.dialect().clock;
        time(CALL, self.select(CALL, &format!("SELECT {}", (clock.micros_of)(clock.now))).await?.first())
    }

    async fn read(&self, route: &Subscription) -> Result<Option<RouteRecord>, StoreError> {
        const CALL: &str = "reading a route's last check";
        let [consumer, source] = self.key(route).await?;
        let sql = format!(
            "SELECT {}, missing_at IS NOT NULL, version FROM {{routes}} WHERE consumer_name = {consumer} AND source = {source}",
            (self.dialect().clock.micros_of)("verified_at")
        );
        let record =
            |row: &Row| Ok(RouteRecord::new(time(CALL, Some(row))?, row.is_true(1), row.int(2).unwrap_or(0)));
        self.select(CALL, &sql).await?.first().map(record).transpose()
    }

    async fn record_missing(
        &self,
        route: &Subscription,
        since: Option<OffsetDateTime>,
    ) -> Result<(), StoreError> {
        let (dialect, [consumer, source]) = (self.dialect(), self.key(route).await?);
        let now = dialect.clock.now;
        let since = since.map_or_else(|| now.to_owned(), |since| dialect.clock.at(since));
        let sql = format!(
            "INSERT INTO {{routes}} (consumer_name, source, verified_at, missing_at, version) \
             VALUES ({consumer}, {source}, {since}, {now}, 1) {} missing_at = {now}, version = {{routes}}.version + 1, \
             verified_at = CASE WHEN {{routes}}.verified_at < {since} THEN {{routes}}.verified_at ELSE {since} END",
            dialect.on_duplicate("consumer_name, source")
        );
        self.0.write_durably("recording a missing route", &sql).await
    }

    async fn record_verified(
        &self,
        route: &Subscription,
        time: OffsetDateTime,
        version: Option<i64>,
    ) -> Result<(), StoreError> {
        let (dialect, [consumer, source]) = (self.dialect(), self.key(route).await?);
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
        self.0.write_durably("recording a route's check", &sql).await
    }

    async fn revoke_claims(&self, grace: Duration) -> Result<(), StoreError> {
        const CALL: &str = "revoking the claims in flight";
        let dialect = self.dialect();
        let sql = format!(
            "SELECT event_id, claim_token FROM {{events}} {} WHERE outcome IS NULL AND status = 'processing'",
            dialect.using("by_due")
        );
        let mut claims = BTreeMap::<_, Vec<_>>::new();
        for row in self.select(CALL, &sql).await? {
            claims.entry(row.string(1)).or_default().push(row);
        }
        if !claims.is_empty() {
            tokio::time::sleep(grace).await;
        }
        for (token, events) in claims {
            let is_held = format!("claim_token = {}", (dialect.text)(&token));
            self.update(CALL, &events, "claim_token = 'revoked'", &is_held).await?;
        }
        Ok(())
    }

    async fn republish(
        &self,
        published: RangeInclusive<OffsetDateTime>,
        limit: usize,
    ) -> Result<usize, StoreError> {
        const CALL: &str = "making published events pending";
        let dialect = self.dialect();
        let [since, until] = [published.start(), published.end()].map(|time| dialect.clock.at(*time));
        let is_within = format!("published_at BETWEEN {since} AND {until}");
        let sql = format!(
            "SELECT event_id FROM {{events}} {} WHERE {is_within} ORDER BY published_at LIMIT {}",
            dialect.using("by_publication"),
            row_limit(limit)
        );
        let events = self.select(CALL, &sql).await?;
        // `IS TRUE` keeps the planner from reading the whole range for each batch.
        let set = "status = 'pending', published_at = NULL, attempts = 0";
        self.update(CALL, &events, set, &format!("({is_within}) IS TRUE")).await?;
        Ok(events.len())
    }

    async fn prune_before(
        &self,
        time: OffsetDateTime,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.0.prune_before(Some(time), age, limit).await
    }
}

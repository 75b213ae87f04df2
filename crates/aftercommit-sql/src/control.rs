//! `ConsumerControl` for every database.
//!
//! This file has the SQL of pauses in `inbox_pauses`, heartbeats in `inbox_instances`, counts in `inbox_activity`, and `inbox_successes`.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::driver::facts::Loss;
use aftercommit_core::{ConsumerName, FailureStorage, MessageId, StoreError};
use aftercommit_inbox::driver::audit::{AuditEntry, AuditFilter, Change, Discarded, Progress};
use aftercommit_inbox::driver::control::facts::{Backlogs, RecordedLoss, Reports, UnpublishedEvents};
use aftercommit_inbox::driver::control::{Activity, ConsumerControl, ERASED, Instance, InstanceState, Pause};
use aftercommit_inbox::driver::deployment::Deployment;
use async_trait::async_trait;

use crate::executor::{Database, Dialect, Durability, Row, Value, list, or_null};
use crate::facts::conditions;
use crate::sharing::queries;
use crate::{audit, deployments, facts, outbox_backlog};

/// A statement's time is fixed when it arrives, so a concurrent one may have stored a slightly later time.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

const HEARTBEAT: &str = "recording a heartbeat";

/// An instance with a condition that quotes an error also has a last error.
const CLEAR_ERRORS: &str =
    "UPDATE {instances} SET last_error = NULL, last_error_at = NULL, conditions = NULL";

pub(crate) struct ControlTables(pub(crate) Box<dyn Database>);

impl ControlTables {
    fn of(&self, consumer: Option<&ConsumerName>) -> String {
        consumer.map_or_else(
            || "true".to_owned(),
            |name| format!("consumer_name = {}", (self.0.dialect().text)(name.as_str())),
        )
    }

    fn current_minute(&self) -> String {
        let dialect @ Dialect { clock, .. } = self.0.dialect();
        format!("{} {} 60000000", (clock.micros_of)(clock.now), dialect.divided_by())
    }

    async fn record_heartbeats(&self, instances: Vec<Instance>) -> Result<(), StoreError> {
        const STATUS: [&str; 6] =
            ["state", "\"lag\"", "last_error", "last_error_at", "conditions", "seen_at"];
        let dialect @ Dialect { clock, text, .. } = self.0.dialect();
        // One statement cannot change a row twice.
        let latest = BTreeMap::from_iter(instances.iter().map(|instance| (self.key(instance), instance)));
        let rows = list(latest.iter().map(|(key, instance)| {
            let status = [
                text(instance.state.as_str()),
                or_null(instance.lag.and_then(|lag| i64::try_from(lag).ok())),
                or_null(instance.last_error.as_ref().map(|error| text(&readable(error, MAX_ERROR)))),
                or_null(instance.last_error_at.map(|at| clock.at(at))),
                text(&conditions::encode_instance(instance)),
            ];
            format!("({}, {}, {now}, {now})", list(key), list(status), now = clock.now)
        }));
        let changes = list(STATUS.map(|column| format!("{column} = {}", dialect.inserted(column))));
        let columns = list(STATUS);
        let sql = format!(
            "INSERT INTO {{instances}} (consumer_name, source, instance, {columns}, started_at) VALUES {rows} {} {changes}",
            dialect.on_duplicate("consumer_name, source, instance")
        );
        self.0.change(HEARTBEAT, &sql, Durability::Unsynced).await.map(drop)
    }

    pub(crate) fn select_pauses(&self, consumer: Option<&ConsumerName>) -> String {
        let since = (self.0.dialect().clock.micros_of)("paused_at");
        format!(
            "SELECT consumer_name, reason, {since} AS since FROM {{pauses}} WHERE {} ORDER BY 1",
            self.of(consumer)
        )
    }

    pub(crate) fn select_instances(&self, consumer: Option<&ConsumerName>) -> String {
        let clock = &self.0.dialect().clock;
        let selected = self.of(consumer);
        let times = ["last_error_at", "started_at", "seen_at"].map(clock.micros_of).join(", ");
        let [overdue, expired] =
            [Instance::UNRESPONSIVE_AFTER, Instance::EXPIRES_AFTER].map(|age| clock.ago(age));
        format!(
            "SELECT consumer_name, source, instance, CASE WHEN seen_at < {overdue} THEN '{}' ELSE state END, \"lag\", last_error, {times}, \
             conditions FROM {{instances}} WHERE {selected} AND seen_at >= {expired} ORDER BY 1, 2, 3",
            InstanceState::Unresponsive.as_str()
        )
    }

    pub(crate) fn select_activity(&self) -> String {
        format!(
            "SELECT consumer_name, source, failure_storage = 'database', {} - minute, handled, retried, dead_lettered \
             FROM {{activity}} ORDER BY consumer_name, source, minute",
            self.current_minute()
        )
    }

    /// The condition on heartbeats with an error that no instance would ever replace.
    fn has_outdated_error(&self) -> String {
        format!(
            "last_error IS NOT NULL AND seen_at < {}",
            self.0.dialect().clock.ago(Instance::UNRESPONSIVE_AFTER)
        )
    }

    fn key(&self, instance: &Instance) -> [String; 3] {
        [&*instance.consumer, &instance.source, &instance.id].map(self.0.dialect().text)
    }
}

#[async_trait]
impl ConsumerControl for ControlTables {
    async fn pause(&self, consumer: &ConsumerName, reason: &str) -> Result<(), StoreError> {
        const CALL: &str = "pausing a consumer";
        let sql = format!(
            "INSERT INTO {{pauses}} (consumer_name, reason, paused_at) VALUES ($1, $2, {}) {} reason = $2",
            self.0.dialect().clock.now,
            self.0.dialect().on_duplicate("consumer_name")
        );
        let mut db = self.0.writer().await?;
        db.write(CALL, &sql, &[Value::text(consumer.as_str()), Value::text(readable(reason, MAX_ERROR))])
            .await?;
        db.commit(CALL, Durability::Full).await
    }

    async fn resume(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
        let pause = format!("FROM {{pauses}} WHERE {}", self.of(Some(consumer)));
        let sql = format!("SELECT 1 {pause}; DELETE {pause}");
        Ok(!self.0.change("resuming a consumer", &sql, Durability::Full).await?.is_empty())
    }

    async fn pauses(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Pause>, StoreError> {
        const CALL: &str = "reading pauses";
        let sql = self.select_pauses(consumer);
        let rows = match consumer {
            Some(_) => {
                let probe = format!("SELECT 1 AS found FROM {{pauses}} WHERE {}", self.of(consumer));
                queries::poll(&*self.0, CALL, sql, &probe, <[Row]>::is_empty).await?
            }
            None => self.0.select(CALL, &sql).await?,
        };
        Ok(rows.iter().map(decode_pause).collect())
    }

    async fn instances(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Instance>, StoreError> {
        let sql = self.select_instances(consumer);
        let rows = self.0.select("listing instances", &sql).await?;
        Ok(rows.iter().map(decode_instance).collect())
    }

    async fn heartbeat(&self, instance: &Instance) -> Result<(), StoreError> {
        let record = |instances| self.record_heartbeats(instances);
        self.0.sharing().heartbeats.run(HEARTBEAT, instance.clone(), record).await.map(drop)
    }

    async fn deregister(&self, instance: &Instance) -> Result<(), StoreError> {
        let sql = format!(
            "DELETE FROM {{instances}} WHERE (consumer_name, source, instance) = ({})",
            self.key(instance).join(", ")
        );
        self.0.change("deregistering an instance", &sql, Durability::Unsynced).await.map(drop)
    }

    async fn record_activity(&self, activity: &Activity) -> Result<(), StoreError> {
        let Activity { consumer, source, failures, handled, retried, dead_lettered, .. } = activity;
        let [consumer, source] = [&**consumer, source].map(self.0.dialect().text);
        let minute = self.current_minute();
        let storage = if *failures == FailureStorage::Database { "database" } else { "broker" };
        let counts = [("handled", handled), ("retried", retried), ("dead_lettered", dead_lettered)];
        let sums = list(counts.map(|(column, count)| format!("{column} = {{activity}}.{column} + {count}")));
        let expired = self.0.dialect().clock.ago(Instance::EXPIRES_AFTER);
        let sql = format!(
            "DELETE FROM {{instances}} WHERE consumer_name = {consumer} AND seen_at < {expired}; \
             {CLEAR_ERRORS} WHERE consumer_name = {consumer} AND {}; \
             DELETE FROM {{activity}} WHERE consumer_name = {consumer} AND minute <= {minute} - {}; \
             INSERT INTO {{activity}} (consumer_name, source, minute, failure_storage, handled, retried, dead_lettered) \
             VALUES ({consumer}, {source}, {minute}, '{storage}', {handled}, {retried}, {dead_lettered}) \
             {} failure_storage = '{storage}', {sums}",
            self.has_outdated_error(),
            Activity::MINUTES,
            self.0.dialect().on_duplicate("consumer_name, source, minute")
        );
        self.0.change("recording the activity", &sql, Durability::Unsynced).await.map(drop)
    }

    async fn record_success(
        &self,
        consumer: &ConsumerName,
        source: &str,
        age: Duration,
    ) -> Result<(), StoreError> {
        let dialect = self.0.dialect();
        let [consumer, source] = [consumer.as_str(), source].map(dialect.text);
        let began = dialect.clock.ago(age);
        let on_duplicate = dialect.on_duplicate("consumer_name, source");
        // A time in the future is replaced, so that a clock that was set back does not hide an outage.
        let sql = format!(
            "INSERT INTO {{successes}} (consumer_name, source, began_at) VALUES ({consumer}, {source}, {began}) {on_duplicate} \
             began_at = CASE WHEN {{successes}}.began_at BETWEEN {began} AND {} THEN {{successes}}.began_at ELSE {began} END",
            dialect.clock.after(CLOCK_TOLERANCE)
        );
        self.0.change("recording a success", &sql, Durability::Unsynced).await.map(drop)
    }

    async fn last_success(
        &self,
        consumer: &ConsumerName,
        source: &str,
    ) -> Result<Option<Duration>, StoreError> {
        let Dialect { clock, text, .. } = self.0.dialect();
        let sql = format!(
            "SELECT {} FROM {{successes}} WHERE {} AND source = {} AND began_at <= {}",
            clock.micros_between("began_at", clock.now),
            self.of(Some(consumer)),
            text(source),
            clock.after(CLOCK_TOLERANCE)
        );
        let rows = self.0.select("reading the last success", &sql).await?;
        Ok(rows.first().map(|row| Duration::from_micros(row.count(0))))
    }

    async fn reports(&self) -> Result<Reports, StoreError> {
        facts::read::reports(self).await
    }

    async fn backlogs(&self) -> Result<Backlogs, StoreError> {
        facts::read::backlogs(&*self.0).await
    }

    async fn unpublished_events(&self) -> Result<Vec<UnpublishedEvents>, StoreError> {
        outbox_backlog::by_destination(&*self.0).await
    }

    async fn missed_events(
        &self,
        consumer: &ConsumerName,
        source: &str,
    ) -> Result<Vec<UnpublishedEvents>, StoreError> {
        outbox_backlog::missed_by(&*self.0, consumer, source).await
    }

    async fn record_losses(
        &self,
        consumer: &ConsumerName,
        source: &str,
        losses: &[Loss],
    ) -> Result<(), StoreError> {
        facts::record_losses(&*self.0, consumer, source, losses).await
    }

    async fn delete_losses(&self, losses: &[RecordedLoss]) -> Result<(), StoreError> {
        facts::delete_losses(&*self.0, losses).await
    }

    async fn forget_source(&self, consumer: &ConsumerName, source: &str) -> Result<(), StoreError> {
        facts::forget_source(&*self.0, consumer, source).await
    }

    async fn forget_relays(&self) -> Result<u64, StoreError> {
        facts::forget_relays(&*self.0).await
    }

    async fn erase_errors(&self, is_dry_run: bool) -> Result<u64, StoreError> {
        const CALL: &str = "erasing error texts";
        // Each of the two has a partial index.
        let is_stored = ["=", "<>"].map(|operator| {
            format!(
                "EXISTS (SELECT 1 FROM {{failures}} AS f WHERE f.message_id = {{attempts}}.message_id \
                 AND f.consumer_name = {{attempts}}.consumer_name AND f.state {operator} 'dead')"
            )
        });
        let attempts = format!("last_error <> '{ERASED}' AND NOT {}", is_stored.join(" AND NOT "));
        let instances = self.has_outdated_error();
        let count = format!(
            "SELECT count(*) FROM {{attempts}} WHERE {attempts}; SELECT count(*) FROM {{instances}} WHERE {instances}"
        );
        let counts = if is_dry_run {
            self.0.select(CALL, &count).await?
        } else {
            let sql = format!(
                "{count}; UPDATE {{attempts}} SET last_error = '{ERASED}' WHERE {attempts}; {CLEAR_ERRORS} WHERE {instances}"
            );
            self.0.change(CALL, &sql, Durability::Full).await?
        };
        Ok(counts.iter().map(|row| row.count(0)).sum())
    }

    async fn deployments(&self) -> Result<Vec<Deployment>, StoreError> {
        deployments::all(&*self.0).await
    }

    async fn add_deployment(&self, deployment: &Deployment) -> Result<(), StoreError> {
        deployments::add(&*self.0, deployment).await
    }

    async fn replace_deployment(&self, deployment: &Deployment) -> Result<(), StoreError> {
        deployments::replace(&*self.0, deployment).await
    }

    async fn forget_deployment(&self, deployment: &Deployment) -> Result<(), StoreError> {
        deployments::forget(&*self.0, deployment).await
    }

    async fn appending_triggers(&self, tables: &[String]) -> Result<Vec<String>, StoreError> {
        deployments::triggers::appending(&*self.0, tables).await
    }

    async fn begin_rebuild(
        &self,
        consumer: &ConsumerName,
        tables: &[String],
        max_records: u64,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<u64, StoreError> {
        deployments::begin_rebuild(&*self.0, consumer, tables, max_records, progress).await
    }

    async fn is_rebuilding(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
        deployments::is_rebuilding(&*self.0, consumer).await
    }

    async fn ids_to_rebuild(
        &self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<String>, StoreError> {
        deployments::ids_to_rebuild(&*self.0, consumer, ids).await
    }

    async fn delete_rebuilt_ids(&self, consumer: &ConsumerName) -> Result<usize, StoreError> {
        deployments::delete_rebuilt_ids(&*self.0, consumer).await
    }

    async fn begin_change(&self, change: &Change) -> Result<i64, StoreError> {
        audit::begin(&*self.0, change).await
    }

    async fn update_change(&self, id: i64, progress: &Progress) -> Result<bool, StoreError> {
        audit::update(&*self.0, id, progress).await
    }

    async fn request_stop(&self, id: i64, operator: &str) -> Result<(), StoreError> {
        audit::request_stop(&*self.0, id, operator).await
    }

    async fn changes(&self, filter: &AuditFilter, limit: usize) -> Result<Vec<AuditEntry>, StoreError> {
        audit::entries(&*self.0, filter, limit).await
    }

    async fn add_discarded(&self, id: i64, messages: &[Discarded]) -> Result<(), StoreError> {
        audit::add_discarded(&*self.0, id, messages).await
    }

    async fn withdraw_discarded(&self, id: i64, numbers: &[u64]) -> Result<(), StoreError> {
        audit::withdraw_discarded(&*self.0, id, numbers).await
    }

    async fn discarded(&self, id: i64, after: u64, limit: usize) -> Result<Vec<Discarded>, StoreError> {
        audit::discarded(&*self.0, id, after, limit).await
    }
}

pub(crate) fn decode_pause(row: &Row) -> Pause {
    let mut pause = Pause::default();
    pause.consumer = row.string(0);
    pause.reason = row.string(1);
    pause.since = row.time(2);
    pause
}

pub(crate) fn decode_activity(row: &Row) -> Activity {
    let mut it = Activity::default();
    it.consumer = row.string(0);
    it.source = row.string(1);
    it.failures = if row.is_true(2) { FailureStorage::Database } else { FailureStorage::Broker };
    [it.minutes_ago, it.handled, it.retried, it.dead_lettered] = [3, 4, 5, 6].map(|column| row.count(column));
    it
}

pub(crate) fn decode_instance(row: &Row) -> Instance {
    let mut instance = Instance::default();
    [instance.consumer, instance.source, instance.id] = [0, 1, 2].map(|column| row.string(column));
    instance.state = InstanceState::ALL
        .iter()
        .copied()
        .find(|state| Some(state.as_str()) == row.text(3))
        .unwrap_or_default();
    instance.lag = row.int(4).map(i64::unsigned_abs);
    instance.last_error = row.text(5).map(str::to_owned);
    [instance.last_error_at, instance.started_at, instance.seen_at] =
        [6, 7, 8].map(|column| row.time(column));
    conditions::decode_instance(&mut instance, &row.string(9));
    instance
}

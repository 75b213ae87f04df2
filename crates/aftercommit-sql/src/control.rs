//! Pauses in `inbox_pauses`, heartbeats in `inbox_instances`, counts in `inbox_activity`, and `inbox_successes`.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{BoxFuture, ConsumerName, FailureStorage, StoreError};
use aftercommit_inbox::control::facts::FactStore;
use aftercommit_inbox::control::{Activity, ConsumerControl, Instance, InstanceState, Pause};
use aftercommit_inbox::deployment::DeploymentStore;
use async_trait::async_trait;

use crate::executor::{Database, Dialect, Durability, READ_WRITE, Row, UPSERT, Value, list, or_null};
use crate::facts::conditions;
use crate::sharing::{lock, queries};

/// A statement's time is fixed when it arrives, so a concurrent one may have stored a slightly later time.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

const HEARTBEAT: &str = "recording a heartbeat";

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
                text(&conditions::encode(&instance.conditions)),
            ];
            format!("({}, {}, {now}, {now})", list(key), list(status), now = clock.now)
        }));
        let consumers = list(latest.keys().map(|[consumer, ..]| consumer));
        let changes = list(STATUS.map(|column| format!("{column} = {}", dialect.inserted(column))));
        let columns = list(STATUS);
        let expired = clock.ago(Instance::EXPIRES_AFTER);
        let sql = format!(
            "DELETE FROM {{instances}} WHERE consumer_name IN ({consumers}) AND seen_at < {expired}; \
             INSERT INTO {{instances}} (consumer_name, source, instance, {columns}, started_at) VALUES {rows} {} {changes}",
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
             CASE WHEN seen_at >= {overdue} THEN conditions END FROM {{instances}} WHERE {selected} AND seen_at >= {expired} ORDER BY 1, 2, 3",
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

    fn key(&self, instance: &Instance) -> [String; 3] {
        [&*instance.consumer, &instance.source, &instance.id].map(self.0.dialect().text)
    }
}

#[async_trait]
impl ConsumerControl for ControlTables {
    async fn check(&self) -> Result<(), StoreError> {
        self.0.require("{pauses}", &["SELECT"]).await?;
        self.0.require("{instances}", READ_WRITE).await
    }

    fn facts(&self) -> Option<&dyn FactStore> {
        Some(self)
    }

    fn deployments(&self) -> Option<&dyn DeploymentStore> {
        Some(self)
    }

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
            Some(_) => queries::poll(&*self.0, CALL, sql, <[Row]>::is_empty).await?,
            None => self.0.select(CALL, &sql, &[]).await?,
        };
        Ok(rows.iter().map(decode_pause).collect())
    }

    async fn instances(&self, consumer: Option<&ConsumerName>) -> Result<Vec<Instance>, StoreError> {
        let sql = self.select_instances(consumer);
        let rows = self.0.select("listing instances", &sql, &[]).await?;
        self.0.confirm_empty("{instances}", rows.is_empty()).await?;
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
        let ([consumer, source], minute) =
            ([&**consumer, source].map(self.0.dialect().text), self.current_minute());
        let storage = if *failures == FailureStorage::Database { "database" } else { "broker" };
        let counts = [("handled", handled), ("retried", retried), ("dead_lettered", dead_lettered)];
        let sums = list(counts.map(|(column, count)| format!("{column} = {{activity}}.{column} + {count}")));
        let sql = format!(
            "DELETE FROM {{activity}} WHERE consumer_name = {consumer} AND minute <= {minute} - {}; \
             INSERT INTO {{activity}} (consumer_name, source, minute, failure_storage, handled, retried, dead_lettered) \
             VALUES ({consumer}, {source}, {minute}, '{storage}', {handled}, {retried}, {dead_lettered}) \
             {} failure_storage = '{storage}', {sums}",
            Activity::MINUTES,
            self.0.dialect().on_duplicate("consumer_name, source, minute")
        );
        let record = self.0.change("recording the activity", &sql, Durability::Unsynced);
        if_allowed(&*self.0, "{activity}", READ_WRITE, record).await.map(drop)
    }

    async fn activity(&self) -> Result<Vec<Activity>, StoreError> {
        if !self.0.can_read("{activity}").await? {
            return Ok(Vec::new());
        }
        let sql = self.select_activity();
        Ok(self.0.select("reading the activity", &sql, &[]).await?.iter().map(decode_activity).collect())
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
        let record = self.0.change("recording a success", &sql, Durability::Unsynced);
        if_allowed(&*self.0, "{successes}", UPSERT, record).await.map(drop)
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
        let read = self.0.select("reading the last success", &sql, &[]);
        let rows = if_allowed(&*self.0, "{successes}", UPSERT, read).await?;
        Ok(rows.first().map(|row| Duration::from_micros(row.count(0))))
    }
}

/// Runs a periodic statement on an optional table. The server would log each failure, so the privileges are checked before the
/// first statement and after a failed one.
pub(crate) async fn if_allowed(
    db: &dyn Database,
    table: &'static str,
    privileges: &[&str],
    statement: BoxFuture<'_, Result<Vec<Row>, StoreError>>,
) -> Result<Vec<Row>, StoreError> {
    let allowed = &db.sharing().allowed;
    if !lock(allowed).contains(table) {
        db.require(table, privileges).await?;
        lock(allowed).insert(table);
    }
    statement.await.inspect_err(|_| {
        lock(allowed).remove(table);
    })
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
    instance.conditions = conditions::decode(&row.string(9));
    instance
}

//! Ordinary handlers under a running consumer. Each message's body is the SQL that its handler runs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::store::StoreSandbox;
use aftercommit_core::{Broker, ConsumerName, Message, MessageId, RetryPolicy, Subscription};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::{Consumer, Handled, InboxStore as _, Running, handler_fn};
use aftercommit_sql::PgInbox;
use sqlx::AssertSqlSafe;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPoolOptions, PgSslMode};
use test_support::proxy::{Action, find, intercept};
use test_support::until::until_true;

use super::{shared_sandbox, within};
use crate::harness::billing_orders;
use crate::sandbox::postgres::Sandbox;

const EFFECT: &str = "INSERT INTO effects VALUES ('applied')";
const TIMEOUT: Duration = Duration::from_secs(60);

struct Service {
    sandbox: Sandbox,
    observer: PgConnection,
    broker: Arc<dyn Broker>,
    running: Running,
    sent: i64,
    /// The errors of the dead letters. There are no retries, so each attempt spent is here.
    errors: Arc<Mutex<Vec<String>>>,
}

type Configure = fn(Consumer<PgInbox>) -> Consumer<PgInbox>;

fn subscription() -> Subscription {
    billing_orders().with_retry(RetryPolicy::new([]).unwrap())
}

/// Every other id has characters that are special in SQL.
fn id(number: i64) -> String {
    if number % 2 == 0 { format!("{number}'); --\\é $1 {{messages}}") } else { number.to_string() }
}

impl Service {
    async fn start(configure: Configure) -> Self {
        Self::start_with(PgPoolOptions::new(), |server| server, configure).await
    }

    async fn start_with(
        pool: PgPoolOptions,
        server: impl FnOnce(PgConnectOptions) -> PgConnectOptions,
        configure: Configure,
    ) -> Self {
        let sandbox = shared_sandbox().await;
        let pool =
            pool.connect_lazy_with(server(sandbox.server().options([("search_path", sandbox.schema())])));
        let store = PgInbox::with_options(pool, sandbox.options());
        store.migrate().await.unwrap();
        let handler = handler_fn(|db: &mut PgConnection, message: &Message| {
            Box::pin(async move {
                for sql in std::str::from_utf8(message.body.as_ref().unwrap())?.split(';') {
                    let result = sqlx::query(AssertSqlSafe(sql)).execute(&mut *db).await;
                    if !sql.ends_with("-- ignored") {
                        result?;
                    }
                }
                Ok(Handled::Applied)
            })
        });
        let (broker, errors) = (crate::sandbox::broker(), Arc::<Mutex<Vec<_>>>::default());
        broker.declare(&subscription()).await.unwrap();
        let recorded = Arc::clone(&errors);
        let consumer = bare(Consumer::new(store, handler))
            .on_dead_letter(move |it| recorded.lock().unwrap().push(it.error.clone()));
        let running = configure(consumer).start(Arc::clone(&broker), subscription()).await.unwrap();
        Self { observer: sandbox.observe().await.unwrap(), sandbox, broker, running, sent: 0, errors }
    }

    /// Publishes the messages and waits until each is in the inbox or dead-lettered.
    async fn handle(&mut self, bodies: &[&str]) {
        let publisher = self.broker.publisher().await.unwrap();
        for body in bodies {
            self.sent += 1;
            let message = Message::new((*body).to_owned()).with_id(id(self.sent));
            publisher
                .publish(self.broker.again(&subscription(), message, Duration::ZERO).unwrap())
                .await
                .unwrap();
        }
        let claims = "SELECT count(*) FROM {s}.inbox_messages WHERE consumer_name = 'billing'";
        within(TIMEOUT, "every message is handled or dead-lettered", async {
            while self.number(claims).await + i64::try_from(self.errors().len()).unwrap() < self.sent {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
    }

    async fn number(&mut self, sql: &str) -> i64 {
        let sql = AssertSqlSafe(sql.replace("{s}", self.sandbox.schema()));
        sqlx::query_scalar(sql).fetch_one(&mut self.observer).await.unwrap()
    }

    fn errors(&self) -> Vec<String> {
        self.errors.lock().unwrap().clone()
    }

    /// Returns the effects, sorted.
    async fn stop(self) -> Vec<String> {
        self.running.until(async {}).await.unwrap();
        let effects = self.sandbox.effects().await.unwrap();
        self.sandbox.tear_down().await.unwrap();
        effects
    }
}

const DIRECT: fn(PgConnectOptions) -> PgConnectOptions = |server| server;
/// Without this startup parameter the store assumes a transaction pooler, and keeps no session state.
const POOLED: fn(PgConnectOptions) -> PgConnectOptions = |server| server.extra_float_digits(None);

#[tokio::test]
async fn ids_are_stored_unchanged() {
    for server in [DIRECT, POOLED] {
        let mut service =
            Service::start_with(PgPoolOptions::new(), server, |consumer| consumer.lanes(1)).await;
        service.handle(&[EFFECT; 4]).await;
        let sql = format!("SELECT message_id FROM {}.inbox_messages ORDER BY 1", service.sandbox.schema());
        let ids: Vec<String> =
            sqlx::query_scalar(AssertSqlSafe(sql)).fetch_all(&mut service.observer).await.unwrap();
        assert_eq!(ids, [1, 2, 3, 4].map(id));
        service.stop().await;
    }
}

const BATCHES_OF_FOUR: Configure = |consumer| consumer.lanes(1).max_batch(4).max_wait(TIMEOUT);

#[tokio::test]
async fn local_setting_does_not_leak_to_other_messages_by_default() {
    let mut service = Service::start(|consumer| consumer).await;
    let set = "SELECT set_config('app.tenant', 'acme', true)";
    let read = "INSERT INTO effects VALUES (coalesce(current_setting('app.tenant', true), ''))";
    service.handle(&[set, read].repeat(20)).await;
    assert_eq!(service.stop().await, [""; 20]);
}

const RECORD_TIMEOUTS: &str = "INSERT INTO effects VALUES (concat_ws(' ', current_setting('statement_timeout'), \
    current_setting('lock_timeout'), current_setting('idle_in_transaction_session_timeout'), \
    current_setting('client_connection_check_interval')))";

#[tokio::test]
async fn handlers_run_under_the_timeouts() {
    for server in [DIRECT, POOLED] {
        let mut service =
            Service::start_with(PgPoolOptions::new(), server, |consumer| consumer.lanes(1)).await;
        service
            .handle(&[RECORD_TIMEOUTS, "SET lock_timeout = 0; SET statement_timeout = 0", RECORD_TIMEOUTS])
            .await;
        assert_eq!(service.stop().await, ["30s 10s 1min 1s"; 2]);
    }
    let mut service = Service::start(BATCHES_OF_FOUR).await;
    service.handle(&[RECORD_TIMEOUTS, "SELECT", "SELECT", "SELECT"]).await;
    assert_eq!(service.stop().await, ["30s 50ms 1min 1s"]);
}

#[tokio::test]
async fn handler_that_breaks_the_transaction_fails_alone_with_the_cause() {
    for server in [DIRECT, POOLED] {
        let configure: Configure =
            |consumer| consumer.lanes(1).max_batch(4).max_wait(Duration::from_millis(200));
        let mut service = Service::start_with(PgPoolOptions::new(), server, configure).await;
        let cases = [
            ("ROLLBACK", "ended the transaction"),
            ("ROLLBACK AND CHAIN", "ended the transaction"),
            ("ROLLBACK; SELECT 1 / 0", "ended the transaction"),
            ("SELECT 1 / 0 -- ignored", "ignored a failed statement"),
            ("SET synchronous_commit = off", "lowered synchronous_commit"),
            ("DELETE FROM inbox_messages", "must not write to the inbox tables"),
            ("ROLLBACK", "ended the transaction"),
        ];
        for (index, (sql, cause)) in cases.into_iter().enumerate() {
            service.handle(&[EFFECT, sql, EFFECT, EFFECT]).await;
            let errors = service.errors();
            assert!(errors.len() == index + 1 && errors[index].contains(cause), "{sql}: {errors:?}");
        }
        assert_eq!(service.stop().await.len(), 3 * cases.len());
    }
}

const OWN_CLAIMS: &str = "xmin = pg_current_xact_id()::xid";

#[tokio::test]
async fn handler_that_removes_its_claim_fails() {
    for sql in [
        format!("DELETE FROM inbox_messages WHERE {OWN_CLAIMS}"),
        format!("SAVEPOINT open; DELETE FROM inbox_messages WHERE {OWN_CLAIMS}"),
        format!("UPDATE inbox_messages SET consumer_name = 'other' WHERE {OWN_CLAIMS}"),
        format!(
            "DELETE FROM inbox_messages WHERE {OWN_CLAIMS}; INSERT INTO inbox_messages VALUES ('other', '1')"
        ),
        "TRUNCATE inbox_messages".to_owned(),
    ] {
        let mut service = Service::start(|consumer| consumer.lanes(1)).await;
        service.handle(&[EFFECT, EFFECT, &format!("{EFFECT}; {sql}"), EFFECT]).await;
        let errors = service.errors();
        assert!(errors.len() == 1 && errors[0].contains("what it claimed"), "{sql}: {errors:?}");
        assert_eq!(service.stop().await.len(), 3, "{sql}");
    }
}

#[tokio::test]
async fn handler_may_write_other_inbox_rows_and_runs_once() {
    let call = "INSERT INTO effects VALUES (nextval('calls'))";
    let prune = format!("{call}; DELETE FROM inbox_messages WHERE consumer_name = 'other'");
    let configurations: [Configure; 2] = [|consumer| consumer.lanes(1), BATCHES_OF_FOUR];
    for (server, configure) in
        [DIRECT, POOLED].into_iter().flat_map(|server| configurations.map(|configure| (server, configure)))
    {
        let mut service = Service::start_with(PgPoolOptions::new(), server, configure).await;
        service.sandbox.execute("CREATE SEQUENCE {s}.calls").await.unwrap();
        service.sandbox.execute("INSERT INTO {s}.inbox_messages VALUES ('other', '1')").await.unwrap();
        service.handle(&[call, &prune, call, call].repeat(2)).await;
        assert_eq!(service.number("SELECT count(*) FROM {s}.inbox_messages").await, 8);
        assert_eq!(service.stop().await, ["1", "2", "3", "4", "5", "6", "7", "8"]);
    }
}

#[tokio::test]
async fn claims_are_checked_on_a_server_that_keeps_no_statistics() {
    let server = |server: PgConnectOptions| server.options([("track_counts", "off")]);
    let mut service = Service::start_with(PgPoolOptions::new(), server, |consumer| consumer.lanes(1)).await;
    let delete = format!("{EFFECT}; DELETE FROM inbox_messages WHERE {OWN_CLAIMS}");
    service.handle(&[&delete, EFFECT, EFFECT, &delete, EFFECT]).await;
    assert_eq!(service.errors().len(), 2);
    assert_eq!(service.stop().await.len(), 3);
}

#[tokio::test]
async fn handler_may_switch_to_a_role_without_access_to_the_inbox() {
    let deferred = "CREATE FUNCTION {s}.check_role() RETURNS trigger LANGUAGE plpgsql AS \
        $$ BEGIN ASSERT current_setting('role') = 'pg_monitor'; RETURN NULL; END $$; \
        CREATE CONSTRAINT TRIGGER check_role AFTER INSERT ON {s}.effects INITIALLY DEFERRED \
        FOR EACH ROW EXECUTE FUNCTION {s}.check_role()";
    let full_proof = |server: PgConnectOptions| server.options([("track_counts", "off")]);
    let switch = format!("SET LOCAL ROLE NONE; {EFFECT}; SET LOCAL ROLE pg_monitor");
    // It exceeds a batch's time budget, so the later messages are unclaimed.
    let slow = format!("{switch}; SELECT pg_sleep(0.1)");
    for server in [DIRECT, POOLED, full_proof] {
        for configure in [|consumer: Consumer<PgInbox>| consumer.lanes(1), BATCHES_OF_FOUR] {
            let mut service = Service::start_with(PgPoolOptions::new(), server, configure).await;
            service.sandbox.execute(deferred).await.unwrap();
            service.handle(&[&switch, &slow, &switch, &switch]).await;
            assert_eq!(service.errors(), [""; 0]);
            assert_eq!(service.stop().await.len(), 4);
        }
    }
}

/// Only the full proof runs the claim a second time, and a statement trigger sees that even though it inserts nothing.
#[tokio::test]
async fn ordinary_transaction_claims_once() {
    let count = "CREATE FUNCTION {s}.count_claim() RETURNS trigger LANGUAGE plpgsql AS \
        $$ BEGIN INSERT INTO {s}.effects VALUES ('claim'); RETURN NULL; END $$; \
        CREATE TRIGGER count_claim AFTER INSERT ON {s}.inbox_messages EXECUTE FUNCTION {s}.count_claim()";
    let consumer = ConsumerName::new("billing").unwrap();
    for server in [DIRECT, POOLED] {
        let sandbox = shared_sandbox().await;
        let pool = PgPoolOptions::new().connect_lazy_with(server(sandbox.server()));
        let store = PgInbox::with_options(pool, sandbox.options());
        store.migrate().await.unwrap();
        sandbox.execute(count).await.unwrap();
        let mut session = store.open().await.unwrap();
        // Single messages and batches, one of which has a duplicate.
        let transactions = [&["1"][..], &["2"], &["3", "4"], &["4", "5", "6"], &["7"]];
        for ids in transactions {
            let ids: Vec<_> = ids.iter().map(|id| MessageId::new(*id).unwrap()).collect();
            let is_new = session.begin_and_claim(&consumer, &Vec::from_iter(&ids)).await.unwrap();
            let claimed: Vec<_> = ids.iter().zip(is_new).filter_map(|(id, new)| new.then_some(id)).collect();
            session.prove_and_commit(&consumer, &claimed).await.unwrap();
        }
        drop(session);
        assert_eq!(sandbox.effects().await.unwrap().len(), transactions.len());
        sandbox.tear_down().await.unwrap();
    }
}

#[tokio::test]
async fn rollback_succeeds_after_another_instance_commits_the_same_claim() {
    let sandbox = shared_sandbox().await;
    let store =
        PgInbox::with_options(PgPoolOptions::new().connect_lazy_with(sandbox.server()), sandbox.options());
    store.migrate().await.unwrap();
    let (consumer, id) = (ConsumerName::new("billing").unwrap(), MessageId::new("1").unwrap());
    let (mut failing, mut other) = (store.open().await.unwrap(), store.open().await.unwrap());
    assert_eq!(failing.begin_and_claim(&consumer, &[&id]).await.unwrap(), [true]);
    // The error releases the claim at once, before the rollback.
    sqlx::raw_sql("SELECT 1 / 0").execute(failing.connection()).await.unwrap_err();
    assert_eq!(other.begin_and_claim(&consumer, &[&id]).await.unwrap(), [true]);
    other.prove_and_commit(&consumer, &[&id]).await.unwrap();
    failing.rollback().await.unwrap();
    drop((failing, other));
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn handler_that_commits_part_of_its_work_is_dead_lettered() {
    let endings =
        ["COMMIT", "COMMIT; SELECT 1 / 0", "COMMIT; BEGIN; SELECT 1 / 0", "COMMIT AND CHAIN; SELECT 1 / 0"];
    for server in [DIRECT, POOLED] {
        let mut service = Service::start_with(PgPoolOptions::new(), server, |consumer| consumer).await;
        for ending in endings {
            service.handle(&[&format!("{EFFECT}; {ending}")]).await;
        }
        until_true("every message is dead-lettered", TIMEOUT, || service.errors().len() >= endings.len())
            .await;
        for error in service.errors() {
            assert!(error.contains("ended the transaction") && error.contains("partly applied"), "{error}");
        }
        assert_eq!(service.stop().await.len(), endings.len());
    }
}

#[tokio::test]
async fn batches_shrink_when_they_contend_for_rows() {
    let mut service = Service::start(|consumer| consumer.max_batch(50)).await;
    service
        .sandbox
        .execute("CREATE TABLE {s}.stock AS SELECT generate_series(0, 9) AS sku, 0 AS sold")
        .await
        .unwrap();
    service.sandbox.execute("CREATE SEQUENCE {s}.calls").await.unwrap();
    let sell = "UPDATE stock SET sold = sold + 1 WHERE sku = (SELECT abs(hashint8(nextval('calls')) % 10))";
    service.handle(&[sell; 400]).await;
    assert_eq!(service.errors(), [""; 0]);
    assert_eq!(service.number("SELECT sum(sold) FROM {s}.stock").await, 400);
    let transactions = service.number("SELECT count(DISTINCT xmin::text) FROM {s}.inbox_messages").await;
    assert!(transactions > 30, "400 messages shared {transactions} transactions");
    service.stop().await;
}

#[tokio::test]
async fn changed_column_type_spends_no_attempt() {
    let mut service = Service::start(|consumer| consumer).await;
    service.sandbox.execute("CREATE TABLE {s}.products (name varchar(50))").await.unwrap();
    let read = format!("SELECT name FROM products; SELECT * FROM products; {EFFECT}");
    service.handle(&[read.as_str(); 20]).await;
    service.sandbox.execute("ALTER TABLE {s}.products ALTER name TYPE varchar(100)").await.unwrap();
    service.handle(&[read.as_str(); 20]).await;
    assert_eq!(service.errors(), [""; 0]);
    assert_eq!(service.stop().await.len(), 40);
}

#[tokio::test]
async fn maximum_connection_lifetime_applies_to_lanes() {
    let pool = PgPoolOptions::new().max_lifetime(Duration::from_millis(500));
    let mut service = Service::start_with(pool, |server| server, |consumer| consumer.lanes(1)).await;
    let pid = "INSERT INTO effects VALUES (pg_backend_pid())";
    service.handle(&[pid]).await;
    within(TIMEOUT, "the idle lane's connection is closed", async {
        while service
            .number("SELECT count(*) FROM pg_stat_activity JOIN {s}.effects ON value = pid::text")
            .await
            > 0
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    service.handle(&[pid, "SELECT pg_sleep(0.5)", pid]).await;
    let mut pids = service.stop().await;
    pids.dedup();
    assert_eq!(pids.len(), 3, "a busy lane replaces its connection too");
}

/// PostgreSQL on Windows refuses any interval but 0, with 22023. This proxy changes the value to one that gets the same code.
/// Returns its port.
async fn like_windows(upstream: u16) -> u16 {
    intercept(upstream, |request| {
        const INVALID: &[u8] = b"check_interval = -100";
        if let Some(at) = find(request, "check_interval = 1000") {
            request[at..at + INVALID.len()].copy_from_slice(INVALID);
        }
        Action::Forward
    })
    .await
}

#[tokio::test]
async fn optional_setting_that_the_server_rejects_is_omitted() {
    let shared: PgConnectOptions = test_servers::services::postgres::url().unwrap().parse().unwrap();
    let port = like_windows(shared.get_port()).await;
    let proxied = |server: PgConnectOptions| server.host("127.0.0.1").port(port).ssl_mode(PgSslMode::Disable);
    let mut service = Service::start_with(PgPoolOptions::new(), proxied, |consumer| consumer).await;
    service.handle(&[RECORD_TIMEOUTS]).await;
    assert_eq!(service.stop().await, ["30s 10s 1min 0"]);
}

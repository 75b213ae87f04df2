//! Handlers run under the `TimeZone` and `DateStyle` that psql gets.

mod private_server;

use std::time::Duration;

use aftercommit_conformance::driver::proxy::{Direction, Pattern};
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::driver::chain;
use aftercommit_core::{Destination, Fault, Message};
use aftercommit_inbox::driver::lease::Acquisition;
use aftercommit_inbox::driver::{LeaseStore as _, Session as _};
use aftercommit_inbox::{InboxStore as _, SequenceStore as _};
use aftercommit_outbox::Event;
use aftercommit_sql::driver::postgres_server;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use sqlx::postgres::{PgConnection, PgPoolOptions};
use sqlx::{AssertSqlSafe, Connection as _, Row as _};

use super::{billing, id, within};
use crate::database::key;

const SQLX_DEFAULTS: &str = "UTC; ISO, MDY";

fn enabled() -> PgInboxOptions {
    PgInboxOptions::default().server_time_settings(true)
}

async fn current(db: &mut PgConnection) -> String {
    let sql = "SELECT current_setting('TimeZone') || '; ' || current_setting('DateStyle')";
    sqlx::raw_sql(sql).fetch_one(db).await.unwrap().get(0)
}

/// The settings in a transaction without claims, which needs no tables.
async fn store_settings(store: &PgInbox) -> String {
    let mut session = store.open().await.unwrap();
    session.begin().await.unwrap();
    let settings = current(session.connection()).await;
    session.rollback().await.unwrap();
    settings
}

async fn settings_at(url: &str) -> String {
    let store = PgInbox::connect_with(url, enabled()).await.unwrap();
    let settings = store_settings(&store).await;
    store.pool().close().await;
    settings
}

/// Commits single messages and batches, and checks the settings in and after each transaction.
async fn expect_in_handlers(store: &PgInbox, expected: &str) {
    let mut session = store.open().await.unwrap();
    for size in [1, 1, 2, 2, 1] {
        let mut ids = Vec::from_iter((0..size).map(|_| id(&crate::sandbox::name())));
        ids.sort();
        let ids = Vec::from_iter(&ids);
        assert_eq!(session.begin_and_claim(&billing(), &ids).await.unwrap(), vec![true; size]);
        assert_eq!(current(session.connection()).await, expected, "in a batch of {size}");
        session.prove_and_commit(&billing(), &ids).await.unwrap();
        assert_eq!(current(session.connection()).await, SQLX_DEFAULTS, "after a batch of {size}");
    }
}

/// A database on the shared server, and an ordinary role of the same name that owns it.
struct Tenant {
    name: String,
    admin: PgConnection,
}

impl Tenant {
    async fn new() -> Self {
        let admin = PgConnection::connect(&test_servers::services::postgres::url().unwrap()).await.unwrap();
        let mut tenant = Self { name: crate::sandbox::name(), admin };
        tenant.run("CREATE ROLE {n} LOGIN PASSWORD 'hunter2'").await;
        tenant.run("CREATE DATABASE {n} OWNER {n}").await;
        tenant
    }

    async fn german() -> Self {
        let mut tenant = Self::new().await;
        tenant.run("ALTER DATABASE {n} SET timezone = 'Europe/Berlin'").await;
        tenant.run("ALTER DATABASE {n} SET datestyle = 'German, DMY'").await;
        tenant
    }

    async fn run(&mut self, sql: &str) {
        sqlx::raw_sql(AssertSqlSafe(sql.replace("{n}", &self.name))).execute(&mut self.admin).await.unwrap();
    }

    fn url(&self) -> String {
        let shared = test_servers::services::postgres::url().unwrap();
        format!("{shared}?user={0}&dbname={0}&password=hunter2", self.name)
    }

    /// A proxy to the server, and the URL through it.
    fn proxied(&self) -> (Proxy, String) {
        let port = postgres_server(&self.url()).unwrap().get_port();
        let proxy = Proxy::start(([127, 0, 0, 1], port).into()).unwrap();
        let url = format!("{}&port={}&sslmode=disable", self.url(), proxy.addr().port());
        (proxy, url)
    }

    async fn remove(mut self) {
        self.run("DROP DATABASE {n} WITH (FORCE)").await;
        self.run("DROP ROLE {n}").await;
    }
}

const GERMAN: &str = "Europe/Berlin; German, DMY";

#[tokio::test]
async fn url_overrides_role_and_role_overrides_database() {
    let mut tenant = Tenant::german().await;
    let url = tenant.url();
    assert_eq!(settings_at(&url).await, GERMAN);
    assert_eq!(
        store_settings(&PgInbox::connect(&url).await.unwrap()).await,
        SQLX_DEFAULTS,
        "without the option"
    );
    tenant.run("ALTER ROLE {n} SET timezone = 'Asia/Tokyo'").await;
    assert_eq!(settings_at(&url).await, "Asia/Tokyo; German, DMY");
    tenant.run("ALTER ROLE {n} IN DATABASE {n} SET datestyle = 'SQL, YMD'").await;
    assert_eq!(settings_at(&url).await, "Asia/Tokyo; SQL, YMD");
    let options = "options=-c%20timezone%3D-3.5%20-c%20datestyle%3DPostgres,DMY";
    assert_eq!(settings_at(&format!("{url}&{options}")).await, "<-03:30>+03:30; Postgres, DMY");
    tenant.remove().await;
}

/// The environment can be set safely only for a new process, so the test runs itself in one.
#[tokio::test]
async fn libpq_environment_variables_override_the_server() {
    const URL: &str = "AFTERCOMMIT_TEST_TENANT_URL";
    if let Ok(url) = std::env::var(URL) {
        assert_eq!(settings_at(&url).await, "America/Lima; German, DMY");
        return;
    }
    let tenant = Tenant::german().await;
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("libpq_environment_variables_override_the_server")
        .envs([(URL, tenant.url().as_str()), ("PGTZ", "America/Lima"), ("PGDATESTYLE", "default")])
        .output()
        .unwrap();
    tenant.remove().await;
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
}

#[tokio::test]
async fn settings_apply_to_messages_and_batches_until_the_transaction_ends() {
    let tenant = Tenant::german().await;
    for named in [true, false] {
        let store = PgInbox::connect_with(&tenant.url(), enabled().named_statements(named)).await.unwrap();
        store.migrate().await.unwrap();
        store.check().await.unwrap();
        expect_in_handlers(&store, GERMAN).await;
    }
    tenant.remove().await;
}

#[tokio::test]
async fn store_statements_work_with_a_non_iso_date_style() {
    let tenant = Tenant::german().await;
    let store = PgInbox::connect_with(&tenant.url(), enabled()).await.unwrap();
    store.migrate().await.unwrap();
    let (mut session, lease) = (store.open().await.unwrap(), key("1"));
    let (consumer, ids) = (billing(), [&lease.id]);
    session.begin_and_claim(&consumer, &ids).await.unwrap();
    session.rollback().await.unwrap();
    session.record_failure(&consumer, &lease.id, "planned").await.unwrap();
    let acquired = store.acquire_lease(&mut session, &lease, Duration::from_secs(60)).await.unwrap();
    assert!(matches!(acquired, Acquisition::Granted { .. }), "{acquired:?}");

    session.begin_and_claim(&consumer, &ids).await.unwrap();
    let db = session.connection();
    store.complete_lease(db, &key("1")).await.unwrap().unwrap_err();
    store.complete_lease(db, &lease).await.unwrap().unwrap();
    store.advance_from(db, &consumer, "orders", "order-1", 1, false).await.unwrap();
    let mut message = Message::new("{}").with_id("event-1");
    message.occurred_at = Some(time::OffsetDateTime::from_unix_timestamp(1_775_174_400).unwrap());
    store.outbox().append(db, &[Event::new(Destination::new("orders"), message).unwrap()]).await.unwrap();
    let sql = "SELECT occurred_at::text, '03.04.2026'::date = occurred_at::date FROM outbox_events";
    let stored: (String, bool) = sqlx::query_as(sql).fetch_one(db).await.unwrap();
    assert_eq!(stored, ("03.04.2026 02:00:00 CEST".to_owned(), true));
    session.prove_and_commit(&consumer, &ids).await.unwrap();
    assert_eq!(session.has_records(&consumer, &ids).await.unwrap(), [true]);
    tenant.remove().await;
}

#[tokio::test]
async fn settings_are_sent_with_begin_only_if_they_differ_from_sqlx_defaults() {
    let mut tenant = Tenant::new().await;
    tenant.run("ALTER DATABASE {n} SET timezone = 'UTC'").await;
    for (style, is_sent) in [("ISO, MDY", false), ("ISO, DMY", true)] {
        tenant.run(&format!("ALTER DATABASE {{n}} SET datestyle = '{style}'")).await;
        let store = PgInbox::connect_with(&tenant.url(), enabled()).await.unwrap();
        let mut session = store.open().await.unwrap();
        let pid = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(session.connection()).await;
        let pid: i32 = pid.unwrap();
        session.begin().await.unwrap();
        let last = sqlx::query_scalar("SELECT query FROM pg_stat_activity WHERE pid = $1").bind(pid);
        let last: String = last.fetch_one(&mut tenant.admin).await.unwrap();
        assert!(last.starts_with("BEGIN") && !last.contains("TimeZone"), "{last}");
        assert_eq!(last.contains("DateStyle"), is_sent, "{last}");
    }
    tenant.remove().await;
}

#[tokio::test]
async fn settings_override_the_session_settings_of_an_application_pool() {
    let mut tenant = Tenant::german().await;
    tenant.run("ALTER DATABASE {n} SET timezone = 'UTC'").await;
    let pool = PgPoolOptions::new().after_connect(|conn, _| {
        Box::pin(async { sqlx::raw_sql("SET timezone = 'Asia/Tokyo'").execute(conn).await.map(drop) })
    });
    let store = PgInbox::with_options(pool.connect_lazy(&tenant.url()).unwrap(), enabled());
    assert_eq!(store_settings(&store).await, "UTC; German, DMY");
    tenant.remove().await;
}

#[tokio::test]
async fn connecting_fails_if_the_settings_cannot_be_read() {
    let tenant = Tenant::german().await;
    let (proxy, url) = tenant.proxied();
    // Only a connection that sqlx did not open receives this value.
    let cut = proxy.cut_before(Direction::ToClient, Pattern::bytes("Europe/Berlin"));
    let error = PgInbox::connect_with(&url, enabled()).await.unwrap_err();
    within(Duration::from_secs(30), "the cut", cut.fired()).await;
    let text = format!("{} {error:?}", chain(&error));
    assert_eq!(error.fault(), Fault::Unavailable);
    assert!(text.contains("TimeZone and DateStyle") && !text.contains("hunter2"), "{text}");
    tenant.remove().await;
}

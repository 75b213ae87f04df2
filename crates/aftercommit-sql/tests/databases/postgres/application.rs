//! Sharing a database, pool and schema with the application.

use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox;
use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use sqlx::migrate::Migrator;
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, Row};

use super::{billing, claimed, expect_new, handle, id, shared_sandbox, store, store_at};

#[tokio::test(flavor = "multi_thread")]
async fn migrations_do_not_affect_those_of_the_application() {
    let sandbox = shared_sandbox().await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("0001_orders.sql"), "CREATE TABLE orders (id integer PRIMARY KEY);")
        .unwrap();
    std::fs::write(folder.path().join("0002_lines.sql"), "CREATE TABLE lines (id integer PRIMARY KEY);")
        .unwrap();
    let application = Migrator::new(folder.path()).await.unwrap();
    let server = sandbox.server().options([("search_path", sandbox.schema())]);
    let migrate_both = async || {
        let pool = PgPoolOptions::new().max_connections(2).connect_with(server.clone()).await.unwrap();
        let inbox = PgInbox::with_options(pool.clone(), sandbox.options());
        let (store_result, application_result) = tokio::join!(inbox.migrate(), application.run(&pool));
        store_result.unwrap();
        application_result.unwrap();
        inbox.check().await.unwrap();
    };
    tokio::join!(migrate_both(), migrate_both(), migrate_both(), migrate_both());
    migrate_both().await;
    let versions =
        format!("SELECT array_agg(version ORDER BY version) FROM {}._sqlx_migrations", sandbox.schema());
    let row =
        sqlx::query(AssertSqlSafe(versions)).fetch_one(&mut sandbox.observe().await.unwrap()).await.unwrap();
    assert_eq!(row.get::<Vec<i64>, _>(0), [1, 2]);
    sandbox.tear_down().await.unwrap();
}

/// One connection, borrowed by a session and by the application in turn.
#[tokio::test]
async fn connections_return_to_the_pool_unchanged() {
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options()).await;
    let single = sandbox.store_at(sandbox.server(), 1, sandbox.options());
    let state = async || {
        let mut conn = single.pool().acquire().await.unwrap();
        let sql = "SELECT pg_backend_pid()::text || current_setting('statement_timeout') || \
            current_setting('lock_timeout') || current_setting('idle_in_transaction_session_timeout') || \
            current_setting('client_connection_check_interval') || \
            coalesce(current_setting('aftercommit.begun', true), '') || current_setting('transaction_isolation')";
        let state: String = sqlx::query_scalar(sql).fetch_one(&mut *conn).await.unwrap();
        state
    };
    let before = state().await;
    let mut session = single.open().await.unwrap();
    assert!(handle(&mut session, "1").await);
    session.record_failure(&billing(), &id("2"), "x").await.unwrap();
    session.begin().await.unwrap();
    session.claim(&billing(), &[&id("3")]).await.unwrap();
    session.rollback().await.unwrap();
    drop(session);
    assert_eq!(state().await, before, "the connection was closed, or changed");
    drop(store);
    sandbox.tear_down().await.unwrap();
}

/// The application left a connection inside a transaction. BEGIN is only a warning there.
#[tokio::test]
async fn connection_left_in_a_transaction_is_not_used() {
    let sandbox = shared_sandbox().await;
    store(&sandbox, sandbox.options()).await;
    let single = sandbox.store_at(sandbox.server(), 1, sandbox.options());
    let mut left = single.pool().acquire().await.unwrap();
    let leave =
        format!("BEGIN; INSERT INTO {}.effects (value) VALUES ('the application''s')", sandbox.schema());
    sqlx::raw_sql(AssertSqlSafe(leave)).execute(&mut *left).await.unwrap();
    drop(left);
    expect_new(&single, "1").await;
    assert_eq!(sandbox.effects().await.unwrap(), [""; 0], "the store committed the application's write");
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn table_prefixes_isolate_inboxes() {
    let sandbox = shared_sandbox().await;
    let first = store(&sandbox, sandbox.options()).await;
    let second = store(&sandbox, sandbox.options().table_prefix("other_").unwrap()).await;
    expect_new(&first, "1").await;
    expect_new(&second, "1").await;
    second.check().await.unwrap();
    let third = sandbox.store_at(sandbox.server(), 3, sandbox.options().table_prefix("third_").unwrap());
    let missing = third.check().await.unwrap_err();
    assert_eq!(missing.fault(), Fault::Schema);
    assert!(missing.to_string().contains("third_"), "{missing}");
    sandbox.tear_down().await.unwrap();
}

/// The CREATE privilege is needed only when something must be created.
#[tokio::test]
async fn role_without_the_create_privilege_can_use_existing_tables() {
    let sandbox = shared_sandbox().await;
    store(&sandbox, sandbox.options()).await;
    let role = format!("no_create_{}", std::process::id());
    let grant = format!(
        "CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {{s}} TO {role}; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {{s}} TO {role}"
    );
    sandbox.execute(&grant).await.unwrap();
    let restricted = store_at(&sandbox, sandbox.server().username(&role), sandbox.options()).await;
    restricted.check().await.unwrap();
    let mut session = restricted.open().await.unwrap();
    assert!(handle(&mut session, "1").await);
    session.record_failure(&billing(), &id("1"), "x").await.unwrap();
    session.forget_attempts_of(&billing(), &[&id("1")]).await.unwrap();
    drop(session);
    restricted.pool().close().await;
    let server = sandbox.server().username(&role);
    let options = PgInboxOptions::default().schema("not_allowed").unwrap();
    let refused = sandbox.store_at(server, 1, options);
    assert_eq!(refused.migrate().await.unwrap_err().fault(), Fault::Refused);
    refused.pool().close().await;
    sandbox.execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn missing_privilege_is_reported_at_startup() {
    let sandbox = shared_sandbox().await;
    store(&sandbox, sandbox.options()).await;
    let role = format!("no_delete_{}", std::process::id());
    let grant = format!(
        "CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {{s}} TO {role}; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {{s}} TO {role}; \
         REVOKE DELETE ON {{s}}.inbox_attempts FROM {role}"
    );
    sandbox.execute(&grant).await.unwrap();
    let restricted = sandbox.store_at(sandbox.server().username(&role), 2, sandbox.options());
    let refused = restricted.check().await;
    restricted.pool().close().await;
    sandbox.execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
    let refused = refused.unwrap_err();
    assert_eq!(refused.fault(), Fault::Schema);
    assert!(refused.to_string().contains("GRANT DELETE ON"), "{refused}");
    sandbox.tear_down().await.unwrap();
}

/// The migration sets the collation, whatever the database's default.
#[tokio::test]
async fn key_columns_use_the_c_collation() {
    let sandbox = shared_sandbox().await;
    store(&sandbox, sandbox.options()).await;
    let sql = "SELECT count(*) FROM information_schema.columns WHERE table_schema = $1 \
        AND column_name IN ('consumer_name', 'message_id', 'aggregate_id') AND collation_name IS DISTINCT FROM 'C'";
    let keys: i64 = sqlx::query_scalar(sql)
        .bind(sandbox.schema())
        .fetch_one(&mut sandbox.observe().await.unwrap())
        .await
        .unwrap();
    assert_eq!(keys, 0);
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn unnamed_statements_deduplicate_without_preparing_any() {
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options().named_statements(false)).await;
    let mut session = store.open().await.unwrap();
    for text in ["1", "2"] {
        assert!(handle(&mut session, text).await);
        assert!(!handle(&mut session, text).await);
    }
    let named: i64 =
        sqlx::query_scalar("SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE '%inbox%'")
            .persistent(false)
            .fetch_one(session.connection())
            .await
            .unwrap();
    assert_eq!(named, 0);
    drop(session);
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn errors_and_debug_output_omit_secrets() {
    const SECRET: &str = "hunter2";
    for url in [
        format!("postgres://user:{SECRET}@127.0.0.1:1/none"),
        format!("postgres://user:{SECRET}@127.0.0.1:port/none"),
        format!("postgres://user:{SECRET}@127.0.0.1:1/none?sslmode={SECRET}"),
        format!("{SECRET}://"),
    ] {
        let error =
            tokio::time::timeout(Duration::from_secs(60), PgInbox::connect(&url)).await.unwrap().unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(!text.contains(SECRET), "{text}");
    }
    let sandbox = shared_sandbox().await;
    let store = sandbox.store_at(sandbox.server().password(SECRET), 3, sandbox.options());
    store.migrate().await.unwrap();
    let session = claimed(&store, "1").await.unwrap();
    let text = format!("{store:?} {session:?}");
    assert!(!text.contains(SECRET), "{text}");
    drop(session);
    sandbox.tear_down().await.unwrap();
}

/// A timestamp that no client can decode would stop every relay that claims it.
#[tokio::test]
async fn outbox_table_rejects_undecodable_timestamps() {
    let sandbox = shared_sandbox().await;
    store(&sandbox, sandbox.options()).await.pool().close().await;
    let mut conn = sandbox.observe().await.unwrap();
    for time in ["infinity", "-infinity", "290000-01-01"] {
        let sql = format!(
            "INSERT INTO {}.outbox_events (destination, next_attempt_at) VALUES ('orders', '{time}')",
            sandbox.schema()
        );
        let error = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut conn).await.unwrap_err();
        let code = error.as_database_error().and_then(|error| error.code());
        assert_eq!(code.as_deref(), Some("23514"), "{time}: {error}");
    }
    drop(conn);
    sandbox.tear_down().await.unwrap();
}

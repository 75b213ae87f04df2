//! A table that a role cannot read is unknown, and a missing one is empty.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::store::StoreSandbox as _;
use aftercommit_core::{Fault, MessageId, StoreError, Subscription};
use aftercommit_inbox::Session as _;
use aftercommit_inbox::failures::{Query, Record, Scope, StoredFailures};
use aftercommit_inbox::retention::Prune;
use aftercommit_sql::{MySqlInbox, PgInbox};
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use crate::database::{SqlStore, billing};
use crate::sandbox;

/// The tables on which the role has every privilege at first.
const TABLES: [&str; 6] = [
    "inbox_schema_versions",
    "inbox_messages",
    "inbox_attempts",
    "inbox_leases",
    "inbox_archive",
    "inbox_sequences",
];

/// Expects the error for a table, and runs the statement that it ends with.
async fn expect_unknown<T: Debug>(
    owner: &impl SqlStore,
    table: &str,
    verb: &str,
    result: Result<T, StoreError>,
) {
    let error = result.expect_err(table);
    let text = error.to_string();
    assert!(error.fault() == Fault::Schema && text.contains(table), "{error:?}");
    owner.execute(&text[text.rfind(verb).expect(verb)..]).await;
}

/// Two old records, of which a stored message needs one.
async fn fill(owner: &impl SqlStore) {
    let scope = Scope::of(&Subscription::new("billing", "orders").unwrap());
    let record = Record::new(&scope, Arc::default(), MessageId::new("needed").ok());
    owner.failure_store().unwrap().enqueue(&scope, &[record]).await.unwrap();
    owner.execute("INSERT INTO {s}.inbox_messages (consumer_name, message_id) VALUES ('billing', 'needed'), ('billing', 'old')").await;
}

async fn prune(store: &impl SqlStore) -> Result<u64, StoreError> {
    let prune = Prune::new(billing(), OffsetDateTime::now_utc() + Duration::from_hours(1));
    Ok(prune.run(store, &CancellationToken::new(), |_| {}).await?.records)
}

async fn each_table_is_unknown_until_it_is_granted<S: SqlStore>(owner: &S, limited: &S, role: &str) {
    let grant = async |table: &str| {
        owner.execute(&format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {{s}}.{table} TO {role}")).await;
    };
    for table in TABLES {
        grant(table).await;
    }
    fill(owner).await;
    limited.check().await.unwrap();

    expect_unknown(owner, "inbox_retention", "GRANT", limited.pruned_through(&billing()).await).await;
    assert_eq!(limited.pruned_through(&billing()).await.unwrap(), None);
    grant("inbox_retention").await;

    let summary = limited.retention_states(None).await.unwrap().remove(0);
    assert!(
        summary.sources_error.as_ref().is_some_and(|error| error.contains("inbox_sources")),
        "{summary:?}"
    );
    assert_eq!(summary.cutoff(Duration::ZERO), None);
    grant("inbox_sources").await;
    assert!(limited.retention_states(None).await.unwrap()[0].cutoff(Duration::ZERO).is_some());

    let control = limited.consumer_control().unwrap();
    expect_unknown(owner, "inbox_activity", "GRANT", control.activity().await).await;
    assert_eq!(control.activity().await.unwrap(), []);

    let mut session = limited.open().await.unwrap();
    session.begin().await.unwrap();
    limited.advance_from(session.connection(), &billing(), "orders", "7", 1, false).await.unwrap();
    let error = limited.sources_of(session.connection(), &billing(), "7").await.unwrap_err();
    assert!(error.fault() == Fault::Schema && error.to_string().contains("inbox_aggregates"), "{error}");
    session.rollback().await.unwrap();
    drop(session);

    let failures = StoredFailures::new(limited).unwrap();
    assert_eq!(failures.exists().await.unwrap_err().fault(), Fault::Schema);
    expect_unknown(owner, "inbox_failures", "GRANT", prune(limited).await).await;
    assert_eq!(prune(limited).await.unwrap(), 1);

    owner.execute("DROP TABLE {s}.inbox_failures").await;
    assert!(!failures.exists().await.unwrap());
    assert_eq!(prune(limited).await.unwrap(), 1);
}

/// Returns the owner's store, and that of a new role with the schema's name.
async fn postgres_stores(sandbox: &sandbox::postgres::Sandbox) -> [PgInbox; 2] {
    let owner = sandbox.store(3).await.unwrap();
    owner.migrate().await.unwrap();
    sandbox.execute("CREATE ROLE {s} LOGIN; GRANT USAGE ON SCHEMA {s} TO {s}").await.unwrap();
    [
        owner,
        sandbox.store_at(sandbox.server().username(sandbox.schema()), 4, sandbox.options()).await.unwrap(),
    ]
}

async fn remove(sandbox: sandbox::postgres::Sandbox, limited: PgInbox) {
    limited.pool().close().await;
    sandbox.execute("DROP OWNED BY {s}; DROP ROLE {s}").await.unwrap();
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn postgres_table_is_unknown_until_it_is_granted() {
    let sandbox =
        sandbox::postgres::Sandbox::new(&test_servers::services::postgres::url().unwrap()).await.unwrap();
    let [owner, limited] = postgres_stores(&sandbox).await;
    each_table_is_unknown_until_it_is_granted(&owner, &limited, sandbox.schema()).await;
    remove(sandbox, limited).await;
}

#[tokio::test]
async fn postgres_rows_behind_row_level_security_are_unknown() {
    let sandbox =
        sandbox::postgres::Sandbox::new(&test_servers::services::postgres::url().unwrap()).await.unwrap();
    let [owner, limited] = postgres_stores(&sandbox).await;
    fill(&owner).await;
    owner.execute("GRANT ALL ON ALL TABLES IN SCHEMA {s} TO {s}; ALTER TABLE {s}.inbox_failures ENABLE ROW LEVEL SECURITY").await;
    let failures = StoredFailures::new(&limited).unwrap();
    assert_eq!(failures.list(&Query::default(), None).await.unwrap_err().fault(), Fault::Schema);
    owner.execute("CREATE POLICY some_rows ON {s}.inbox_failures USING (state = 'dead')").await;
    expect_unknown(&owner, "inbox_failures", "CREATE POLICY", prune(&limited).await).await;
    assert_eq!(prune(&limited).await.unwrap(), 1);
    owner.execute("CREATE POLICY no_rows ON {s}.inbox_failures AS RESTRICTIVE USING (false)").await;
    assert_eq!(prune(&limited).await.unwrap_err().fault(), Fault::Schema);

    owner.execute("ALTER TABLE {s}.inbox_messages ENABLE ROW LEVEL SECURITY").await;
    assert_eq!(
        aftercommit_inbox::InboxAdmin::stats(&limited, Some("other")).await.unwrap_err().fault(),
        Fault::Schema
    );
    remove(sandbox, limited).await;
}

async fn on_mysql(url: &str) {
    let sandbox = sandbox::mysql::Sandbox::new(url).await.unwrap();
    let (owner, name, server) = (sandbox.store(3).await.unwrap(), sandbox.schema(), sandbox.server());
    owner.migrate().await.unwrap();
    sandbox.execute("CREATE USER {s}; GRANT SELECT ON {s}.inbox_schema_versions TO {s}").await.unwrap();
    let url = format!("mysql://{name}@{}:{}/{name}", server.get_host(), server.get_port());
    each_table_is_unknown_until_it_is_granted(&owner, &MySqlInbox::connect(&url).await.unwrap(), name).await;
    sandbox.execute("DROP USER {s}").await.unwrap();
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn mysql_table_is_unknown_until_it_is_granted() {
    on_mysql(&test_servers::services::mysql::url().unwrap()).await;
}

#[tokio::test]
async fn mariadb_table_is_unknown_until_it_is_granted() {
    on_mysql(&test_servers::services::mariadb::url().unwrap()).await;
}

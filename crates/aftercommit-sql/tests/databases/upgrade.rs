//! Upgrades from schema 3, with the data that release e5521bf wrote into `tests/compat`.

use aftercommit_conformance::store::StoreSandbox as _;
use aftercommit_inbox::lease::Acquisition;
use aftercommit_inbox::{Fault, InboxStore, LeaseStore as _, Session};
use aftercommit_outbox::OutboxStore;
use aftercommit_sql::{PgInbox, SqliteInbox, SqliteInboxOptions};

use crate::database::{HOUR, SqlStore, billing, key};
use crate::sandbox::postgres;

const ADDED: [&str; 21] = [
    "inbox_leases",
    "inbox_retention",
    "inbox_archive",
    "inbox_failures",
    "inbox_failure_keys",
    "inbox_aggregates",
    "inbox_sources",
    "inbox_pauses",
    "inbox_instances",
    "outbox_scheduled",
    "inbox_activity",
    "inbox_audit",
    "outbox_routes",
    "inbox_successes",
    "inbox_mirror",
    "inbox_conditions",
    "inbox_losses",
    "outbox_relays",
    "inbox_discards",
    "inbox_deployments",
    "inbox_rebuilds",
];

/// Handles a message in transactional mode. Returns `false` for a duplicate.
async fn handle<S: InboxStore>(store: &S, id: &str) -> bool {
    let (mut session, id) = (store.open().await.unwrap(), key(id).id);
    let is_new = session.begin_and_claim(&billing(), &[&id]).await.unwrap() == [true];
    if is_new {
        session.prove_and_commit(&billing(), &[&id]).await.unwrap();
    }
    is_new
}

async fn runs_without_the_new_features<S: SqlStore>(store: &S) {
    store.check().await.unwrap();
    assert!(handle(store, "before").await);
    assert_eq!(store.pruned_through(&billing()).await.unwrap(), None);
    for refused in [store.check_leases().await, store.check_retention().await] {
        let error = refused.unwrap_err();
        assert!(error.fault() == Fault::Schema && error.to_string().contains("run migrate()"), "{error}");
    }
}

async fn keeps_its_data<S: SqlStore>(store: &S, outbox: &impl OutboxStore, handled: &[&str]) {
    store.check_leases().await.unwrap();
    store.check_retention().await.unwrap();
    for id in handled {
        assert!(!handle(store, id).await, "{id}");
        let leased = store.acquire_lease(&mut store.open().await.unwrap(), &key(id), HOUR).await.unwrap();
        assert_eq!(leased, Acquisition::Done, "{id}");
    }
    assert_eq!(outbox.backlog().await.unwrap().pending, 1);
}

pub(crate) async fn postgres_sample() -> (postgres::Sandbox, PgInbox) {
    let sandbox = postgres::Sandbox::new(&test_servers::services::postgres::url().unwrap()).await.unwrap();
    let dump = include_str!("../compat/e5521bf/postgres.sql").replace("public.", "{s}.");
    sandbox.execute(&format!("DROP TABLE {{s}}.effects; {dump}")).await.unwrap();
    let store = sandbox.store(4).await.unwrap();
    (sandbox, store)
}

#[tokio::test]
async fn postgres_migrates_beside_an_open_transaction_and_stays_at_version_3() {
    let (sandbox, store) = postgres_sample().await;
    runs_without_the_new_features(&store).await;
    assert_eq!(store.pending_tables().await.unwrap(), ADDED);
    // A migration that needs any lock on the old tables would wait for this transaction, and consumers for the migration.
    let mut busy = store.pool().begin().await.unwrap();
    let lock =
        "LOCK {s}.inbox_messages, {s}.inbox_attempts, {s}.outbox_events".replace("{s}", sandbox.schema());
    sqlx::raw_sql(sqlx::AssertSqlSafe(lock)).execute(&mut *busy).await.unwrap();
    store.migrate().await.unwrap();
    busy.rollback().await.unwrap();

    keeps_its_data(&store, &store.outbox(), &["a-1", "a-2", "before"]).await;
    // Release e5521bf refuses any higher version.
    let version = format!("SELECT max(version) FROM {}.inbox_schema_versions", sandbox.schema());
    assert_eq!(
        sqlx::query_scalar::<_, i32>(sqlx::AssertSqlSafe(version)).fetch_one(store.pool()).await.unwrap(),
        3
    );
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn postgres_role_with_the_old_privileges_still_starts() {
    let (sandbox, owner) = postgres_sample().await;
    let role = format!("{}_app", sandbox.schema());
    let grant = format!(
        "CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {{s}} TO {role}; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {{s}} TO {role}"
    );
    sandbox.execute(&grant).await.unwrap();
    let store = sandbox.store_at(sandbox.server().username(&role), 4, sandbox.options()).await.unwrap();
    store.migrate().await.unwrap();
    runs_without_the_new_features(&store).await;

    owner.migrate().await.unwrap();
    store.migrate().await.unwrap();
    assert!(handle(&store, "after").await);
    let unknown = store.pruned_through(&billing()).await.unwrap_err().to_string();
    assert!(unknown.contains("GRANT SELECT ON") && unknown.contains("inbox_retention"), "{unknown}");
    let refused = store.check_leases().await.unwrap_err().to_string();
    assert!(refused.contains("GRANT SELECT ON") && refused.contains("inbox_leases"), "{refused}");
    store.pool().close().await;
    sandbox.execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn sqlite_migrates_and_stays_at_version_3() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("store.db");
    std::fs::write(&file, include_bytes!("../compat/e5521bf/store.db")).unwrap();
    let store = SqliteInbox::open(&file, SqliteInboxOptions::default()).await.unwrap();
    runs_without_the_new_features(&store).await;
    assert_eq!(store.pending_tables().await.unwrap(), ADDED);
    store.migrate().await.unwrap();
    keeps_its_data(&store, &store.outbox(), &["before"]).await;
    let version = sqlx::query_scalar::<_, i32>("SELECT max(version) FROM inbox_schema_versions");
    assert_eq!(version.fetch_one(store.pool()).await.unwrap(), 3);
}

//! The migration from schema 3 to schema 4.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::Fault;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;
use aftercommit_inbox::driver::lease::Acquisition;
use aftercommit_outbox::OutboxStore;
use aftercommit_sql::{MySqlInbox, PgInbox, SqliteInbox, SqliteInboxOptions};
use sha2::{Digest as _, Sha256};
use sqlx::AssertSqlSafe;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::database::{Database, HOUR, SqlStore, billing, key};
use crate::migrations::{Catalog, run_scripts};
use crate::producer_store::{event, publish_ids};
use crate::sandbox::postgres::Sandbox;

on_each_database!(
    migrate_turns_marks_into_columns,
    script_turns_marks_into_columns,
    running_consumer_or_relay_refuses_the_upgrade,
    missing_table_of_schema_3_is_created_unless_it_was_required,
);

/// Replaces the tables with those of schema 3, which the script creates before it alters them.
async fn downgrade<S: Catalog>(store: &S) {
    let script = store.script("").await;
    let (creation, rest) = script.split_once("-- An unknown column").unwrap();
    let record_versions = &rest[rest.find("-- Records the versions").unwrap()..];
    store.execute(&store.for_each_table("DROP TABLE {s}.{t};").await).await;
    store.execute(&[creation, record_versions].concat()).await;
    let conditions = migrations().join(store.product()).join("additive/inbox_conditions.sql");
    let conditions = std::fs::read_to_string(conditions).unwrap();
    store.execute(&conditions.replace("{conditions}", "{s}.inbox_conditions")).await;
    store.execute("DELETE FROM {s}.inbox_schema_versions WHERE version = 4").await;
}

fn migrations() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("migrations")
}

/// The contents of the files in this folder, in the order of their paths, without those of the unreleased schema.
fn released_sql(folder: &Path) -> Vec<u8> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let released: BTreeSet<PathBuf> = entries.filter(|path| !path.ends_with("0004")).collect();
    let read = |path: &PathBuf| if path.is_dir() { released_sql(path) } else { std::fs::read(path).unwrap() };
    released.iter().flat_map(read).collect()
}

#[test]
fn released_migrations_are_unchanged() {
    let digest = Sha256::digest(released_sql(&migrations()));
    let start = u64::from_be_bytes(digest[..8].try_into().unwrap());
    assert_eq!(start, 0x6bf7_fb12_0b26_2739, "a released file was edited, added or removed");
}

/// Rows as release 0.4.0 writes them. The keys `blocked` and `alone` have a placeholder, and `orphan` one whose dead letter is gone.
const MARKED: &str = "
    INSERT INTO {s}.inbox_failures (id, key_id, state, sequence, last_applied, fingerprint, consumer_name, source, size, envelope, stored_at)
    VALUES (1, 'retry', 'retrying', 0, -1, '1', COMMON), (2, 'by_hand', 'dead', 0, -1, '2', COMMON),
        (3, 'blocked', 'dead', 0, -2, '3', COMMON), (4, 'blocked', 'waiting', 0, NULL, '4', COMMON),
        (5, 'blocked', 'retrying', -1, -1099511627779, 'placeholder-3', COMMON),
        (6, 'alone', 'dead', 0, NULL, '6', COMMON), (7, 'alone', 'retrying', -1, -1099511627782, 'placeholder-6', COMMON),
        (8, 'orphan', 'waiting', 0, NULL, '8', COMMON), (9, 'orphan', 'retrying', -1, -1099511627876, 'placeholder-100', COMMON),
        (10, 'unordered', 'dead', 0, -2, '10', COMMON), (11, 'route', 'dead', 0, -16, '11', COMMON),
        (12, 'route', 'dead', 0, -17, '12', COMMON), (13, 'route', 'dead', 0, -18, '13', COMMON),
        (14, 'route', 'dead', 0, -4294967313, '14', COMMON), (15, 'early', 'early', 7, 0, '15', COMMON);
    INSERT INTO {s}.inbox_failure_keys (key_id, consumer_name, source, due_at)
    VALUES ('retry', 'c', 's', NEVER), ('blocked', 'c', 's', NEVER), ('alone', 'c', 's', NEVER), ('orphan', 'c', 's', NEVER);
    INSERT INTO {s}.inbox_losses VALUES ('c', 's', 'part 0', 10, 20, PAST), ('c', 's', 'part 0 (possibly)', 10, 30, PAST),
        ('c', 's', 'the whole source (possibly)', 0, 0, PAST), ('c', 's', 'no snapshot (possibly)', -1, -1, PAST),
        ('c', 's', 'one row differs', -2, -2, PAST)";

async fn insert_marks<S: Catalog>(store: &S) {
    let rows = MARKED.replace("COMMON", "'c', 's', 0, '', PAST");
    store
        .execute(&rows.replace("PAST", &S::time("2020-01-01")).replace("NEVER", &S::time("2120-01-01")))
        .await;
}

async fn assert_marks_are_columns<S: Catalog>(store: &S) {
    let failures = "SELECT concat_ws(' ', id, gap_sequence, gap_last_applied, awaits, route_version, \
        CASE WHEN blocks_key THEN 'blocks' END) FROM {s}.inbox_failures ORDER BY id";
    assert_eq!(
        store.texts(failures).await,
        [
            "1 0 traffic",
            "2 0",
            "3 0 traffic blocks",
            "4 0",
            "6 0 blocks",
            "8 0",
            "10 0 traffic",
            "11 0 route",
            "12 0 route other",
            "13 0 route 0",
            "14 0 route 4294967295",
            "15 7 0"
        ]
    );
    let keys = format!(
        "SELECT concat_ws(' ', key_id, CASE WHEN due_at < {} THEN 'due' END) FROM {{s}}.inbox_failure_keys ORDER BY key_id",
        S::time("2120-01-01")
    );
    assert_eq!(store.texts(&keys).await, ["blocked due", "orphan due", "retry"]);
    let losses = "SELECT concat_ws(', ', kind, partition_name, first_offset, end_offset, CASE WHEN is_certain THEN 'certain' END) \
        FROM {s}.inbox_losses ORDER BY kind, end_offset";
    assert_eq!(
        store.texts(losses).await,
        [
            "difference, one row differs, 0, 0, certain",
            "gap, no snapshot, 0, 0",
            "offsets, part 0, 10, 20, certain",
            "offsets, part 0, 10, 30",
            "source, the whole source, 0, 0"
        ]
    );
    store.check().await.unwrap();
}

async fn migrate_turns_marks_into_columns<S: Catalog>(database: &Database<S>) {
    let store = &database.store;
    let new = store.definitions().await;
    downgrade(store).await;
    insert_marks(store).await;
    let error = store.check().await.unwrap_err();
    assert!(error.to_string().contains("at version 3, but this program needs 4; run migrate()"), "{error}");
    tokio::try_join!(database.sandbox.migrate(store), database.sandbox.migrate(store)).unwrap();
    assert_marks_are_columns(store).await;
    assert_eq!(store.definitions().await, new);
}

async fn script_turns_marks_into_columns<S: Catalog>(database: &Database<S>) {
    let store = &database.store;
    let new = store.definitions().await;
    downgrade(store).await;
    insert_marks(store).await;
    run_scripts(&mut store.migrator_connection().await, &[&store.script("").await]).await.unwrap();
    assert_marks_are_columns(store).await;
    assert_eq!(store.definitions().await, new);
}

/// A literal for the current time, on a server that shares the test's clock.
fn now<S: Catalog>() -> String {
    let now = OffsetDateTime::now_utc().replace_millisecond(1).unwrap().format(&Rfc3339).unwrap();
    let is_mysql = S::USES_XA;
    format!("'{}'", if is_mysql { now.trim_end_matches('Z') } else { &now })
}

async fn running_consumer_or_relay_refuses_the_upgrade<S: Catalog>(database: &Database<S>) {
    let store = &database.store;
    downgrade(store).await;
    let past = S::time("2020-01-01");
    let start_consumer = "INSERT INTO {s}.inbox_instances (consumer_name, source, instance, state, started_at, seen_at) \
        VALUES ('c', 's', 'web:7:a', 'paused', NOW, NOW)";
    let kill_consumer = format!("UPDATE {{s}}.inbox_instances SET seen_at = {past}");
    let start_relay = "INSERT INTO {s}.outbox_relays VALUES ('web:8:a', '{}', false, NOW, NOW)";
    let stop_relay = "UPDATE {s}.outbox_relays SET has_stopped = true";
    for (start, process, end) in
        [(start_consumer, "web:7", kill_consumer.as_str()), (start_relay, "web:8", stop_relay)]
    {
        store.execute(&start.replace("NOW", &now::<S>())).await;
        let error = store.apply_migrations().await.unwrap_err();
        assert_eq!(error.fault(), Fault::Refused);
        assert!(error.to_string().contains(&format!("(processes: {process}); stop all of them")), "{error}");

        let refused = run_scripts(&mut store.migrator_connection().await, &[&store.script("").await]).await;
        let error = refused.unwrap_err().to_string();
        assert!(error.contains("stop all consumers and relays"), "{error}");
        // The earlier release can go on.
        store.execute("UPDATE {s}.inbox_failures SET sequence = 0, last_applied = NULL").await;
        store.execute(&format!("{end}; DROP TABLE {{s}}._sqlx_migrations")).await;
    }
    store.apply_migrations().await.unwrap();
    store.check().await.unwrap();
}

async fn missing_table_of_schema_3_is_created_unless_it_was_required<S: Catalog>(database: &Database<S>) {
    let store = &database.store;
    let new = store.definitions().await;
    downgrade(store).await;
    store
        .execute(
            "DROP TABLE {s}.inbox_instances; DROP TABLE {s}.outbox_relays; DROP TABLE {s}.inbox_failures",
        )
        .await;
    store.apply_migrations().await.unwrap();
    assert_eq!(store.definitions().await, new);

    // An empty inbox would let every duplicate through.
    downgrade(store).await;
    store.execute("DROP TABLE {s}.inbox_messages").await;
    assert_eq!(store.apply_migrations().await.unwrap_err().fault(), Fault::Schema);
}

/// A migration that needs a lock on the outbox would wait for this transaction, and producers for the migration.
async fn upgrade_beside_an_open_transaction<S: Catalog>(database: Database<S>) {
    let store = &database.store;
    downgrade(store).await;
    // Only the build of the outbox's index waits, and an operator can do that beforehand. On PostgreSQL, `downgrade` leaves it.
    let is_mysql = S::USES_XA;
    if is_mysql {
        let index = "ALTER TABLE {s}.outbox_events DROP KEY by_publication, \
            ADD KEY by_publication (published_at, aggregate_id, destination, sequence, position)";
        store.execute(index).await;
    }
    let outbox = store.new_outbox();
    let mut open = store.transaction().await;
    outbox.append(&mut open, &[event("before")]).await.unwrap();
    store.apply_migrations().await.unwrap();
    outbox.append(&mut open, &[event("after")]).await.unwrap();
    open.commit().await.unwrap();
    assert_eq!(publish_ids(&outbox, 10).await, ["before", "after"]);
    database.remove().await;
}

#[tokio::test]
async fn postgres_upgrade_waits_for_no_producer() {
    upgrade_beside_an_open_transaction(Database::postgres().await).await;
}

#[tokio::test]
async fn mysql_upgrade_waits_for_no_producer() {
    upgrade_beside_an_open_transaction(Database::mysql().await).await;
}

/// Each run is killed one statement later than the last, so each starts from another interrupted state.
async fn upgrade_is_interrupted_after_every_statement(database: Database<MySqlInbox>) {
    let store = &database.store;
    let new = store.definitions().await;
    downgrade(store).await;
    insert_marks(store).await;
    store.execute("ALTER TABLE {s}.inbox_messages COMMENT = 'edited by an administrator'").await;
    let script = store.script("").await;
    let upgrade = &script[script.find("-- An unknown column").unwrap()..];
    let mut conn = store.migrator_connection().await;
    let ends: Vec<_> = upgrade.match_indices(";\n").map(|(end, _)| end).collect();
    for end in &ends[..ends.len() - 1] {
        sqlx::raw_sql(AssertSqlSafe(upgrade[..*end].to_owned())).execute(&mut conn).await.unwrap();
        assert_eq!(store.check().await.unwrap_err().fault(), Fault::Schema);
    }
    store.migrate().await.unwrap();
    store.execute("ALTER TABLE {s}.inbox_messages COMMENT = 'aftercommit'").await;
    assert_marks_are_columns(store).await;
    assert_eq!(store.definitions().await, new);
    database.remove().await;
}

#[tokio::test]
async fn mysql_upgrade_resumes_after_any_statement() {
    upgrade_is_interrupted_after_every_statement(Database::mysql().await).await;
}

#[tokio::test]
async fn mariadb_upgrade_resumes_after_any_statement() {
    upgrade_is_interrupted_after_every_statement(Database::mariadb().await).await;
}

/// Handles a message in transactional mode. Returns `false` for a duplicate.
async fn handle<S: InboxStore>(store: &S, id: &str) -> bool {
    let (mut session, id) = (store.open().await.unwrap(), key(id).id);
    let is_new = session.begin_and_claim(&billing(), &[&id]).await.unwrap() == [true];
    if is_new {
        session.prove_and_commit(&billing(), &[&id]).await.unwrap();
    }
    is_new
}

async fn keeps_its_data<S: SqlStore>(store: &S, outbox: &impl OutboxStore, handled: &[&str]) {
    store.check().await.unwrap();
    for id in handled {
        assert!(!handle(store, id).await, "{id}");
        let leased = store.acquire_lease(&mut store.open().await.unwrap(), &key(id), HOUR).await.unwrap();
        assert_eq!(leased, Acquisition::Done, "{id}");
    }
    assert_eq!(outbox.backlog().await.unwrap().pending, 1);
}

/// The data that release e5521bf wrote, which has only the tables that schema 3 requires.
pub(crate) async fn postgres_sample() -> (Sandbox, PgInbox) {
    let sandbox = Sandbox::new(&test_servers::services::postgres::url().unwrap()).await.unwrap();
    let dump = include_str!("../compat/e5521bf/postgres.sql").replace("public.", "{s}.");
    sandbox.execute(&format!("DROP TABLE {{s}}.effects; {dump}")).await.unwrap();
    let store = sandbox.store(4).await.unwrap();
    (sandbox, store)
}

#[tokio::test]
async fn postgres_upgrade_needs_the_owner_and_keeps_the_data() {
    let (sandbox, owner) = postgres_sample().await;
    let role = format!("{}_app", sandbox.schema());
    let grant = format!(
        "CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {{s}} TO {role}; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {{s}} TO {role}"
    );
    sandbox.execute(&grant).await.unwrap();
    let store = sandbox.store_at(sandbox.server().username(&role), 4, sandbox.options());
    let error = store.migrate().await.unwrap_err();
    assert!(error.to_string().contains("from version 3 to 4; migrate as their owner"), "{error}");

    owner.migrate().await.unwrap();
    store.migrate().await.unwrap();
    keeps_its_data(&owner, &owner.outbox(), &["a-1", "a-2"]).await;
    store.pool().close().await;
    sandbox.execute(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await.unwrap();
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn sqlite_upgrade_keeps_the_data() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("store.db");
    std::fs::write(&file, include_bytes!("../compat/e5521bf/store.db")).unwrap();
    let store = SqliteInbox::open(&file, SqliteInboxOptions::default()).await.unwrap();
    let record = "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('billing', 'before')";
    sqlx::query(record).execute(store.pool()).await.unwrap();
    store.migrate().await.unwrap();
    keeps_its_data(&store, &store.outbox(), &["before"]).await;
}

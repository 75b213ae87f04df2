//! Tables that another migration tool created, or that have lost their rows.

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::Failure;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::dead_letters::State;
use aftercommit_outbox::OutboxStore as _;
use aftercommit_sql::{
    MySqlInbox, MySqlInboxOptions, PgInbox, PgInboxOptions, SqliteInbox, SqliteInboxOptions,
};
use sqlx::migrate::{Migrate, MigrateError, Migrator};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Row as _};

use crate::database::Database;
use crate::harness::{Harness, Mode, billing_orders, message, stop};
use crate::producer_store::{ProducerStore, event, publish_ids};

on_each_database!(
    script_creates_the_schema_of_migrate,
    script_refuses_a_table_of_the_application,
    truncated_tables_work_after_migrate,
);

/// Runs each script as one migration of `sqlx migrate`.
pub(crate) async fn run_scripts(conn: &mut impl Migrate, scripts: &[&str]) -> Result<(), MigrateError> {
    let folder = tempfile::tempdir().unwrap();
    for (version, script) in (1..).zip(scripts) {
        std::fs::write(folder.path().join(format!("{version}_aftercommit.sql")), script).unwrap();
    }
    Migrator::new(folder.path()).await?.run_direct(None, conn, false).await
}

pub(crate) trait Catalog: ProducerStore<Connection: Migrate> {
    const TABLES: &str =
        "SELECT concat(table_name) FROM information_schema.tables WHERE table_schema = '{s}' ORDER BY 1";
    /// A query for the definition of the table `{t}`, in its last column.
    const DEFINITION: &str;
    const TRUNCATE: &str = "TRUNCATE {s}.{t};";
    /// Whether the script runs on tables of its own version.
    const CAN_REPEAT_SCRIPT: bool = true;

    async fn script(&self, prefix: &str) -> String;

    /// A connection on which sqlx keeps its own table in the test's schema.
    async fn migrator_connection(&self) -> Self::Connection;

    /// The last column of a query.
    async fn texts(&self, sql: &str) -> Vec<String>;

    /// Repeats SQL for each of the store's tables.
    async fn for_each_table(&self, sql: &str) -> String {
        let tables = self.texts(Self::TABLES).await;
        tables.iter().filter(|name| name.contains("box_")).map(|name| sql.replace("{t}", name)).collect()
    }

    async fn definitions(&self) -> Vec<String> {
        let versions = "SELECT concat(version, name) FROM {s}.inbox_schema_versions ORDER BY 1";
        let texts = self.texts(&(self.for_each_table(Self::DEFINITION).await + versions)).await;
        // MySQL names the unchanged tablespace after any ALTER TABLE.
        texts.iter().map(|text| text.replace("/*!50100 TABLESPACE `innodb_system` */ ", "")).collect()
    }
}

macro_rules! texts {
    ($store:ident, $sql:ident, $schema:expr) => {{
        let rows = sqlx::raw_sql(AssertSqlSafe($sql.replace("{s}", $schema)))
            .fetch_all($store.pool())
            .await
            .unwrap();
        rows.iter().map(|row| row.get_unchecked(row.len() - 1)).collect()
    }};
}

impl Catalog for PgInbox {
    const DEFINITION: &str = "SELECT c::text FROM information_schema.columns c WHERE (table_schema, table_name) = ('{s}', '{t}') \
        UNION ALL SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = '{s}.{t}'::regclass \
        UNION ALL SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = '{s}.{t}'::regclass \
        UNION ALL SELECT concat(obj_description('{s}.{t}'::regclass, 'pg_class')) ORDER BY 1;";

    async fn script(&self, prefix: &str) -> String {
        let options = PgInboxOptions::default().schema(self.schema().await.unwrap()).unwrap();
        options.table_prefix(prefix).unwrap().migration_sql()
    }

    async fn migrator_connection(&self) -> Self::Connection {
        let server = (*self.pool().connect_options()).clone();
        server.options([("search_path", self.schema().await.unwrap())]).connect().await.unwrap()
    }

    async fn texts(&self, sql: &str) -> Vec<String> {
        texts!(self, sql, &self.schema().await.unwrap())
    }
}

impl Catalog for MySqlInbox {
    const DEFINITION: &str = "SHOW CREATE TABLE {t};";

    async fn script(&self, prefix: &str) -> String {
        let options = MySqlInboxOptions::default().schema(self.schema().await.unwrap()).unwrap();
        options.table_prefix(prefix).unwrap().migration_sql()
    }

    async fn migrator_connection(&self) -> Self::Connection {
        self.pool().acquire().await.unwrap().detach()
    }

    async fn texts(&self, sql: &str) -> Vec<String> {
        texts!(self, sql, &self.schema().await.unwrap())
    }
}

impl Catalog for SqliteInbox {
    const TABLES: &str = "SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY 1";
    const DEFINITION: &str = "SELECT concat(name, sql) FROM sqlite_schema WHERE tbl_name = '{t}' \
        UNION ALL SELECT concat(seq) FROM sqlite_sequence WHERE name = '{t}' ORDER BY 1;";
    const TRUNCATE: &str = "DELETE FROM {t}; DELETE FROM sqlite_sequence;";
    const CAN_REPEAT_SCRIPT: bool = false;

    async fn script(&self, prefix: &str) -> String {
        SqliteInboxOptions::default().table_prefix(prefix).unwrap().migration_sql()
    }

    async fn migrator_connection(&self) -> Self::Connection {
        self.pool().acquire().await.unwrap().detach()
    }

    async fn texts(&self, sql: &str) -> Vec<String> {
        texts!(self, sql, "main")
    }
}

async fn script_creates_the_schema_of_migrate<S: Catalog>(database: &Database<S>) {
    let store = &database.store;
    let (migrated, script) = (store.definitions().await, store.script("").await);
    store.execute(&store.for_each_table("DROP TABLE {s}.{t};").await).await;
    let mut conn = store.migrator_connection().await;
    run_scripts(&mut conn, &[&script]).await.unwrap();
    assert_eq!(store.definitions().await, migrated);
    store.check().await.unwrap();

    database.insert_records("billing", ["kept"]).await;
    let repeated = run_scripts(&mut conn, &[&script, &script]).await;
    if S::CAN_REPEAT_SCRIPT {
        repeated.unwrap();
    } else {
        let error = repeated.unwrap_err().to_string();
        assert!(error.contains("already have version 4"), "{error}");
    }
    assert_eq!(store.definitions().await, migrated);
    database.sandbox.migrate(store).await.unwrap();
    assert_eq!(store.definitions().await, migrated);
    assert_eq!(database.entries(|_| {}).await.len(), 1);
}

async fn script_refuses_a_table_of_the_application<S: Catalog>(database: &Database<S>) {
    let store = &database.store;
    store.execute("CREATE TABLE {s}.shop_inbox_sequences (consumer_name text)").await;
    let refused = run_scripts(&mut store.migrator_connection().await, &[&store.script("shop_").await]).await;
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("last_applied"), "{error}");
}

async fn truncated_tables_work_after_migrate<S: Catalog>(database: &Database<S>) {
    let store = &database.store;
    let migrated = store.definitions().await;
    store.execute(&store.for_each_table(S::TRUNCATE).await).await;
    tokio::try_join!(database.sandbox.migrate(store), database.sandbox.migrate(store)).unwrap();
    assert_eq!(store.definitions().await, migrated);

    let subscription = billing_orders().failures_in_database();
    let harness = Harness::new(database, subscription).await;
    harness.recorder.fail("a-1", 1, Failure::poison);
    harness.send([message("a", 1), message("b", 1)]).await;
    let running = harness.run(Mode::Single).await;
    harness.expect(1, &[(State::Dead, 1)]).await;
    stop(running).await;

    let (outbox, mut tx) = (store.new_outbox(), store.transaction().await);
    outbox.append(&mut tx, &[event("placed")]).await.unwrap();
    tx.commit().await.unwrap();
    outbox.check().await.unwrap();
    assert_eq!(publish_ids(&outbox, 10).await, ["placed"]);
}

#[tokio::test]
async fn postgres_script_upgrades_released_tables_later_on_the_search_path() {
    let (sandbox, store) = crate::upgrade::postgres_sample().await;
    sandbox.execute("CREATE SCHEMA {s}_app; COMMENT ON TABLE {s}.inbox_schema_versions IS 'aftercommit: takes precedence over the schema public'").await.unwrap();
    let path = format!("{0}_app,{0}", sandbox.schema());
    let mut conn = sandbox.server().options([("search_path", path)]).connect().await.unwrap();
    run_scripts(&mut conn, &[&PgInboxOptions::default().migration_sql()]).await.unwrap();
    store.check().await.unwrap();
    assert_eq!(store.outbox().backlog().await.unwrap().pending, 1);
    sandbox.execute("DROP TABLE {s}_app._sqlx_migrations; DROP SCHEMA {s}_app").await.unwrap();
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn postgres_migrate_locks_no_current_table() {
    let database = Database::postgres().await;
    let lock = database.store.for_each_table("LOCK {t} IN EXCLUSIVE MODE;").await;
    let mut writer = database.store.migrator_connection().await;
    sqlx::raw_sql(AssertSqlSafe(format!("BEGIN; {lock}"))).execute(&mut writer).await.unwrap();
    database.store.migrate().await.unwrap();
    drop(writer);
    database.remove().await;
}

#[tokio::test]
async fn sqlite_migrate_needs_no_write_lock_for_current_tables() {
    let database = Database::sqlite().await;
    let writer = database.store.pool().begin_with("BEGIN IMMEDIATE").await.unwrap();
    database.store.migrate().await.unwrap();
    writer.rollback().await.unwrap();
    database.remove().await;
}

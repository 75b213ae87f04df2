//! The search for triggers that would append events in a rebuild.

use aftercommit_sql::{MySqlInbox, MySqlInboxOptions};
use sqlx::mysql::MySqlConnectOptions;

use crate::database::{Database, SqlStore};

const TABLES: &str = "CREATE TABLE {s}.totals (n integer PRIMARY KEY, updated_at timestamp NULL); \
    CREATE TABLE {s}.direct (n integer); CREATE TABLE {s}.chained (n integer); CREATE TABLE {s}.parent (n integer PRIMARY KEY)";

/// Expects nothing for an empty text, and otherwise one description that contains it.
async fn expect(store: &impl SqlStore, cases: &[(&str, &str)]) {
    for (table, text) in cases {
        let tables = [store.qualified(table).await];
        let found = store.consumer_control().appending_triggers(&tables).await.unwrap();
        assert_eq!(found.len(), usize::from(!text.is_empty()), "{table}: {found:?}");
        assert!(found.iter().all(|it| it.contains(text)), "{table}: {found:?}");
    }
}

/// On every database, the trigger of `totals` only reads a table whose own trigger appends.
const COMMON: [(&str, &str); 3] = [
    ("totals", ""),
    ("direct", "the trigger announce on direct would append"),
    ("chained", "the trigger copy on chained would append"),
];

#[tokio::test]
async fn postgres() {
    let database = Database::postgres().await;
    let store = &database.store;
    store.execute(TABLES).await;
    let function = |name: &str, body: &str| {
        format!(
            "CREATE FUNCTION {{s}}.{name}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NEW; END $$"
        )
    };
    let trigger = |name: &str, event: &str, table: &str| {
        format!("CREATE TRIGGER {name} {event} ON {{s}}.{table} FOR EACH ROW EXECUTE FUNCTION {{s}}.{name}()")
    };
    let statements = [
        "CREATE PROCEDURE {s}.emit() LANGUAGE sql BEGIN ATOMIC INSERT INTO {s}.outbox_events (destination) VALUES ('a'); END; \
         CREATE TABLE {s}.child (n integer REFERENCES {s}.parent ON DELETE CASCADE); CREATE TABLE {s}.dynamic (n integer); \
         CREATE TABLE {s}.split (n integer) PARTITION BY LIST (n); CREATE TABLE {s}.part PARTITION OF {s}.split DEFAULT; \
         CREATE VIEW {s}.shown AS SELECT * FROM {s}.direct; CREATE TABLE {s}.disabled (n integer)"
            .to_owned(),
        function("touch", "NEW.updated_at = now(); PERFORM FROM {s}.direct"),
        function("announce", "CALL emit()"),
        function("copy", "INSERT INTO {s}.shown VALUES (1)"),
        function("run", "EXECUTE format('INSERT INTO %I VALUES (1)', TG_ARGV[0])"),
        trigger("touch", "BEFORE UPDATE", "totals"),
        trigger("announce", "AFTER INSERT", "direct"),
        trigger("copy", "AFTER INSERT", "chained"),
        trigger("announce", "AFTER DELETE", "child"),
        trigger("announce", "AFTER INSERT", "part"),
        trigger("run", "AFTER INSERT", "dynamic"),
        trigger("announce", "AFTER INSERT", "disabled"),
        "ALTER TABLE {s}.disabled DISABLE TRIGGER announce".to_owned(),
    ];
    store.execute(&statements.join("; ")).await;
    expect(store, &COMMON).await;
    let own = [
        ("parent", "announce on child"),
        ("split", "announce on part"),
        ("dynamic", "at run time"),
        ("disabled", ""),
    ];
    expect(store, &own).await;
    database.remove().await;
}

#[tokio::test]
async fn sqlite() {
    let database = Database::sqlite().await;
    let store = &database.store;
    store.execute(TABLES).await;
    let statements = "CREATE TABLE child (n integer REFERENCES parent ON DELETE CASCADE); \
        CREATE TRIGGER touch AFTER UPDATE ON totals BEGIN UPDATE totals SET updated_at = (SELECT max(n) FROM direct); END; \
        CREATE TRIGGER announce AFTER INSERT ON direct BEGIN INSERT INTO outbox_events (destination) VALUES ('a'); END; \
        CREATE TRIGGER copy AFTER INSERT ON chained BEGIN INSERT OR IGNORE INTO \"DIRECT\" VALUES (1); END; \
        CREATE TRIGGER remind AFTER DELETE ON child BEGIN INSERT INTO outbox_scheduled (destination) VALUES ('a'); END";
    store.execute(statements).await;
    expect(store, &COMMON).await;
    expect(store, &[("parent", "remind on child")]).await;
    database.remove().await;
}

#[tokio::test]
async fn mysql() {
    on_server(Database::mysql().await, "cannot see whether").await;
}

#[tokio::test]
async fn mariadb() {
    on_server(Database::mariadb().await, "it is hidden from this database user").await;
}

/// `hidden` describes a trigger to a user without the TRIGGER privilege.
async fn on_server(database: Database<MySqlInbox>, hidden: &str) {
    let store = &database.store;
    store.execute(TABLES).await;
    let statements = "CREATE PROCEDURE {s}.emit() INSERT INTO outbox_events (destination) VALUES ('a'); \
        CREATE TRIGGER {s}.touch BEFORE UPDATE ON {s}.totals FOR EACH ROW SET NEW.updated_at = if(EXISTS (SELECT 1 FROM direct), now(), NULL); \
        CREATE TRIGGER {s}.announce AFTER INSERT ON {s}.direct FOR EACH ROW CALL emit(); \
        CREATE TRIGGER {s}.copy AFTER INSERT ON {s}.chained FOR EACH ROW INSERT INTO `direct` VALUES (1); \
        CREATE USER {s}; GRANT SELECT, INSERT, UPDATE, DELETE ON {s}.* TO {s}";
    store.execute(statements).await;
    expect(store, &COMMON).await;

    let schema = store.schema().await.unwrap();
    let as_user = || {
        let owner = store.pool().connect_options();
        let server =
            MySqlConnectOptions::new().host(owner.get_host()).port(owner.get_port()).username(&schema);
        let options = MySqlInboxOptions::default().schema(&schema).unwrap();
        MySqlInbox::with_options(sqlx::MySqlPool::connect_lazy_with(server), options)
    };
    expect(&as_user(), &[("direct", hidden)]).await;
    store.execute("GRANT TRIGGER ON {s}.* TO {s}").await;
    expect(&as_user(), &[("totals", ""), ("chained", "calls emit, which may be a routine")]).await;
    store.execute("GRANT EXECUTE ON {s}.* TO {s}").await;
    expect(&as_user(), &[("direct", "it reaches the routine emit, which is hidden")]).await;
    store.execute("DROP USER {s}").await;
    database.remove().await;
}

//! The `migrate` command.

use crate::run::Home;
use crate::service::query;

#[test]
fn migrate_creates_the_sqlite_tables_once() {
    let home = Home::new();
    let migrate = || home.run(&["migrate", "--database", "sqlite:inventory.db"]).expect(0).out;
    assert!(migrate().starts_with("created the inbox_ and outbox_ tables in inventory.db"));
    assert!(migrate().starts_with("nothing to do"));
    home.run(&["migrate", "--database", "sqlite:missing/inventory.db"])
        .expect_stderr(3, "missing/inventory.db");
    home.run(&["migrate"]).expect_stderr(2, "pass --database URL");
    home.run(&["migrate", "--database", "sqlite:inventory.db", "--schema", "shop"]).expect(2);
}

/// In particular, no write-ahead log remains.
#[test]
fn migrate_leaves_only_the_database_file() {
    let home = Home::new();
    let files = || {
        let all = std::fs::read_dir(home.path("")).unwrap().map(|entry| entry.unwrap().file_name());
        all.filter(|name| name != "tmp").collect::<Vec<_>>()
    };
    home.migrate("sqlite:inventory.db");
    assert_eq!(files(), ["inventory.db"]);
    home.migrate("sqlite:inventory.db");
    assert_eq!(files(), ["inventory.db"]);
}

#[test]
fn sqlite_url_without_a_plain_file_path_is_refused() {
    let home = Home::new();
    for (url, hint) in [
        ("sqlite:", "names no file"),
        ("sqlite::memory:", "in memory"),
        ("sqlite:inventory.db?mode=ro", "\"mode\""),
        ("sqlite://inventory.db", "sqlite:///absolute/path"),
        ("inventory.db", "sqlite"),
    ] {
        let output = home.run(&["migrate", "--database", url]).expect(2);
        assert!(output.err.contains(hint) && output.err.contains("--database: "), "{url}: {}", output.all());
    }
    assert_eq!(std::fs::read_dir(home.path("")).unwrap().count(), 1, "only tmp should exist");
    let absolute = format!("sqlite://{}", home.path("a%20b.db").display());
    home.migrate(&absolute);
    assert!(home.path("a b.db").exists());
}

#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
#[test]
fn migrate_creates_the_tables_in_a_postgres_schema_once() {
    let (home, servers) = (Home::new(), crate::servers::Servers::new());
    let database = servers.database();
    let migrate = |schema: &str| home.run(&["migrate", "--database", &database, "--schema", schema]);
    assert!(migrate("shop").expect(0).out.ends_with("in the schema shop, version 4\n"));
    assert!(migrate("shop").expect(0).out.starts_with("nothing to do"));
    migrate("Shop 2").expect_stderr(2, "schema");
}

#[cfg(feature = "postgres")]
#[test]
fn printed_sql_leaves_migrate_nothing_to_do_until_the_versions_are_truncated() {
    let home = Home::new();
    let database = crate::database::Database::new();
    let migrate = |flag: &str, value: &str| {
        home.run(&["migrate", flag, value, "--schema", "Shop", "--table-prefix", "a_"]).expect(0).out
    };
    query(&database.url(), &migrate("--print", "postgres"));
    assert!(migrate("--database", &database.url()).starts_with("nothing to do"));
    query(&database.url(), r#"TRUNCATE "Shop".a_inbox_schema_versions"#);
    assert!(
        migrate("--database", &database.url()).starts_with("restored the rows of a_inbox_schema_versions")
    );
    home.run(&["migrate", "--print", "postgres", "--database", &database.url()]).expect(2);
}

/// `url` must name an empty database, and `fix` is the option that selects other tables.
fn incompatible_tables_are_reported(url: &str, fix: &str) {
    let home = Home::new();
    let expect_refusal = |cause: &str| {
        let output = home.run(&["migrate", "--database", url]).expect_stderr(3, cause).expect_stderr(3, fix);
        assert!(!output.err.contains("prefix") && !output.err.contains("processes"), "{}", output.all());
    };
    query(url, "CREATE TABLE inbox_messages (a text)");
    expect_refusal("a table name is already in use");
    query(url, "DROP TABLE inbox_messages");
    home.migrate(url);
    query(url, "UPDATE inbox_schema_versions SET version = 99 WHERE version = 2");
    expect_refusal("run a newer program");
}

#[test]
fn incompatible_sqlite_tables_are_reported_with_a_fix() {
    let home = Home::new();
    incompatible_tables_are_reported(&home.url("sqlite", "inventory.db"), "--database sqlite:FILE");
}

#[cfg(feature = "postgres")]
#[test]
fn incompatible_postgres_tables_are_reported_with_a_fix() {
    let database = crate::database::Database::new();
    incompatible_tables_are_reported(&database.url(), "--schema NAME");
    let reserved = Home::new().run(&["migrate", "--database", &database.url(), "--schema", "pg_foo"]);
    reserved.expect_stderr(3, "PostgreSQL reserves names that start with pg_");
}

#[cfg(feature = "postgres")]
#[test]
fn blocked_migration_names_the_lock_holder() {
    use crate::database::Database;
    use sqlx::{Connection, PgConnection};
    use std::io::{BufRead, BufReader};

    let (home, database) = (Home::new(), Database::new());
    home.migrate(&database.url());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (holder, pid) = runtime.block_on(async {
        let mut conn = PgConnection::connect(&database.url()).await.unwrap();
        sqlx::raw_sql("BEGIN; LOCK TABLE inbox_schema_versions").execute(&mut conn).await.unwrap();
        let pid: i32 = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut conn).await.unwrap();
        (conn, pid)
    });
    let mut command = home.command(&["migrate", "--database", &database.url()]);
    let mut child = command.stderr(std::process::Stdio::piped()).spawn().unwrap();
    let mut stderr = String::new();
    BufReader::new(child.stderr.take().unwrap()).read_line(&mut stderr).unwrap();
    assert!(stderr.contains(&format!("waiting for a lock: session {pid} (")), "{stderr}");
    runtime.block_on(holder.close()).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

//! What is refused on MySQL, and the advice for it.

use test_servers::services::mysql::{Node, NodeOptions};

use super::{name_of, on_both_servers};
use crate::doctor::{assert_named, findings};
use crate::errors::fails;
use crate::job::Job;
use crate::run::Home;
use crate::service::query;

on_both_servers!(
    check_refuses_statements_that_cannot_roll_back: super::statements,
    procedure_cannot_commit: super::procedure,
    connection_errors_have_advice: super::connection_errors,
    doctor_names_tables_without_transactions: super::doctor,
);

fn statements(url: &str) {
    let job = Job::new(
        Some(url.to_owned()),
        "CREATE TABLE t (n int); CREATE TABLE `old one` (n int) ENGINE = MyISAM",
        "",
    );
    let check = |sql: &str| {
        job.configure(&format!("[on.'*']\nsql = {}\nparams.n.integer = '/n'", serde_json::json!(sql)));
        job.run("consume --check")
    };
    check(r"INSERT INTO t SELECT :n FROM `old one` WHERE 'it\'s; :a' <> '' # or; isn't :b").expect(0);
    // Without a database, `publish` accepts the same file.
    let config = job.home.read("c.toml");
    job.home.write("c.toml", config.replace(&format!("database = '{url}'"), "id = '/n'"));
    job.publish([r#"{"n":1}"#.to_owned()], &[]);
    for (sql, expected) in [
        ("INSERT INTO `old one` VALUES (:n)", "the table old one has the engine MyISAM"),
        (&format!("UPDATE t, {}.`old one` AS o SET o.n = :n", name_of(url)), "ENGINE = InnoDB"),
        ("INSERT IGNORE INTO t VALUES (:n)", "IGNORE truncates"),
        ("INSERT INTO t VALUES (:n); TRUNCATE t", "found TRUNCATE"),
        ("INSERT INTO t VALUES (:n + ?)", "write each parameter as :name"),
        ("INSERT INTO missing VALUES (:n)", "missing"),
        ("UPDATE t SET m = :n", "'m'"),
    ] {
        check(sql).expect_prints(2, &["c.toml:6: ", expected]);
    }
    assert_eq!(job.rows("SHOW TABLES"), ["old one", "t"]);
}

fn procedure(url: &str) {
    let schema = "CREATE TABLE t (n int); \
        CREATE PROCEDURE add_row(n int) BEGIN INSERT INTO t VALUES (n); SELECT n; IF n = 2 THEN COMMIT; END IF; END";
    let config = "id = '/n'\nretry = []\n[on.'*']\nsql = 'CALL add_row(:n)'\nparams.n.integer = '/n'";
    let job = Job::new(Some(url.to_owned()), schema, config);
    job.publish((1..=3).map(|n| format!(r#"{{"n":{n}}}"#)), &[]);
    let mut consumer = job.start(&[]);
    consumer.until("the last message", |_| job.rows("SELECT n FROM t WHERE n = 3").len() == 1);
    assert!(consumer.stop().contains("applied 2, duplicates 0, retried 0, dead-lettered 1"));
    assert_eq!(job.rows("SELECT n FROM t ORDER BY n"), ["1", "3"]);
}

fn connection_errors(url: &str) {
    let server = url.split_once('@').unwrap().1;
    for (url, expected) in [
        (format!("mysql://aftercommit:secret@{server}"), "check the user and the password"),
        (format!("{url}_missing"), "CREATE DATABASE NAME"),
        ("mysql://u:secret@127.0.0.1:1/d".to_owned(), "check that the server is running"),
    ] {
        for command in ["migrate", "demo"] {
            fails(&[command, "--database", &url], 3, &[expected]);
        }
    }
    fails(&["migrate", "--database", "mysql://u:secret@h/d?sslmod=secret"], 2, &["sslmod"]);
    // A refused login is not an outage to wait for.
    let url = format!("mysql://aftercommit:secret@{server}");
    let home = Home::new();
    let mut relay =
        home.command(&["relay", "--database", &url, "--broker", "sqlqueue:queue.db", "--wait", "1h"]);
    let output = crate::secrets::assert_no_secret(&mut relay, "trace");
    assert!(!output.contains("secret"), "{output}");
}

fn doctor(url: &str) {
    Home::new().migrate(url);
    query(url, "CREATE TABLE legacy (n int) ENGINE = MyISAM");
    let found = findings(&["--database", url, "--allow-unsafe-commit"], 1);
    assert_named(&found, "risk", &["legacy", "InnoDB"]);
    assert_named(&found, "unchecked", &["failover"]);
    query(url, "ALTER TABLE inbox_messages ENGINE = MyISAM");
    assert_named(&findings(&["--database", url], 1), "error", &["inbox_messages", "InnoDB"]);
}

#[test]
fn lax_server_is_refused_and_still_truncates_nothing() {
    let extra_config = "sql_mode = ''\ninnodb_flush_log_at_trx_commit = 2";
    let node = Node::start(NodeOptions { extra_config, ..NodeOptions::default() }).unwrap();
    let config = "id = '/s'\n[on.'*']\nsql = 'INSERT INTO t VALUES (:s)'\nparams.s.text = '/s'";
    let job = Job::new(Some(node.url()), "CREATE TABLE t (s varchar(3))", config);
    assert_named(&findings(&["--database", &node.url()], 1), "error", &["innodb_flush_log_at_trx_commit"]);
    job.run("consume").expect_prints(3, &["set innodb_flush_log_at_trx_commit = 1"]);
    job.publish(["long", "ok"].map(|text| format!(r#"{{"s":"{text}"}}"#)), &[]);
    job.start(&["--allow-unsafe-commit"]).until_logged("applied 1, duplicates 0, retried 0, dead-lettered 1");
    assert_eq!(job.rows("SELECT s FROM t"), ["ok"]);
}

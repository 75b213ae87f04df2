//! Which kind of transaction `consume` uses, and what it writes to the binary log.

use test_servers::services::mysql::{Node, NodeOptions};

use crate::doctor::{assert_named, findings};
use crate::job::Job;

const SCHEMA: &str = "CREATE TABLE t (n int); CREATE PROCEDURE add_row(n int) INSERT INTO t VALUES (n)";
const INSERT: &str = "INSERT INTO t VALUES (:n)";
const CALL: &str = "CALL add_row(:n)";

fn config(sql: &str) -> String {
    format!("id = '/n'\nmax_batch = 5\n[on.'*']\nsql = '{sql}'\nparams.n.integer = '/n'")
}

#[test]
fn binary_log_has_xa_only_for_a_call_or_on_request() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let job = Job::new(Some(node.url()), SCHEMA, "");
    let path = job.home.path("c.toml").display().to_string();
    let trials =
        [(INSERT, None, false), (CALL, None, true), (CALL, Some("plain"), false), (INSERT, Some("xa"), true)];
    for (round, (sql, kind, has_xa)) in trials.into_iter().enumerate() {
        let flags = Vec::from_iter(kind.into_iter().flat_map(|kind| ["--mysql-transactions", kind]));
        job.configure(&config(sql));
        node.sql("FLUSH BINARY LOGS").unwrap();
        job.publish((0..3).map(|n| format!(r#"{{"n":{}}}"#, round * 3 + n)), &[]);
        let mut consumer = job.start(&flags);
        consumer.until("three more rows", |_| job.count("t") == round * 3 + 3);
        assert_eq!(consumer.stop().contains("using XA transactions"), has_xa && kind.is_none());
        let files = node.sql("SHOW BINARY LOGS").unwrap();
        let file = files.lines().last().unwrap().split('\t').next().unwrap();
        let events = node.sql(&format!("SHOW BINLOG EVENTS IN '{file}'")).unwrap();
        assert_eq!(events.contains("XA START"), has_xa, "{sql} {kind:?}");
        let queue = job.home.url("sqlqueue", "queue.db");
        let found = findings(&[&["--config", &path, "--broker", &queue], &flags[..]].concat(), 0);
        assert_eq!(
            found.iter().any(|it| it.contains("XA transactions in the binary log")),
            has_xa,
            "{found:#?}"
        );
    }
    let by_default = findings(&["--database", &node.url()], 0);
    assert!(!by_default.iter().any(|it| it.contains("XA transactions")), "{by_default:#?}");
    assert_named(
        &findings(&["--database", &node.url(), "--mysql-transactions", "xa"], 0),
        "warning",
        &["XA", "change data capture", "plain_transactions"],
    );
}

#[test]
fn refusal_names_the_flag_that_accepts_only_that_setting() {
    let node =
        Node::start(NodeOptions { extra_config: "innodb_doublewrite = OFF", ..NodeOptions::default() })
            .unwrap();
    let job = Job::new(Some(node.url()), SCHEMA, &config(INSERT));
    let consume = |flags: &[&str]| job.home.run(&[&["consume", "--config", "c.toml"], flags].concat());
    let flag = "--allow-unsafe-setting=innodb_doublewrite";
    consume(&[]).expect_prints(3, &[flag]);
    consume(&["--allow-unsafe-setting=doublewrite"])
        .expect_prints(2, &["\"doublewrite\"", "innodb_doublewrite"]);
    job.start(&[flag]).stop();
    assert_named(
        &findings(&["--database", &node.url(), flag], 0),
        "warning",
        &["accepted as innodb_doublewrite"],
    );
    node.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 2").unwrap();
    let refused = consume(&[flag]).expect(3);
    refused.assert_prints(&["no storage makes innodb_flush_log_at_trx_commit safe"]);
    assert!(!refused.all().contains("--allow-unsafe-setting"), "{}", refused.all());
}

//! Private MySQL and MariaDB nodes. They must be installed (`cargo xtask setup --full`), but need not run.

use std::path::Path;

use test_servers::services::mysql::{Flavor, Node, NodeOptions};

use crate::lifetime::check_drop;

const FLAVORS: [Flavor; 2] = [Flavor::MySql, Flavor::MariaDb];

#[test]
fn committed_rows_survive_restart_and_kill() {
    for flavor in FLAVORS {
        let mut node = Node::start(NodeOptions { flavor, extra_config: "wait_timeout = 77" }).unwrap();
        let is_mariadb = node.sql("SELECT VERSION()").unwrap().contains("MariaDB");
        assert_eq!(is_mariadb, flavor.actual().unwrap() == Flavor::MariaDb);
        let settings =
            "SELECT @@GLOBAL.wait_timeout, @@innodb_flush_log_at_trx_commit, @@character_set_database";
        assert_eq!(node.sql(settings).unwrap(), "77\t1\tutf8mb4\n");
        node.sql("CREATE TABLE t (n INT); INSERT INTO t VALUES (7)").unwrap();
        node.kill().unwrap();
        node.sql("SELECT 1").unwrap_err();
        node.start_again().unwrap();
        node.configure("wait_timeout = 78");
        node.restart().unwrap();
        assert_eq!(node.sql("SELECT n, @@GLOBAL.wait_timeout FROM t").unwrap(), "7\t78\n");
        let port = node.port();
        check_drop(node, port);
    }
}

#[test]
fn starting_a_node_keeps_the_temporary_tables_of_another() {
    for flavor in FLAVORS {
        let options = NodeOptions { flavor, extra_config: "" };
        let running = Node::start(options).unwrap();
        let table = Path::new(running.sql("SELECT @@tmpdir").unwrap().trim()).join("#sql-temptable-1.MAI");
        std::fs::write(&table, "").unwrap();
        let _started = Node::start(options).unwrap();
        assert!(table.exists(), "{flavor:?} deleted {}", table.display());
    }
}

#[test]
fn tls_uses_the_returned_authority() {
    for flavor in FLAVORS {
        let mut node = Node::start(NodeOptions { flavor, extra_config: "" }).unwrap();
        let authority = node.enable_tls().unwrap().authority();
        assert_eq!(node.sql("SELECT @@ssl_ca").unwrap().trim(), authority.to_str().unwrap());
        let cipher = node.sql("SHOW SESSION STATUS LIKE 'Ssl_cipher'").unwrap();
        assert_ne!(cipher.trim(), "Ssl_cipher");
    }
}

#[test]
fn startup_error_names_the_unknown_setting() {
    for flavor in FLAVORS {
        let invalid = NodeOptions { flavor, extra_config: "no_such_setting = 1" };
        let text = Node::start(invalid).unwrap_err().to_string();
        assert!(text.contains("no_such_setting"), "{text}");
    }
}

//! Commands that read leave every file unchanged, whether or not it is aftercommit's.

use crate::run::Home;
use crate::service::{example_home, files};

#[test]
fn no_file_is_changed_or_created() {
    let (home, _) = example_home();
    home.migrate("sqlite:migrated.db");
    let before = files(&home);
    for (file, code) in [("stock.db", 3), ("migrated.db", 0)] {
        let url = format!("sqlite:{file}");
        for (command, code) in [
            (vec!["outbox", "list"], code),
            (vec!["outbox", "stats"], code),
            (vec!["inbox", "list"], code),
            (vec!["inbox", "stats"], code),
            (vec!["inbox", "reconcile", "--keys", "SELECT 1", "--with", &url, "--with-keys", "SELECT 2"], 1),
            (vec!["doctor"], code.min(1)),
        ] {
            home.run(&[&command[..], &["--database", &url]].concat()).expect(code);
            assert!(files(&home) == before, "{command:?} changed {file}");
        }
        for command in [&["dlq", "list"][..], &["doctor"]] {
            let queue = format!("sqlqueue:{file}");
            let output =
                home.run(&[command, &["--broker", &queue, "--consumer", "c", "--source", "s"]].concat());
            assert!(output.expect(3).all().contains("is not a queue file"));
            assert!(files(&home) == before, "{command:?} changed {file}");
        }
    }
}

#[test]
fn failed_startup_check_leaves_no_write_ahead_log() {
    let home = Home::new();
    home.migrate("sqlite:migrated.db");
    let before = files(&home);
    for command in ["status", "inbox list", "outbox list", "dlq list"] {
        home.run_line(command, &["--database", "sqlite:migrated.db", "--table-prefix", "other_"]).expect(3);
        assert!(files(&home) == before, "{command} left a file");
    }
}

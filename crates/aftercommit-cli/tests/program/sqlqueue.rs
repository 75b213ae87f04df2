//! The lab on sqlqueue, which needs no server.

use std::collections::BTreeSet;
use std::fs;

use crate::run::Home;

#[test]
fn ten_runs_of_consumer_crash_pass_with_identical_logs() {
    let home = Home::new();
    for _ in 0..10 {
        let output = home.run(&["lab", "sqlqueue", "consumer-crash", "--out", "runs"]).expect(0);
        assert_eq!(output.lines("[assert]").iter().filter(|line| line.ends_with(" PASS")).count(), 11);
    }
    let runs = fs::read_dir(home.path("runs/sqlqueue-sqlite-consumer-crash")).unwrap();
    let logs: Vec<_> = runs.map(|run| fs::read(run.unwrap().path().join("log.txt")).unwrap()).collect();
    assert_eq!(logs.len(), 10);
    assert_eq!(logs.iter().collect::<BTreeSet<_>>().len(), 1, "the logs differ");
    home.assert_clean();
}

#[test]
fn each_counter_experiment_fails() {
    let home = Home::new();
    for (counter, failed) in [
        ("confirm-first", "[assert] business_rows=2 FAIL expected 3"),
        ("two-transactions", "[assert] duplicatesApplied=1 FAIL expected 0"),
        ("no-inbox", "[assert] processed_rows=0 FAIL expected 3"),
    ] {
        let output = home.run(&["lab", "sqlqueue", "consumer-crash", "--counter", counter]).expect(1);
        assert!(output.lines("[assert]").contains(&failed), "{}", output.all());
    }
    home.assert_clean();
}

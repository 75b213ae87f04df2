//! The lab on sqlqueue, which needs no server.

use crate::crash::ten_identical_logs;
use crate::run::Home;

#[test]
fn ten_runs_of_consumer_crash_pass_with_identical_logs() {
    let home = Home::new();
    for _ in 0..10 {
        let output = home.run(&["lab", "sqlqueue", "consumer-crash", "--out", "runs"]).expect(0);
        assert_eq!(output.lines("[assert]").iter().filter(|line| line.ends_with(" PASS")).count(), 11);
    }
    ten_identical_logs(&home);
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

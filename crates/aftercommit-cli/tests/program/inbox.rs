//! `inbox list`, `show`, `stats` and `prune`.

use serde_json::json;

use crate::run::Home;
use crate::service::query;

/// `billing` has been down since February 2020. `sms` has a retention of 30 days, archives, and last caught up in March 2020.
const ROWS: [&str; 4] = [
    "INSERT INTO inbox_messages (consumer_name, message_id, processed_at) VALUES ('billing', 'old', '2020-01-01T00:00:00.000Z'), \
     ('billing', 'last', '2020-02-01T00:00:00.000Z'), ('sms', 'old', '2020-01-01T00:00:00.000Z'), \
     ('sms', 'within', '2020-02-15T00:00:00.000Z')",
    "INSERT INTO inbox_attempts VALUES ('billing', 'old', 2, 0, '2019-12-31T00:00:00.000Z', '2019-12-31T01:00:00.000Z', '503'), \
     ('billing', 'fail\x1b[2Jing', 1, 0, '2020-02-01T01:00:00.000Z', '2020-02-01T01:00:00.000Z', 'time\x07out')",
    "INSERT INTO inbox_leases (consumer_name, message_id, attempts, token, taken_from, expires_at) \
     VALUES ('sms', 'live', 2, 'pod-b:7:b', 'pod-a:7:a', '2100-01-01T00:00:00.000Z')",
    "INSERT INTO inbox_retention (consumer_name, retention_seconds, archives, caught_up_at) \
     VALUES ('sms', 2592000, true, '2020-03-01T00:00:00.000Z')",
];

pub(crate) fn scenario(url: &str) {
    let home = Home::new();
    home.migrate(url);
    query(url, &ROWS.join("; "));
    let inbox = |line: &str| home.run_line(&format!("inbox {line}"), &["--database", url]);
    let counts = || {
        let stats = inbox("stats --json").expect(0).json();
        ["0/done", "0/unfinished", "1/done", "1/processing", "1/archived"]
            .map(|count| stats.at(&format!("/consumers/{count}")).clone())
    };
    assert_eq!(counts(), [2, 1, 2, 1, 0]);
    inbox("stats --consumer sms").expect_prints(0, &["RETENTION", " 30d "]);

    let listed = inbox("list").expect(0);
    listed.assert_prints(&[r"fail\u{1b}[2Jing", r"time\u{7}out", "6 messages"]);
    assert!(!listed.out.contains(['\x1b', '\x07']), "{}", listed.all());
    let cut = inbox("list --consumer sms --state done --limit 1 --json").expect(0).json();
    assert_eq!((cut.at("/messages/0/messageId"), cut.at("/end")), (&json!("within"), &json!("limit")));

    let shown = inbox("show old").expect(0);
    assert_eq!(shown.lines("consumer").len(), 2, "{}", shown.all());
    shown.assert_prints(&[
        "done: handled; a redelivery is skipped",
        "handled at       2020-01-01T00:00:00Z",
        "failures         2",
    ]);
    inbox("show live").expect_prints(
        0,
        &["state            processing", "holder           pod-b:7:b", "taken over from  pod-a:7:a"],
    );
    assert_eq!(inbox("show live --consumer billing --json").expect(1).json().number("exitCode"), 1);

    let planned = inbox("prune --older-than 7d --dry-run").expect(0);
    planned.assert_prints(&[
        "billing: would delete 1 records",
        "nothing since 2020-02-01",
        "sms: would archive 1",
        "retention is 30d",
    ]);
    assert_eq!(counts(), [2, 1, 2, 1, 0]);
    let pruned = inbox("prune --older-than 7d --json").expect(0).json();
    let billing =
        ["cutoff", "records", "attempts"].map(|key| pruned.at(&format!("/consumers/0/{key}")).clone());
    assert_eq!(billing, [json!("2020-01-25T00:00:00Z"), json!(1), json!(1)]);
    assert_eq!(counts(), [1, 1, 1, 1, 1]);
    inbox("show old").expect_prints(0, &["archived: handled and pruned"]);

    inbox("prune --older-than 7d --consumer billing --force")
        .expect_prints(0, &["billing: deleted 1 records"]);
    assert_eq!(counts(), [0, 0, 1, 1, 1]);
    for wrong in ["prune", "prune --older-than 7", "list --state gone", "stats --consumer="] {
        inbox(wrong).expect(2);
    }
}

#[test]
fn commands_work_on_sqlite() {
    let home = Home::new();
    scenario(&home.url("sqlite", "stock.db"));
}

#[cfg(feature = "postgres")]
#[test]
fn commands_work_on_postgres() {
    scenario(&crate::database::Database::new().url());
}

#[test]
fn old_schema_is_reported_and_migrated() {
    let home = Home::new();
    home.write("old.db", include_bytes!("../../../aftercommit-sql/tests/compat/e5521bf/store.db"));
    let run = |words: &[&str]| home.run(&[words, &["--database", "sqlite:old.db"]].concat());
    run(&["inbox", "stats"]).expect_prints(3, &["at version 3", "`aftercommit migrate`"]);
    run(&["migrate"]).expect_prints(0, &["upgraded the tables in old.db from version 3 to 4"]);
    run(&["migrate"]).expect_prints(0, &["nothing to do"]);
    run(&["inbox", "stats"]).expect_prints(0, &["no inbox records"]);
}

//! The `outbox` commands.

use crate::run::Home;
use crate::service::sqlite;

/// `evt-1` has failed and `evt-2` waits behind it. The other ids describe their status.
pub(crate) const EVENTS: &str = "INSERT INTO outbox_events (event_id, aggregate_id, sequence, event_type, destination, payload, status, \
    attempts, last_error, published_at, claim_token, locked_until) VALUES \
    ('evt-1', 'order-1', 1, 'order.created', 'orders', CAST('{}' AS {bytes}), 'failed', 20, 'no queue', NULL, NULL, NULL), \
    ('evt-2', 'order-1', 2, 'order.paid', 'orders', NULL, 'pending', 0, NULL, NULL, NULL, NULL), \
    ('refused', NULL, NULL, NULL, 'audit', NULL, 'failed', 1, 'too large', NULL, NULL, NULL), \
    ('held', NULL, NULL, NULL, 'orders', NULL, 'processing', 0, NULL, NULL, 'a/1', '2100-01-01T00:00:00.000Z'), \
    ('gone', NULL, NULL, NULL, 'orders', NULL, 'published', 0, NULL, '2026-01-02T03:04:05.000Z', NULL, NULL)";

pub(crate) fn scenario(home: &Home, options: &[&str]) {
    let outbox = |line: &str| home.run_line(&format!("outbox {line}"), options);
    // Suggested commands must repeat `--schema`.
    let schema = options
        .iter()
        .position(|word| *word == "--schema")
        .map(|at| format!(" --schema {}", options[at + 1]))
        .unwrap_or_default();

    let stats = outbox("stats").expect(0);
    assert_eq!(stats.lines("orders ").len(), 3, "{}", stats.all());
    stats.assert_prints(&[format!("`aftercommit outbox list{schema} --status failed`")]);
    let counted = outbox("stats --status failed --destination orders --json").expect(0).json();
    let group = counted.at("/groups/0");
    assert_eq!(
        (&group["events"], &group["mostAttempts"], &group["aggregatesBehind"]),
        (&1.into(), &20.into(), &1.into())
    );

    let listed = outbox("list").expect(0);
    let rows: Vec<_> = listed.out.lines().collect();
    assert!(
        rows.len() == 5 && rows[0].starts_with("ID ") && rows[1].starts_with("evt-1 "),
        "{}",
        listed.all()
    );
    listed.assert_prints(&["ahead of evt-2; no queue", "behind evt-1", "held until 2100", "4 events"]);
    listed.assert_prints(&["retry", "discard"].map(|verb| format!("`aftercommit outbox {verb}{schema}`")));
    outbox("list --limit 1").expect_prints(0, &["1 event; stopped at the limit"]);
    assert_eq!(outbox("list --status published --json").expect(0).json().at("/events/0/eventId"), "gone");
    outbox("show --id evt-1").expect_prints(
        0,
        &[
            "status           failed",
            "last error       no queue",
            "ahead of         evt-2",
            "body, 2 bytes, as text:\n{}",
        ],
    );
    assert_eq!(outbox("show --id evt-1 --raw").expect(0).out, "{}");

    outbox("retry --pending").expect_prints(2, &["no events selected", "--all"]);
    outbox("retry --all --dry-run").expect_prints(0, &["would retry evt-1 (order.created)", "would retry 2"]);
    for (id, reason) in [
        ("gone", "already published at 2026-01-02T03:04:05Z"),
        ("held", "a relay has claimed the event"),
        ("none", "event not found"),
    ] {
        outbox(&format!("discard --id {id}")).expect_prints(1, &["discarded 0", reason]);
        assert_eq!(outbox(&format!("retry --id {id} --json")).expect(1).json().number("retried"), 0);
    }
    outbox("retry --id evt-2").expect_prints(0, &["retried 1", "the event is behind evt-1"]);
    outbox("retry --destination audit")
        .expect_prints(0, &["retried 1", "a running relay will publish them now"]);
    outbox("discard --all").expect_prints(
        0,
        &[
            "discarded evt-1 (order.created)",
            "discarded 1",
            "unblocked the next event of the aggregate: evt-2",
            "skipped 2 pending; to discard events that have not failed yet, pass --pending",
        ],
    );
    let left = outbox("list --json").expect(0).json();
    let left: Vec<_> = left.at("/events").as_array().unwrap().iter().map(|event| &event["status"]).collect();
    assert_eq!(left, ["pending", "processing", "pending"]);
    let paid = outbox("discard --type order.paid --json").expect(0).json();
    assert_eq!((paid.number("discarded"), paid.number("skippedPending")), (0, 1));
    outbox("discard --type order.paid --pending").expect_prints(0, &["discarded evt-2", "discarded 1"]);
}

#[test]
fn commands_work_on_sqlite() {
    let home = Home::new();
    let options = ["--database", "sqlite:shop.db"];
    let run = |line: &str| home.run_line(line, &options);
    run("outbox list").expect_prints(3, &["file shop.db does not exist"]);
    assert!(!home.path("shop.db").exists());
    run("migrate").expect(0);
    run("outbox list").expect_prints(0, &["no unpublished events"]);
    sqlite(&home, "shop.db", &EVENTS.replace("{bytes}", "BLOB"));
    scenario(&home, &options);
    run("outbox list --scheduled").expect_prints(0, &["0 events"]);
    let insert = "INSERT INTO outbox_scheduled (event_id, destination, not_before) VALUES ('later', 'orders', '2100-01-01T00:00:00.000Z')";
    sqlite(&home, "shop.db", insert);
    run("outbox list --scheduled --destination orders")
        .expect_prints(0, &["later", "due 2100-01-01", "1 event"]);
    run("outbox list --scheduled --destination audit").expect_prints(0, &["0 events"]);
    home.run(&["outbox", "list"]).expect_prints(2, &["missing URL; pass --database"]);
}

#[cfg(feature = "postgres")]
#[test]
fn commands_work_on_postgres() {
    let home = Home::new();
    let database = crate::database::Database::new();
    let url = database.url();
    let options = ["--database", &*url, "--schema", "shop"];
    home.run_line("outbox list", &options).expect_prints(3, &["--schema NAME"]);
    home.run_line("migrate", &options).expect(0);
    let events = EVENTS.replace("{bytes}", "bytea").replace("INTO outbox", "INTO shop.outbox");
    crate::service::query(&url, &events);
    scenario(&home, &options);

    // The second database may be of another kind.
    sqlite(
        &home,
        "stock.db",
        "CREATE TABLE reservations (id INTEGER); INSERT INTO reservations VALUES (9), (10)",
    );
    let reconcile = |keys: &str| {
        let words = ["inbox", "reconcile", "--database", &url, "--keys", keys, "--with", "sqlite:stock.db"];
        home.run(&[&words[..], &["--with-keys", "SELECT id FROM reservations", "--json"]].concat())
    };
    assert_eq!(reconcile("SELECT generate_series(9, 10)").expect(0).json().at("/first/keys"), 2);
    assert_eq!(reconcile("VALUES (9), (11)").expect(1).json().at("/first/aloneKeys/0/key"), "11");
    reconcile("DELETE FROM shop.outbox_events RETURNING event_id").expect(3);
}

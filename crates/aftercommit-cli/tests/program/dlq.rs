//! `dlq` on sqlqueue, which needs no server.
#![cfg(all(feature = "sqlqueue", feature = "sqlite"))]

use aftercommit::{FailureClass, Message};
use sqlx::{AssertSqlSafe, Connection, SqliteConnection};

use crate::letters::{Letters, scenario};
use crate::run::{Ended, Home};

fn shop() -> (Home, Letters) {
    let home = Home::new();
    let letters = Letters::new(&format!("sqlqueue:{}", home.path("orders.db").display()));
    (home, letters)
}

fn event(id: &str) -> Message {
    Message::new(format!("{{\"id\": \"{id}\"}}")).with_id(id.to_owned()).with_type("order.created")
}

fn prints(ended: &Ended, all: &[&str]) {
    for text in all {
        assert!(ended.all().contains(text), "no {text:?} in\n{}", ended.all());
    }
}

#[test]
fn on_the_queue_in_a_file() {
    let home = Home::new();
    scenario(&home, &format!("sqlqueue:{}", home.path("orders.db").display()));
    home.assert_clean();
}

#[test]
fn people_see_what_is_stuck_and_why() {
    let (home, letters) = shop();
    letters.park(&event("evt-1"), FailureClass::Poison);
    letters.park(&event("evt-2"), FailureClass::Crash);
    let listed = letters.dlq(&home, "list", &[]).expect(0);
    let rows: Vec<_> = listed.out.lines().collect();
    assert_eq!(rows.len(), 3, "{}", listed.all());
    assert!(
        rows[0].starts_with("ID ") && rows[1].starts_with("evt-1  order.created  poison  1 "),
        "{}",
        listed.all()
    );
    prints(&listed, &["missing field \"amount\"", "2 dead letters; no more arrived within 1s"]);
    prints(
        &letters.dlq(&home, "list", &["--limit", "1"]).expect(0),
        &["1 dead letter; stopped at the limit"],
    );
    let shown = letters.dlq(&home, "show", &["--id", "evt-2"]).expect(0);
    prints(
        &shown,
        &[
            "message id       evt-2",
            "failure class    crash",
            "body, 15 bytes, as text:",
            "{\"id\": \"evt-2\"}",
        ],
    );
    let shown = letters.dlq(&home, "show", &["--id", "evt-2", "--json"]).expect(0).json();
    assert_eq!((shown.text("failureClass"), shown.text("body")), ("crash", "{\"id\": \"evt-2\"}"));
    // A message without an id is selected by position.
    letters.park(&Message::new("nameless"), FailureClass::Poison);
    let last = letters.dlq(&home, "list", &["--json"]).expect(0).json();
    let place = last.at("/letters/2/position").as_str().unwrap();
    assert_eq!(letters.dlq(&home, "show", &["--position", place, "--raw"]).expect(0).out, "nameless");
    let none = letters.dlq(&home, "show", &["--id", "evt-3", "--json"]).expect(1).json();
    assert_eq!(none.text("error"), "dead letter not found");
}

#[test]
fn what_could_not_be_done_is_said() {
    let (home, letters) = shop();
    letters.park(&event("evt-1"), FailureClass::Invariant);
    prints(&letters.dlq(&home, "replay", &[]).expect(2), &["no dead letters selected", "--all"]);
    prints(&letters.dlq(&home, "discard", &["--limit", "1"]).expect(2), &["no dead letters selected"]);
    prints(
        &letters.dlq(&home, "discard", &["--id", "evt-2"]).expect(1),
        &["discarded 0, left 0", "dead letter not found"],
    );
    prints(&letters.dlq(&home, "list", &["--older-than", "2"]).expect(2), &["such as 90s, 2h or 7d"]);
    prints(&letters.dlq(&home, "list", &["--look-at", "0"]).expect(2), &["--look-at"]);
    // A mistyped path creates no file.
    let queue = ["--source", "orders", "--consumer", "billing"];
    let list = |broker: &str| home.run(&[&["dlq", "list", "--broker", broker], &queue[..]].concat());
    prints(&list("sqlqueue:typo.db").expect(3), &["file typo.db does not exist"]);
    prints(
        &letters.dlq(&home, "replay", &["--all", "--database", "sqlite:typo.db"]).expect(3),
        &["file typo.db does not exist"],
    );
    assert!(!home.path("typo.db").exists());
    let place = format!("sqlqueue:{}", home.path("orders.db").display());
    prints(&list(&place).expect(3), &["orders.billing.dead", "check that --source and --consumer match"]);
    prints(&list("memory:").expect(2), &["cannot be shared between processes"]);
    prints(
        &home.run(&[&["dlq", "list"], &queue[..]].concat()).expect(2),
        &["missing URL; pass --broker", "AFTERCOMMIT_BROKER_URL"],
    );
    let refused = list("nats://u:secret@h").expect(2);
    assert!(!refused.all().contains("secret"), "{}", refused.all());
    // Passwords are also masked in unexpected arguments.
    for words in [["dlq", "amqp://u:secret@h"], ["amqp://u:secret@h", "list"]] {
        let refused = home.run(&[&words[..], &["--json"]].concat()).expect(2);
        assert!(!refused.all().contains("secret"), "{}", refused.all());
    }
    assert_eq!(letters.listed(&home, &[]).len(), 1);
}

/// H27: a message that was handled is not replayed, and neither is one that may have been.
#[test]
fn the_inbox_is_asked() {
    let (home, letters) = shop();
    for id in ["done", "new"] {
        letters.park(&event(id), FailureClass::Invariant);
    }
    home.run(&["migrate", "--database", "sqlite:billing.db"]).expect(0);
    let url = format!("sqlite:{}", home.path("billing.db").display());
    let handled = "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('billing', 'done')";
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut conn = SqliteConnection::connect(&url).await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(handled)).execute(&mut conn).await.unwrap();
        conn.close().await.unwrap();
    });
    let ask = ["--all", "--database", "sqlite:billing.db"];
    let kept =
        letters.dlq(&home, "replay", &[&ask[..], &["--retention", "0s", "--json"]].concat()).expect(1).json();
    let why = |index: usize| kept.at(&format!("/letters/{index}/kept")).as_str().unwrap();
    assert_eq!(
        (kept.number("replayed"), kept.number("left"), why(0), why(1)),
        (0, 2, "applied", "forgotten")
    );
    let ended = letters.dlq(&home, "replay", &ask).expect(1);
    prints(&ended, &["(--discard-handled discards it): done (order.created)", "replayed 1, left 1"]);
    assert_eq!(letters.listed(&home, &[]), ["done".to_owned()].into());
    prints(
        &letters.dlq(&home, "replay", &[&ask[..], &["--discard-handled", "--dry-run"]].concat()).expect(0),
        &["would discard done (order.created)", "would replay 0, left 0, discarded 1 already handled"],
    );
    prints(
        &letters.dlq(&home, "replay", &[&ask[..], &["--force"]].concat()).expect(0),
        &["replayed 1, left 0"],
    );
    letters.park(&event("done"), FailureClass::Invariant);
    let discarded =
        letters.dlq(&home, "replay", &[&ask[..], &["--discard-handled", "--json"]].concat()).expect(0);
    assert_eq!((discarded.json().number("replayed"), discarded.json().number("discarded")), (0, 1));
    let unchecked = letters.dlq(&home, "replay", &["--all"]).expect(0);
    prints(&unchecked, &["not checking for messages that were already handled", "replayed 0, left 0"]);
}

#[test]
fn an_interrupted_run_leaves_the_rest() {
    use rustix::process::{Pid, Signal, kill_process};
    let (home, letters) = shop();
    letters.park(&event("evt-1"), FailureClass::Poison);
    let words = [&letters.words("replay")[..], &["--all", "--json", "--wait", "1h"]].concat();
    let mut command = home.command(&words);
    let child = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let end = std::time::Instant::now() + std::time::Duration::from_secs(120);
    while !letters.listed(&home, &[]).is_empty() {
        assert!(std::time::Instant::now() < end, "the replay made no progress");
    }
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let ended = child.wait_with_output().unwrap();
    let output: serde_json::Value = serde_json::from_slice(&ended.stdout).unwrap();
    assert_eq!(
        (ended.status.code(), &output["replayed"], &output["error"]),
        (Some(130), &1.into(), &"interrupted".into())
    );
}

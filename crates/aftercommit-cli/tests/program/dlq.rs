//! `dlq` on sqlqueue, which needs no server.

use aftercommit::{FailureClass, Message};

use crate::dead_letters::{Fixture, scenario};
use crate::run::{Home, assert_prints};
use crate::service::sqlite;

fn shop() -> (Home, Fixture) {
    let home = Home::new();
    let fixture = Fixture::new(&format!("sqlqueue:{}", home.path("orders.db").display()));
    (home, fixture)
}

fn event(id: &str) -> Message {
    Message::new(format!("{{\"id\": \"{id}\"}}")).with_id(id.to_owned()).with_type("order.created")
}

#[test]
fn commands_work_on_sqlqueue() {
    let home = Home::new();
    scenario(&home, &format!("sqlqueue:{}", home.path("orders.db").display()));
    home.assert_clean();
}

#[test]
fn list_and_show_print_dead_letters_with_their_causes() {
    let (home, fixture) = shop();
    fixture.dead_letter(&event("evt-1"), FailureClass::Poison);
    fixture.dead_letter(&event("evt-2"), FailureClass::Crash);
    let listed = fixture.dlq(&home, "list", &[]).expect(0);
    let rows: Vec<_> = listed.out.lines().collect();
    assert_eq!(rows.len(), 3, "{}", listed.all());
    assert!(
        rows[0].starts_with("ID ") && rows[1].starts_with("evt-1  order.created  poison  1 "),
        "{}",
        listed.all()
    );
    assert_prints(&listed, &["missing field \"amount\"", "2 dead letters; no more arrived within 1s"]);
    assert_prints(
        &fixture.dlq(&home, "list", &["--limit", "1"]).expect(0),
        &["1 dead letter; stopped at the limit"],
    );
    let shown = fixture.dlq(&home, "show", &["--id", "evt-2"]).expect(0);
    assert_prints(
        &shown,
        &[
            "message id       evt-2",
            "failure class    crash",
            "body, 15 bytes, as text:",
            "{\"id\": \"evt-2\"}",
        ],
    );
    let shown = fixture.dlq(&home, "show", &["--id", "evt-2", "--json"]).expect(0).json();
    assert_eq!((shown.text("failureClass"), shown.text("body")), ("crash", "{\"id\": \"evt-2\"}"));
    // A message without an id is selected by position.
    fixture.dead_letter(&Message::new("nameless"), FailureClass::Poison);
    let last = fixture.dlq(&home, "list", &["--json"]).expect(0).json();
    let position = last.at("/letters/2/position").as_str().unwrap();
    assert_eq!(fixture.dlq(&home, "show", &["--position", position, "--raw"]).expect(0).out, "nameless");
    let none = fixture.dlq(&home, "show", &["--id", "evt-3", "--json"]).expect(1).json();
    assert_eq!(none.text("error"), "dead letter not found");
}

#[test]
fn errors_name_their_cause_and_change_nothing() {
    let (home, fixture) = shop();
    fixture.dead_letter(&event("evt-1"), FailureClass::Invariant);
    assert_prints(&fixture.dlq(&home, "replay", &[]).expect(2), &["no dead letters selected", "--all"]);
    assert_prints(&fixture.dlq(&home, "discard", &["--limit", "1"]).expect(2), &["no dead letters selected"]);
    assert_prints(
        &fixture.dlq(&home, "discard", &["--id", "evt-2"]).expect(1),
        &["discarded 0, left 0", "dead letter not found"],
    );
    assert_prints(&fixture.dlq(&home, "list", &["--older-than", "2"]).expect(2), &["such as 90s, 2h or 7d"]);
    let invalid = fixture.dlq(&home, "list", &["--max-skipped", "0"]).expect(2);
    assert_prints(&invalid, &["invalid value", "--max-skipped"]);
    // A mistyped path creates no file.
    let queue = ["--source", "orders", "--consumer", "billing"];
    let list = |broker: &str| home.run(&[&["dlq", "list", "--broker", broker], &queue[..]].concat());
    assert_prints(&list("sqlqueue:typo.db").expect(3), &["file typo.db does not exist"]);
    assert_prints(
        &fixture.dlq(&home, "replay", &["--all", "--database", "sqlite:typo.db"]).expect(3),
        &["file typo.db does not exist"],
    );
    assert!(!home.path("typo.db").exists());
    let url = format!("sqlqueue:{}", home.path("orders.db").display());
    assert_prints(
        &list(&url).expect(3),
        &["orders.billing.dead", "check that --source and --consumer match"],
    );
    assert_prints(&list("memory:").expect(2), &["cannot be shared between processes"]);
    assert_prints(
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
    assert_eq!(fixture.listed(&home, &[]).len(), 1);
}

/// A message that was handled is not replayed, and neither is one that may have been.
#[test]
fn replay_checks_the_inbox_for_handled_messages() {
    let (home, fixture) = shop();
    for id in ["done", "new"] {
        fixture.dead_letter(&event(id), FailureClass::Invariant);
    }
    home.run(&["migrate", "--database", "sqlite:billing.db"]).expect(0);
    let handled = "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('billing', 'done')";
    sqlite(&home, "billing.db", handled);

    let checked = ["--all", "--database", "sqlite:billing.db"];
    let kept = fixture
        .dlq(&home, "replay", &[&checked[..], &["--retention", "0s", "--json"]].concat())
        .expect(1)
        .json();
    let reason = |index: usize| kept.at(&format!("/letters/{index}/kept")).as_str().unwrap();
    assert_eq!(
        (kept.number("replayed"), kept.number("left"), reason(0), reason(1)),
        (0, 2, "applied", "forgotten")
    );
    let output = fixture.dlq(&home, "replay", &checked).expect(1);
    assert_prints(&output, &["(--discard-handled discards it): done (order.created)", "replayed 1, left 1"]);
    assert_eq!(fixture.listed(&home, &[]), ["done".to_owned()].into());
    assert_prints(
        &fixture
            .dlq(&home, "replay", &[&checked[..], &["--discard-handled", "--dry-run"]].concat())
            .expect(0),
        &["would discard done (order.created)", "would replay 0, left 0, discarded 1 already handled"],
    );
    assert_prints(
        &fixture.dlq(&home, "replay", &[&checked[..], &["--force"]].concat()).expect(0),
        &["replayed 1, left 0"],
    );
    fixture.dead_letter(&event("done"), FailureClass::Invariant);
    let discarded =
        fixture.dlq(&home, "replay", &[&checked[..], &["--discard-handled", "--json"]].concat()).expect(0);
    assert_eq!((discarded.json().number("replayed"), discarded.json().number("discarded")), (0, 1));
    let unchecked = fixture.dlq(&home, "replay", &["--all"]).expect(0);
    assert_prints(&unchecked, &["not checking for messages that were already handled", "replayed 0, left 0"]);
}

#[test]
fn interrupted_replay_reports_its_progress_and_exits_with_130() {
    use rustix::process::{Pid, Signal, kill_process};
    let (home, fixture) = shop();
    fixture.dead_letter(&event("evt-1"), FailureClass::Poison);
    let words = [&fixture.words("replay")[..], &["--all", "--json", "--wait", "1h"]].concat();
    let mut command = home.command(&words);
    let child = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let end = std::time::Instant::now() + std::time::Duration::from_secs(120);
    while !fixture.listed(&home, &[]).is_empty() {
        assert!(std::time::Instant::now() < end, "the replay made no progress");
    }
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let output = child.wait_with_output().unwrap();
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (output.status.code(), &json["replayed"], &json["error"]),
        (Some(130), &1.into(), &"interrupted".into())
    );
}

//! `dlq` on sqlqueue, which needs no server.

use aftercommit::{FailureClass, Message};

use crate::dead_letters::{Fixture, scenario};
use crate::service::{sqlite, until};

fn event(id: &str) -> Message {
    Message::new(format!("{{\"id\": \"{id}\"}}")).with_id(id.to_owned()).with_type("order.created")
}

#[test]
fn commands_work_on_sqlqueue() {
    let fixture = Fixture::on_sqlqueue();
    scenario(&fixture);
    fixture.home.assert_clean();
}

#[test]
fn list_and_show_print_dead_letters_with_their_causes() {
    let fixture = Fixture::on_sqlqueue();
    fixture.dead_letter(&event("evt-1"), FailureClass::Poison);
    fixture.dead_letter(&event("evt-2"), FailureClass::Crash);
    let listed = fixture.dlq("list").expect(0);
    let rows: Vec<_> = listed.out.lines().collect();
    assert_eq!(rows.len(), 3, "{}", listed.all());
    assert!(
        rows[0].starts_with("ID ") && rows[1].starts_with("evt-1  order.created  poison  1 "),
        "{}",
        listed.all()
    );
    listed.assert_prints(&["missing field \"amount\"", "2 dead letters; no more arrived within 1s"]);
    fixture.dlq("list --limit 1").expect_prints(0, &["1 dead letter; stopped at the limit"]);
    let shown = fixture.dlq("show --id evt-2").expect(0);
    shown.assert_prints(&[
        "message id       evt-2",
        "failure class    crash",
        "body, 15 bytes, as text:",
        "{\"id\": \"evt-2\"}",
    ]);
    let shown = fixture.dlq("show --id evt-2 --json").expect(0).json();
    assert_eq!((shown.text("failureClass"), shown.text("body")), ("crash", "{\"id\": \"evt-2\"}"));
    // A message without an id is selected by position.
    fixture.dead_letter(&Message::new("nameless"), FailureClass::Poison);
    let last = fixture.dlq("list --json").expect(0).json();
    let position = last.at("/letters/2/position").as_str().unwrap();
    assert_eq!(fixture.dlq(&format!("show --position {position} --raw")).expect(0).out, "nameless");
    let none = fixture.dlq("show --id evt-3 --json").expect(1).json();
    assert_eq!(none.text("error"), "dead letter not found");
}

#[test]
fn errors_name_their_cause_and_change_nothing() {
    let fixture = Fixture::on_sqlqueue();
    fixture.dead_letter(&event("evt-1"), FailureClass::Invariant);
    for (line, code, expected) in [
        ("replay", 2, &["no dead letters selected", "--all"][..]),
        ("discard --limit 1", 2, &["no dead letters selected"]),
        ("discard --id evt-2", 1, &["discarded 0, left 0", "dead letter not found"]),
        ("list --older-than 2", 2, &["such as 90s, 2h or 7d"]),
        ("list --max-skipped 0", 2, &["invalid value", "--max-skipped"]),
    ] {
        fixture.dlq(line).expect_prints(code, expected);
    }
    // A mistyped path creates no file.
    let home = &fixture.home;
    let queue = ["--source", "orders", "--consumer", "billing"];
    let list = |broker: &str| home.run(&[&["dlq", "list", "--broker", broker], &queue[..]].concat());
    list("sqlqueue:typo.db").expect_prints(3, &["file typo.db does not exist"]);
    fixture.dlq("replay --all --database sqlite:typo.db").expect_prints(3, &["file typo.db does not exist"]);
    assert!(!home.path("typo.db").exists());
    let url = home.url("sqlqueue", "orders.db");
    list(&url).expect_prints(3, &["orders.billing.dead", "check that --source and --consumer match"]);
    list("memory:").expect_prints(2, &["cannot be shared between processes"]);
    home.run(&[&["dlq", "list"], &queue[..]].concat())
        .expect_prints(2, &["missing URL; pass --broker", "AFTERCOMMIT_BROKER_URL"]);
    let refused = list("nats://u:secret@h").expect(2);
    assert!(!refused.all().contains("secret"), "{}", refused.all());
    // Passwords are also masked in unexpected arguments.
    for words in [["dlq", "amqp://u:secret@h"], ["amqp://u:secret@h", "list"]] {
        let refused = home.run(&[&words[..], &["--json"]].concat()).expect(2);
        assert!(!refused.all().contains("secret"), "{}", refused.all());
    }
    assert_eq!(fixture.listed("").len(), 1);
}

/// A message that was handled is not replayed, and neither is one that may have been.
#[test]
fn replay_checks_the_inbox_for_handled_messages() {
    let fixture = Fixture::on_sqlqueue();
    for id in ["done", "new"] {
        fixture.dead_letter(&event(id), FailureClass::Invariant);
    }
    fixture.home.migrate("sqlite:billing.db");
    let handled = "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('billing', 'done')";
    sqlite(&fixture.home, "billing.db", handled);

    let replay = |options: &str| fixture.dlq(&format!("replay --all --database sqlite:billing.db {options}"));
    let kept = replay("--retention 0s --json").expect(1).json();
    let reason = |index: usize| kept.at(&format!("/letters/{index}/kept")).as_str().unwrap();
    assert_eq!(
        (kept.number("replayed"), kept.number("left"), reason(0), reason(1)),
        (0, 2, "applied", "forgotten")
    );
    let output = replay("").expect(1);
    output.assert_prints(&["(--discard-handled discards it): done (order.created)", "replayed 1, left 1"]);
    assert_eq!(fixture.listed(""), ["done".to_owned()].into());
    replay("--discard-handled --dry-run").expect_prints(
        0,
        &["would discard done (order.created)", "would replay 0, left 0, discarded 1 already handled"],
    );
    replay("--force").expect_prints(0, &["replayed 1, left 0"]);
    fixture.dead_letter(&event("done"), FailureClass::Invariant);
    let discarded = replay("--discard-handled --json").expect(0);
    assert_eq!((discarded.json().number("replayed"), discarded.json().number("discarded")), (0, 1));
    let unchecked = fixture.dlq("replay --all").expect(0);
    unchecked.assert_prints(&["not checking for messages that were already handled", "replayed 0, left 0"]);
}

#[test]
fn interrupted_replay_reports_its_progress_and_exits_with_130() {
    use rustix::process::{Pid, Signal, kill_process};
    let fixture = Fixture::on_sqlqueue();
    fixture.dead_letter(&event("evt-1"), FailureClass::Poison);
    let mut command = fixture.command("replay --all --json --wait 1h");
    let child = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
    until("the replay", || fixture.listed("").is_empty());
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let output = child.wait_with_output().unwrap();
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (output.status.code(), &json["replayed"], &json["error"]),
        (Some(130), &1.into(), &"interrupted".into())
    );
}

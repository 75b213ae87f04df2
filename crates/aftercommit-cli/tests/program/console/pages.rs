//! What the pages show and change, over HTTP.

use super::{Console, href, ledger, publish};
use crate::each_database::on_databases;
use crate::job::Job;
use crate::run::Home;

on_databases!(
    confirmation_excludes_dead_letters_that_arrive_later,
    outbox_changes_cover_exactly_the_counted_events,
    empty_unmatched_and_unreadable_pages_differ
);

pub(super) fn migrated(database: Option<String>) -> Job {
    let job = ledger(database, "database");
    job.home.migrate(&job.database);
    job
}

fn audit(job: &Job) -> Vec<String> {
    job.rows("SELECT origin || ' ' || action || ' ' || status || ' ' || changed FROM inbox_audit ORDER BY id")
}

fn confirmation_excludes_dead_letters_that_arrive_later(database: Option<String>) {
    let job = ledger(database, "database");
    publish(&job, Some("new"), &["a1", "a2", "a3"]);
    publish(&job, None, &["b1"]);
    let (consumer, [console, other]) = (job.start(&[]), [(); 2].map(|()| Console::of(&job)));
    let replay = href(&console.shows("failures", "4 dead letters"), "failure-action?action=replay");
    let form = console.confirmation(&replay, "Replay 3 dead letters?");
    publish(&job, Some("new"), &["a4"]);
    job.until_rows("inbox_failures", 5);
    job.rows("INSERT INTO accounts VALUES ('new')");

    // Behind a load balancer, another instance gets the confirmation, and a double click sends it twice.
    other.confirm(&replay, &form, "3 of 3 changed");
    console.confirm(&replay, &form, "0 of 3 changed");
    job.until_rows("inbox_failures", 2);
    assert_eq!(job.rows("SELECT id FROM entries ORDER BY id"), ["a1", "a2", "a3"]);
    console.shows(console.get("search?id=a1+").header("location"), "Handled and recorded in the inbox");

    let timeline = console.shows("search?id=b1", "Stored as a dead letter");
    assert!(timeline.contains("Attempt 1 failed (poison)"), "{timeline}");
    let detail = href(&timeline, "failure?row=");
    let discard =
        href(&console.shows(&detail, "&#34;id&#34;: &#34;b1&#34;"), "failure-action?action=discard");
    console.confirm(&discard, &console.confirmation(&discard, "Discard 1 dead letter?"), "1 of 1 changed");
    assert_eq!(console.get(&detail).status, 404);
    console.shows("search?id=b1", "Requested discard: done");
    assert_eq!(job.rows("SELECT message_id FROM inbox_failures"), ["a4"]);
    assert_eq!(audit(&job), ["console replay done 3", "console replay done 0", "console discard done 1"]);
    consumer.stop();
}

fn outbox_changes_cover_exactly_the_counted_events(database: Option<String>) {
    let job = migrated(database);
    job.rows(
        "INSERT INTO outbox_events (event_id, aggregate_id, sequence, destination, status, attempts, last_error) VALUES \
         ('early', NULL, NULL, 'orders', 'pending', 0, NULL), ('first', 'order-1', 1, 'orders', 'failed', 3, 'no queue'), \
         ('second', 'order-1', 2, 'orders', 'pending', 0, NULL), ('alone', NULL, NULL, 'orders', 'failed', 1, 'too large'), \
         ('late', NULL, NULL, 'orders', 'pending', 0, NULL); \
         INSERT INTO outbox_scheduled (event_id, destination, not_before) VALUES ('reminder', 'orders', '2100-01-01T00:00:00.000Z')",
    );
    let (console, fail) = (Console::of(&job), |id| {
        job.rows(&format!("UPDATE outbox_events SET status = 'failed' WHERE event_id = '{id}'"))
    });
    console.shows("overview", "the outbox has 2 failed events");
    assert!(!console.shows("outbox?view=blocked", "no queue").contains("too large"));
    console.shows("event?id=second", "it waits for <a href=\"event?id=first\">");
    console.shows(
        &href(&console.shows("outbox?view=scheduled", "reminder"), "event?id="),
        "2100-01-01 00:00:00 UTC",
    );
    console.shows("search?id=reminder", "Scheduled to be published");

    let discard = "event-action?action=discard";
    let form = console.confirmation(discard, "Discard 2 failed events?");
    fail("early");
    console.confirm(discard, &form, "no longer those that were counted");
    let retry = "event-action?action=retry&id=first";
    console.confirm(retry, &console.confirmation(retry, "Retry 1 failed event?"), "1 of 1 changed");
    let form = console.confirmation(discard, "Discard 2 failed events?");
    fail("late");
    console.confirm(discard, &form, "2 of 2 changed");
    let events = job.rows("SELECT event_id || ' ' || status FROM outbox_events ORDER BY position");
    assert_eq!(events, ["first pending", "second pending", "late failed"]);
    assert_eq!(audit(&job), ["console discard failed 0", "console retry done 1", "console discard done 2"]);
}

fn empty_unmatched_and_unreadable_pages_differ(database: Option<String>) {
    let job = migrated(database);
    let console = Console::of(&job);
    for (page, text) in [
        ("overview", "No consumers yet"),
        ("failures", "No dead letters in the database"),
        ("failures?state=retrying&error=%27%7Bfailures%7D", "No match"),
        ("outbox", "No failed events"),
        ("outbox?type=x", "No match"),
        ("search?id=x", "No match"),
        ("audit", "No changes yet"),
        ("doctor", "the broker"),
    ] {
        assert!(!console.shows(page, text).contains("Cannot read"), "{page}");
    }
    for page in [
        "failures?class=posion",
        "failures?age=1y",
        "failures?after=x",
        "search?id=%00",
        "failure?row=x",
        "failure-action",
        "failure-action?action=discard&typ=order",
        "event-action?action=discard&topic=orders",
    ] {
        assert_eq!(console.get(page).status, 400, "{page}");
    }
    assert_eq!(console.post("pause?consumer=biling", "").status, 404);

    job.rows(
        "DROP TABLE inbox_audit; INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('c', 'm')",
    );
    assert!(console.post("pause?consumer=c", "").text().contains("The change failed"));
    job.rows("DROP TABLE inbox_failures");
    for page in ["overview", "failures", "search?id=m", "audit"] {
        let html =
            console.shows(page, if page == "overview" { "inbox is incomplete" } else { "Cannot read" });
        assert!(!html.contains("Nothing in this database") && !html.contains("No dead"), "{html}");
    }
    job.run("consumer pause").expect_stderr(3, "inbox_audit");
    assert_eq!(job.rows("SELECT reason FROM inbox_pauses"), [""; 0], "changed without a record");
}

#[cfg(feature = "postgres")]
#[test]
fn reader_sees_every_page_and_operator_makes_every_change() {
    let database = crate::database::Database::new();
    let (job, role) = (ledger(Some(database.url()), "database"), database.name());
    publish(&job, Some("new"), &["a1", "a2"]);
    let consumer = job.start(&[]);
    job.until_rows("inbox_failures", 2);
    consumer.stop();
    job.rows(&format!(
        "CREATE ROLE {role}; GRANT SELECT ON ALL TABLES IN SCHEMA public TO {role}; \
         INSERT INTO outbox_events (destination, status) VALUES ('orders', 'failed'); \
         INSERT INTO outbox_scheduled (event_id, destination, not_before) VALUES ('s', 'orders', '2100-01-01')"
    ));
    let url = format!("{}?options=-c%20role%3D{role}", database.url());
    let console =
        Console::start(&job.home, &["console", "--config", "c.toml", "--database", &url, "--read-only"]);
    for (page, text) in [
        ("overview", "2 dead letters"),
        ("search?id=a1", "dead letter"),
        ("outbox", "orders"),
        ("doctor", "No risk of loss"),
    ] {
        assert!(!console.shows(page, text).contains("Cannot read"), "{page}");
    }
    console.service.stop();
    let writable = ["console", "--config", "c.toml", "--database", &url];
    let refused = job.home.run(&writable).expect(3).err;
    job.rows(refused[refused.find("GRANT").unwrap()..].lines().next().unwrap());
    let console = Console::start(&job.home, &writable);
    for page in [
        "failure-action?action=replay&id=a1",
        "failure-action?action=discard",
        "event-action?action=retry",
        "event-cancel?selected=s",
    ] {
        console.confirm(page, &console.confirmation(page, " 1 "), "1 of 1 changed");
    }
    assert_eq!(
        ["pause", "resume"].map(|verb| console.post(&format!("{verb}?consumer=c"), "").status),
        [303; 2]
    );
    console.service.stop();
    job.rows(&format!("DROP OWNED BY {role}; DROP ROLE {role}"));
}

#[test]
fn broker_storage_shows_its_command_instead_of_a_zero_count() {
    let job = ledger(None, "broker");
    publish(&job, Some("new"), &["a1", "a2"]);
    let consumer = job.start(&[]);
    job.until_rows("(SELECT sum(dead_lettered) AS n FROM inbox_activity) WHERE n = 2", 1);
    consumer.stop();
    // A shutdown does not wait long to deregister.
    job.rows("DELETE FROM inbox_instances");
    let (console, command) =
        (Console::of(&job), "aftercommit dlq stats --broker URL --consumer c --source s");
    let overview = console.shows("overview", "c sent 2 dead letters to the broker in the last 10 min");
    assert!(
        overview.contains("<dt>Dead letters</dt><dd><small>at the broker") && overview.contains(command),
        "{overview}"
    );
    assert!(overview.contains("c has no running instance"), "{overview}");
    assert!(!console.shows("failures?consumer=c", command).contains("No "));
    console.shows("search?id=a1", "Dead-lettered at the broker");
    let line = command.strip_prefix("aftercommit ").unwrap().replace("URL", "sqlqueue:queue.db");
    let printed = job.home.run_line(&line, &["--json", "--wait", "50ms"]);
    assert_eq!(printed.expect(0).json().number("total"), 2);
    // No consumer has recorded its activity.
    job.rows("DELETE FROM inbox_activity");
    console.shows("overview", "<dt>Dead letters</dt><dd><small>unknown");
}

#[test]
fn audit_log_records_every_cli_change_except_dry_runs() {
    let job = ledger(None, "broker");
    publish(&job, Some("new"), &["a1", "a2", "a3", "a4"]);
    publish(&job, Some("open"), &["b1"]);
    let consumer = job.start(&[]);
    job.until_rows("entries, inbox_sources", 1);
    consumer.stop();
    job.rows(
        "INSERT INTO outbox_events (event_id, destination, status) VALUES ('e1', 'orders', 'failed'), ('e2', 'orders', 'failed'); \
         UPDATE inbox_messages SET processed_at = '2020-01-01T00:00:00.000Z'",
    );
    let at_broker = "--broker sqlqueue:queue.db --consumer c --source s --wait 50ms";
    for line in [
        &format!("dlq replay --id a1 --force-overtaken {at_broker}"),
        &format!("dlq discard --id a2 {at_broker}"),
        &format!("dlq import {at_broker}"),
        "dlq replay --all --force-overtaken --dry-run",
        "dlq replay --id a3 --force-overtaken",
        "dlq discard --all",
        "outbox retry --id e1",
        "outbox discard --all --dry-run",
        "outbox discard --all",
        "consumer pause --consumer c --reason upgrade",
        "consumer resume --consumer c",
        "inbox prune --older-than 1d --force --dry-run",
        "inbox prune --older-than 1d --force",
        "inbox forget --consumer c --source s --force",
    ] {
        job.run_on_database(line).expect(0);
    }
    let actions = [
        "replay", "discard", "import", "replay", "discard", "retry", "discard", "pause", "resume", "prune",
        "forget",
    ];
    assert_eq!(
        audit(&job),
        actions.map(|action| format!("cli {action} done {}", if action == "import" { 2 } else { 1 }))
    );
    let listed = job.run("audit --id a2 --json").expect(0).json();
    assert_eq!(listed.at("/changes/0/target"), r#"dead letters of c at the broker, source "s", id "a2""#);
    assert!(
        listed.at("/changes/0/operator").as_str().unwrap().contains('@')
            && listed.at("/changes/0/startedAt").is_string()
    );
    Console::of(&job).shows("audit", "consumer c, because: upgrade");
}

#[test]
fn long_change_shows_progress_and_can_be_stopped_by_another_process() {
    let job = ledger(None, "database");
    let ids = Vec::from_iter((0..120).map(|n| format!("m{n}")));
    publish(&job, Some("new"), &Vec::from_iter(ids.iter().map(String::as_str)));
    let (consumer, console) = (job.start(&[]), Console::of(&job));
    // The console caches its first count.
    job.until_rows("inbox_failures WHERE state = 'dead'", 120);
    let first = console.shows("failures", "120 dead letters");
    consumer.stop();
    let second = console.shows(&href(&first, "failures?after="), ">m69<");
    assert!(first.contains(">m70<") && !second.contains(">m70<") && second.contains("Next page"));

    let replay = crate::service::Service::start(
        &job.home,
        &["dlq", "replay", "--config", "c.toml", "--all", "--rate", "1"],
    );
    job.until_rows("inbox_audit WHERE status = 'running' AND changed > 0", 1);
    assert!(console.get("change?id=1").text().contains("<progress"));
    assert_eq!(console.post("stop?id=1", "").status, 303);
    assert!(
        console.shows("change?id=1", "Stopped").contains("Stop requested by</dt><dd class=\"text\">alice")
    );
    let replayed = job.count("inbox_failures WHERE state = 'waiting'");
    assert_eq!((audit(&job), replayed < 120), (vec![format!("cli replay stopped {replayed}")], true));
    drop(replay);
    job.rows("UPDATE inbox_audit SET status = 'running', updated_at = '2020-01-01T00:00:00.000Z'");
    console.shows("change?id=1", "Interrupted");
}

#[test]
fn demo_needs_no_server_and_its_failures_can_be_replayed() {
    let home = Home::new();
    let console = Console::start(&home, &["demo", "--console"]);
    console.shows("outbox?view=blocked", "points-1020-1");
    console.shows("search?id=order-1001", "Published to orders");
    let timeline = console.shows("search?id=order-1001", "Stored as a dead letter");
    assert!(
        timeline.find("Published to orders").unwrap() < timeline.find("no tax rate").unwrap(),
        "{timeline}"
    );
    let detail = console.shows(&href(&timeline, "failure?row="), "(masked)");
    assert!(!detail.contains("Bearer demo"));
    let replay = href(&detail, "failure-action?action=replay");
    console.confirm(&replay, &console.confirmation(&replay, "Replay 1 dead letter?"), "1 of 1 changed");
    crate::service::until("all three consumers", || {
        console.get("search?id=order-1001").text().matches("Handled and").count() == 3
    });
    let log = console.service.stop();
    assert!(!log.contains("ERROR"), "{log}");
    home.assert_clean();
}

//! An operator's work in a browser, by keyboard alone, against a real consumer.

use test_servers::services::postgres::{Node, NodeOptions, Shutdown};

use super::webdriver::{Browser, ENTER, TAB};
use super::{Console, ledger, publish};
use crate::job::Job;

fn open(job: &Job) -> (Console, Browser) {
    let (console, browser) = (Console::of(job), Browser::start(&job.home));
    browser.emulate(1280, "light");
    browser.open(&console.link);
    (console, browser)
}

#[test]
fn operator_replays_a_group_and_pauses_and_resumes() {
    let database = crate::database::Database::new();
    let job = ledger(Some(database.url()), "database");
    publish(&job, Some("new"), &["a1", "a2", "a3"]);
    publish(&job, None, &["b1"]);
    let consumer = job.start(&[]);
    job.until_rows("inbox_failures", 4);
    let (console, browser) = open(&job);
    browser.shows("c has 4 dead letters");
    assert_eq!(browser.run("return location.href"), console.url("overview"));
    browser.activate(".alerts", "c has 4");
    browser.shows("Messages\tConsumer");
    browser.activate("#message-list", "a2");
    browser.shows("violates not-null constraint");
    job.rows("INSERT INTO accounts VALUES ('new')");
    browser.activate("main", "All dead letters with this cause");
    browser.shows("3 dead letters");
    browser.activate("#cause-list", "Replay");
    browser.shows("Replay 3 dead letters?");
    browser.activate("form", "Replay 3");
    browser.shows("3 of 3 changed");
    job.until_rows("inbox_failures", 1);

    browser.activate("main", "Overview");
    browser.shows("c has 1 dead letter");
    browser.activate(".consumer", "Pause");
    browser.shows("Pause c?");
    browser.activate("", "Skip to the content");
    browser.press(&format!("{TAB}upgrade{ENTER}"));
    browser.until("the pause and its reason", |text| {
        text.contains("c is paused") && text.contains("\nupgrade\n")
    });
    job.until_rows("inbox_instances WHERE state = 'paused'", 1);
    publish(&job, Some("new"), &["a1", "a4"]);
    browser.shows("c\nPaused");
    assert_eq!(job.rows("SELECT id FROM entries").len(), 3);
    browser.activate(".consumer", "Resume");
    job.until_rows("inbox_messages", 4);
    consumer.stop();
    assert_eq!(job.rows("SELECT id FROM entries ORDER BY id"), ["a1", "a2", "a3", "a4"]);
    assert_eq!(
        job.rows("SELECT operator || ' ' || action FROM inbox_audit ORDER BY id"),
        ["alice replay", "alice pause", "alice resume"]
    );
    assert_eq!(browser.errors(), Vec::<serde_json::Value>::new());
}

#[test]
fn open_page_is_marked_stale_during_an_outage_and_recovers() {
    let node = Node::start(NodeOptions { extra_config: "" }).unwrap();
    let job = ledger(Some(node.url()), "database");
    let (_consumer, (console, browser)) = (job.start(&[]), open(&job));
    browser.shows("Running");
    browser.activate(".consumer", "Instances");
    node.stop(Shutdown::Immediate).unwrap();
    browser.shows("This data is stale");
    browser.until("the cause beside the old data", |page| {
        page.contains("Cannot read the database") && page.contains("Running")
    });
    publish(&job, Some("new"), &["a1"]);
    node.start_again().unwrap();
    browser.until("current data", |page| page.contains("c has 1 dead letter") && !page.contains("stale"));
    assert_eq!(
        browser.run("return document.activeElement.matches('details[open] summary')"),
        true,
        "a refresh lost the focus"
    );

    node.stop(Shutdown::Fast).unwrap();
    console.shows("doctor", "could not be checked");
    browser.open(&console.url("failures"));
    browser.shows("This page tries again by itself");
    node.start_again().unwrap();
    browser.until("the list with its filter", |page| {
        page.contains("1 dead letter") && page.contains("Error contains")
    });
    browser.open(&console.url("overview"));
    console.service.stop();
    browser.shows("The console does not respond");
}

#[test]
fn selection_survives_a_refresh_and_needs_no_script() {
    let job = super::migrated(None);
    let rows =
        ["s1", "s2", "s 3%"].map(|id| format!("('{id}', 'orders', '2100-01-01T00:00:00.000Z')")).join(", ");
    job.rows(&format!(
        "INSERT INTO outbox_scheduled (event_id, destination, not_before) VALUES {rows}; \
         INSERT INTO inbox_failures (fingerprint, message_id, consumer_name, source, key_id, state, size, envelope) \
         SELECT event_id, event_id, 'c', 's', hex(zeroblob(16)), 'dead', 0, '' FROM outbox_scheduled"
    ));
    let console =
        Console::start(&job.home, &["console", "--config", "c.toml", "--path-prefix", "/ops/messages"]);
    let browser = Browser::start(&job.home);
    browser.open(&console.link.replace("/?", "/outbox?view=scheduled&"));
    browser.check("Select s1");
    browser.check("Select s 3%");
    job.rows("UPDATE outbox_scheduled SET event_type = 'refreshed'");
    // As on a page whose counts are pending.
    browser.run("document.getElementById('main').dataset.refresh = 1; return import('./console.js?again').then(() => {})");
    browser.shows("refreshed");
    browser.activate("#selection", "Cancel selected");
    browser.shows("Cancel 2 scheduled events?");
    browser.activate("form", "Cancel 2");
    browser.shows("2 of 2 changed");
    assert_eq!(job.rows("SELECT event_id FROM outbox_scheduled"), ["s2"]);

    browser.disable_scripts();
    browser.emulate(375, "light");
    browser.open(&console.url("failures"));
    browser.check("Select s2");
    browser.activate("#selection", "Discard selected");
    browser.shows("Discard 1 dead letter?");
    browser.activate("form", "Discard 1");
    browser.shows("1 of 1 changed");
    assert_eq!(job.rows("SELECT message_id FROM inbox_failures ORDER BY 1"), ["s 3%", "s1"]);
}

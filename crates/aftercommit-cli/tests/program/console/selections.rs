//! Searching by a field, selecting rows and cancelling scheduled events, over HTTP.

use super::{Console, href, ledger, migrated, publish};
use crate::each_database::on_databases;

on_databases!(
    only_selected_dead_letters_change_and_in_their_original_order,
    only_selected_events_change,
    cancellation_reports_an_event_that_a_relay_took_first
);

/// The ids in a page's tables.
fn listed(html: &str) -> Vec<&str> {
    html.split(r#"<td class="lead id"><a "#)
        .skip(1)
        .map(|cell| cell.split(['>', '<']).nth(1).unwrap())
        .collect()
}

fn tab_counts(html: &str) -> Vec<&str> {
    let tabs = html.split(r#"<nav id="tabs""#).nth(1).unwrap().split("</nav>").next().unwrap();
    tabs.split(r#"neutral">"#).skip(1).map(|badge| badge.split('<').next().unwrap()).collect()
}

/// The parameters that a list's form sends with these rows checked, counted from the top.
fn checking(html: &str, rows: &[usize]) -> String {
    let values =
        Vec::from_iter(html.split(r#"name="selected""#).skip(1).map(|it| it.split('"').nth(3).unwrap()));
    rows.iter().fold("only=selected".to_owned(), |all, row| {
        format!("{all}&selected={}", values[*row].replace('%', "%25"))
    })
}

fn only_selected_dead_letters_change_and_in_their_original_order(database: Option<String>) {
    let job = ledger(database, "database");
    let config = job.home.read("c.toml");
    job.home
        .write("c.toml", format!("key = '/account'\nunordered = true\ncircuit_breaker = false\n{config}"));
    publish(&job, Some("new"), &["a1", "a2", "a3", "a4", "a5"]);
    let (consumer, console) = (job.start(&[]), Console::of(&job));
    job.until_rows("inbox_failures WHERE state = 'dead'", 5);
    let list = console.shows("failures", "5 dead letters");
    assert_eq!(
        (listed(&list), tab_counts(&list)),
        (vec!["a5", "a4", "a3", "a2", "a1"], vec!["5", "0", "0", "0"])
    );
    assert_eq!(listed(&console.shows("search?by=key&id=new", "Searched for this key")), listed(&list));

    let discard = |rows| format!("failure-action?action=discard&{}", checking(&list, rows));
    let form = console.confirmation(&discard(&[1, 3]), "Discard 2 dead letters?");
    console.shows(&discard(&[]), "Nothing is selected");
    assert_eq!(console.post(&discard(&[]), &form).status, 400);
    assert_eq!(listed(&console.confirm(&discard(&[1, 3]), &form, "2 of 2 changed")), ["a2", "a4"]);
    assert_eq!(href(&console.shows("search?id=a4", "Removed by a bulk discard"), "change?"), "change?id=1");

    job.rows("INSERT INTO accounts VALUES ('new')");
    let replay = format!("failure-action?action=replay&{}", checking(&list, &[0, 1, 4]));
    let form = console.confirmation(&replay, "1 of the 3 selected rows");
    console.confirm(&replay, &format!("{form}&force_overtaken=true"), "2 of 2 changed");
    job.until_rows("inbox_failures", 1);
    // A table without a key or a deleted row is read in insertion order.
    assert_eq!(job.rows("SELECT id FROM entries"), ["a1", "a5"]);
    assert_eq!(job.rows("SELECT message_id FROM inbox_failures"), ["a3"]);
    consumer.stop();
}

fn only_selected_events_change(database: Option<String>) {
    let job = migrated(database);
    let ids = (0..51).map(|n| format!("e{n}")).chain(["a,b&c=%20+\n\u{202e}".to_owned()]);
    let rows = Vec::from_iter(ids.map(|id| format!("('{id}', 'orders', 'failed')"))).join(", ");
    job.rows(&format!(
        "INSERT INTO outbox_events (event_id, destination, status) VALUES ('other', 'mail', 'failed'), {rows}"
    ));
    let console = Console::of(&job);
    let list = console.shows("outbox?destination=orders", "Newest first");
    assert_eq!((&listed(&list)[1..3], tab_counts(&list)), (&["e50", "e49"][..], vec!["52", "0", "0", "0"]));
    let next = href(&list, "outbox?destination=orders&#38;view=failed&#38;after=");
    assert_eq!(listed(&console.shows(&next, "First page")), ["e1", "e0"]);

    let retry = format!("event-action?action=retry&{}", checking(&list, &[0, 2]));
    console.confirm(&retry, &console.confirmation(&retry, "Retry 2 failed events?"), "2 of 2 changed");
    let pending = job.rows("SELECT event_id FROM outbox_events WHERE status = 'pending' ORDER BY position");
    assert_eq!(pending, ["e49", "a,b&c=%20+\n\u{202e}"]);
    let discard = format!("event-action?action=discard&{}", checking(&list, &[1, 2, 4]));
    let change =
        console.confirm(&discard, &console.confirmation(&discard, "1 of the 3 selected"), "2 of 2 changed");
    assert_eq!(listed(&change), ["e47", "e50"]);
    // "Discard all" keeps the list's filter.
    console.shows(&href(&list, "event-action?action=discard"), "Discard 48 failed events?");
    for page in ["event-action?action=discard&only=selected", "event-action?action=cancel", "event-cancel"] {
        assert_eq!(console.get(page).status, 400, "{page}");
    }
}

fn cancellation_reports_an_event_that_a_relay_took_first(database: Option<String>) {
    let job = migrated(database);
    // It creates the queue.
    publish(&job, None, &["m"]);
    let rows =
        ["s1", "s2", "s3", "s4"].map(|id| format!("('{id}', '', 's', 'saga-1', '2100-01-01T00:00:00.000Z')"));
    job.rows(&format!(
        "INSERT INTO outbox_scheduled (event_id, destination, routing_key, correlation_id, not_before) VALUES {}",
        rows.join(", ")
    ));
    let console = Console::of(&job);
    let list = console.shows("outbox?view=scheduled", "Cancel selected");
    assert_eq!(tab_counts(&list), ["0", "0", "0", "4"]);
    let one = href(&console.shows("event?id=s1", "saga-1"), "event-cancel?");
    let form = console.confirmation(&one, "Cancel 1 scheduled event?");
    console.confirm(&one, &form, "1 of 1 changed");
    console.confirm(&one, &form, "it was cancelled before");
    console.shows("search?id=s1", "Requested cancel: done");

    let two = format!("event-cancel?{}", checking(&list, &[1, 3]));
    let form = console.confirmation(&two, "Cancel 2 scheduled events?");
    job.rows("UPDATE outbox_scheduled SET not_before = '2020-01-01T00:00:00.000Z' WHERE event_id = 's2'");
    let relay = crate::service::Service::start(
        &job.home,
        &["relay", "--database", &job.database, "--broker", "sqlqueue:queue.db"],
    );
    job.until_rows("outbox_events WHERE status = 'published'", 1);
    relay.stop();
    let change = console.confirm(&two, &form, "&#34;s2&#34; was not cancelled: too late");
    assert!(change.contains("1 of 2 changed") && listed(&change) == ["s4"], "{change}");
    console.shows(&two, "Nothing to cancel");

    console.shows("search?id=saga-1", "Search by correlation id");
    let search = "search?by=correlation&id=saga-1";
    assert_eq!(listed(&console.shows(search, "Not searched: published events")), ["s3"]);
    assert_eq!(listed(&console.shows(&format!("{search}&published=true"), "Published events")), ["s3", "s2"]);
    job.rows("DROP TABLE outbox_scheduled");
    console.shows("search?by=aggregate&id=x", "<strong>Not searched</strong>");
    console.shows("outbox", "No failed events");
}

#[test]
fn cause_is_shown_as_one_of_its_errors() {
    let job = migrated(None);
    job.rows(
        "INSERT INTO inbox_failures (fingerprint, consumer_name, source, key_id, state, size, envelope, cause, last_error) VALUES \
         ('1', 'b', 's', 'k', 'dead', 0, '', 'not a #-bit integer', 'not a 64-bit integer'), \
         ('2', 'b', 's', 'k', 'retrying', 0, '', NULL, NULL), ('3', 'other', 's', 'k', 'early', 0, '', NULL, NULL)",
    );
    let console = Console::of(&job);
    let list = console.shows("failures?consumer=b", r#"id="cause-1">not a 64-bit integer"#);
    assert_eq!(tab_counts(&list), ["1", "1", "0", "0"]);
    console.shows(&href(&list, "failures?consumer=b&#38;cause="), "errors like <code>not a 64-bit");
    console.shows(&href(&list, "failure-action?"), "For example: <code>not a 64-bit");
}

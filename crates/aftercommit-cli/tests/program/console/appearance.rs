//! Every page in a browser: accessible, within the window, and inert whatever a message contains.
//!
//! With `AFTERCOMMIT_SCREENSHOTS=FOLDER`, these tests save a screenshot of each.

use std::sync::Arc;

use aftercommit::core::{FailureClass, MessageId};
use aftercommit::inbox::InboxStore as _;
use aftercommit::inbox::dead_letters::DeadLetter;
use aftercommit::inbox::driver::failures::{Record, Scope};
use aftercommit::sql::SqliteInbox;
use aftercommit::{Message, Subscription};
use serde_json::json;

use super::webdriver::Browser;
use super::{Console, href};
use crate::run::Home;
use crate::service::sqlite;

const MARKUP: &str = "\"'></pre></textarea><img src=x onerror=alert(1)><script>alert(1)</script>\u{202e}";
const DATABASE: &str = "sqlite:shop.db";

struct Inspector {
    browser: Browser,
    axe: String,
}

impl Inspector {
    fn new(home: &Home, console: &Console) -> Self {
        let browser = Browser::start(home);
        browser.open(&console.link);
        Self { browser, axe: test_servers::browser::axe_core().unwrap() }
    }

    fn inspect(&self, console: &Console, name: &str, page: &str) {
        let Self { browser, axe } = self;
        browser.open(&console.url(page));
        browser.until("the page's results", |text| {
            !["Counting…", "Searching…", "Checking…", "cause…"].iter().any(|it| text.contains(it))
        });
        browser.run(&format!("{axe}; document.querySelector('details')?.setAttribute('open', '')"));
        browser.run("document.querySelector('.check input')?.click()");
        for (width, scheme) in [(1280, "light"), (1280, "dark"), (375, "light"), (375, "dark")] {
            browser.emulate(width, scheme);
            if let Some(folder) = std::env::var_os("AFTERCOMMIT_SCREENSHOTS") {
                std::fs::write(
                    std::path::Path::new(&folder).join(format!("{name}-{width}-{scheme}.png")),
                    browser.screenshot(),
                )
                .unwrap();
            }
            let problems = browser.run(
                "return axe.run({ preload: false, resultTypes: ['violations'] }).then((result) => [
                    ...result.violations.map((it) => `${it.id}: ${it.nodes[0].html}`),
                    ...(document.documentElement.scrollWidth > innerWidth ? ['wider than the window'] : []),
                    ...[...document.querySelectorAll('body script, main img')].map((it) => `injected ${it.outerHTML}`),
                    ...(document.body.textContent.includes('\\u202e') ? ['reversed text'] : []),
                ])",
            );
            assert_eq!(problems, json!([]), "{page} at {width} px, {scheme}");
        }
        assert_eq!(json!(browser.errors()), json!([]), "{page}");
    }
}

#[test]
fn empty_pages_are_accessible() {
    let home = Home::new();
    home.migrate(DATABASE);
    let console = Console::start(&home, &["console", "--database", DATABASE]);
    let inspector = Inspector::new(&home, &console);
    for page in ["overview", "failures", "outbox", "doctor", "audit", "search", "missing"] {
        inspector.inspect(&console, &format!("empty-{page}"), page);
    }
    inspector.inspect(&console, "no-match-failures", "failures?error=timeout");
    inspector.inspect(&console, "no-match-search", "search?id=order-1");
    sqlite(&home, "shop.db", "DROP TABLE inbox_failures; DROP TABLE outbox_events");
    for page in ["overview", "failures"] {
        console.shows(page, "inbox_failures");
        inspector.inspect(&console, &format!("unreadable-{page}"), page);
    }
}

#[test]
fn full_pages_are_accessible() {
    let home = Home::new();
    let console = Console::start(&home, &["demo", "--console"]);
    let inspector = Inspector::new(&home, &console);
    let retry = "event-action?action=retry";
    console.confirm(retry, &console.confirmation(retry, "Retry 3 failed events?"), "3 of 3 changed");
    console.post("pause?consumer=statistics", "reason=Moving+the+reports+database");
    let failure = href(&console.shows("search?id=order-1001", "Stored as a dead letter"), "failure?row=");
    for (name, page) in [
        ("failures", "failures"),
        ("retries", "failures?state=retrying"),
        ("failure", &failure),
        ("replay", "failure-action?action=replay"),
        ("discard", "failure-action?action=discard&class=poison"),
        ("search", "search?id=order-1001"),
        ("outbox", "outbox"),
        ("scheduled", "outbox?view=scheduled"),
        ("event", "event?id=points-1020-1"),
        ("event-discard", "event-action?action=discard"),
        ("pause", "pause?consumer=billing"),
        ("doctor", "doctor"),
        ("audit", "audit"),
        ("change", "change?id=1"),
        ("overview", "overview"),
    ] {
        inspector.inspect(&console, &format!("full-{name}"), page);
    }
}

#[test]
fn searches_and_selections_are_accessible() {
    let home = Home::new();
    let console = Console::start(&home, &["demo", "--console"]);
    let inspector = Inspector::new(&home, &console);
    let failure = href(&console.shows("search?id=order-1001", "Stored as a dead letter"), "failure?row=");
    let scheduled = href(&console.shows("outbox?view=scheduled", "Cancel selected"), "event?id=");
    let cancel = scheduled.replace("event?id=", "event-cancel?selected=gone&selected=");
    console.shows("outbox", "points-1020-1");
    for (name, page) in [
        ("matches", "search?by=key&id=order-1001&published=true"),
        ("replay", &failure.replace("failure?row=", "failure-action?action=replay&selected=1&selected=")),
        ("retry", "event-action?action=retry&selected=points-1020-1"),
        ("none", "event-cancel?only=selected"),
        ("scheduled", &scheduled),
        ("cancel", &cancel),
    ] {
        inspector.inspect(&console, &format!("selected-{name}"), page);
    }
    console.confirm(&cancel, &console.confirmation(&cancel, "Cancel 1 scheduled event?"), "Removed messages");
    inspector.inspect(&console, "selected-change", "change?id=1");
}

/// A console with one dead letter for each body, in whose other fields is markup. Returns their pages.
fn with_bodies(home: &Home, bodies: &[Vec<u8>]) -> (Console, Vec<String>) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = SqliteInbox::open(home.path("shop.db"), Default::default()).await.unwrap();
        store.migrate().await.unwrap();
        let scope = Scope::of(&Subscription::new("billing", MARKUP).unwrap());
        let dead_letters = Vec::from_iter(bodies.iter().enumerate().map(|(index, body)| {
            let mut message = Message::new(body.clone()).with_type(MARKUP).with_key(vec![0xff, 0]);
            message.headers.set(MARKUP, MARKUP.repeat(1000).as_str());
            message.headers.set("X-Api-Key", "hunter2");
            let mut dead_letter = DeadLetter::of(&message);
            (dead_letter.error, dead_letter.class) =
                (Some(format!("{MARKUP}{}", "w".repeat(900))), Some(FailureClass::Poison));
            (
                Record::new(
                    &scope,
                    Arc::new(message),
                    MessageId::new(format!("{index}<img src=x>&#{}", "i".repeat(200))).ok(),
                ),
                dead_letter,
            )
        }));
        store.failure_admin().import(&scope, &dead_letters).await.unwrap();
        store.pool().close().await;
    });
    let console = Console::start(home, &["console", "--database", DATABASE]);
    (console, (1..=bodies.len()).map(|row| format!("failure?row={row}")).collect())
}

fn bodies() -> [Vec<u8>; 3] {
    [
        MARKUP.into(),
        (0..=255).cycle().take(10 << 20).collect(),
        MARKUP.repeat((10 << 20) / MARKUP.len()).into(),
    ]
}

#[test]
fn content_is_escaped_bounded_masked_and_downloadable() {
    let (home, bodies) = (Home::new(), bodies());
    let (console, pages) = with_bodies(&home, &bodies);
    let list = console.shows("failures", "3 dead letters");
    let group = href(&list, "failure-action?action=discard");
    for page in pages.iter().chain([&"failures".to_owned(), &group]) {
        let html = console.shows(page, "&#60;img src=x");
        assert!(
            !html.contains("<img src=x")
                && !html.contains('\u{202e}')
                && !html.contains("hunter2")
                && html.len() < 200_000,
            "{page}"
        );
    }
    for (page, body) in pages.iter().zip(&bodies) {
        let file = console.get(&href(&console.get(page).text(), "failure-body?"));
        assert!(file.body == *body && file.header("content-disposition").starts_with("attachment"), "{page}");
        assert_eq!(
            [file.header("content-type"), file.header("x-content-type-options")],
            ["application/octet-stream", "nosniff"]
        );
    }
    console.confirm(&group, &console.confirmation(&group, "Discard 3 dead letters?"), "3 of 3 changed");
}

#[test]
fn pages_with_markup_and_large_bodies_are_accessible() {
    let home = Home::new();
    let (console, pages) = with_bodies(&home, &bodies());
    let inspector = Inspector::new(&home, &console);
    let [group, timeline] =
        ["failures?", "search?id="].map(|start| href(&console.shows(&pages[0], "Timeline"), start));
    for (name, page) in ["markup", "binary", "large"]
        .into_iter()
        .zip(&pages)
        .chain([("group", &group), ("search", &timeline)])
    {
        inspector.inspect(&console, &format!("odd-{name}"), page);
    }
}

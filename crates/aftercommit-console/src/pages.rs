//! The routes, and what all pages share. Every page is one segment below the console's path, so that all links can be relative.

mod audit;
mod cancel;
mod chart;
mod consumer;
mod doctor;
mod error;
mod event;
mod event_action;
mod failure;
mod failure_action;
mod failures;
mod matches;
mod outbox;
mod overview;
mod pause;
mod search;
mod selection;

use std::sync::Arc;

use aftercommit_core::Message;
use aftercommit_core::driver::is_terminal_control;
use aftercommit_inbox::driver::admin::Role;
use askama::Template;
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::middleware::{Next, from_fn};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use axum::routing::{MethodRouter, get, post};
use time::OffsetDateTime;

pub(crate) use self::error::render_error;
use crate::Console;
use crate::error::PageError;
use crate::format::Time as _;
use crate::request::{Session, last_segment};

pub(crate) const PAGE_SIZE: usize = 50;

/// Milliseconds until a live page, and one that waits for a result, reloads.
const LIVE_INTERVAL: u32 = 5000;
const PENDING_INTERVAL: u32 = 500;

const NAVIGATION: [(&str, &str); 5] = [
    ("overview", "Overview"),
    ("failures", "Failures"),
    ("outbox", "Outbox"),
    ("doctor", "Doctor"),
    ("audit", "Audit"),
];

type PageResult = Result<Response, PageError>;

pub(crate) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/overview", get(overview::show))
        .route("/pause", get(pause::confirm).post(pause::pause))
        .route("/resume", post(pause::resume))
        .route("/failures", get(failures::list))
        .route("/failure", get(failure::show))
        .route("/failure-body", get(failure::body))
        .route("/failure-action", get(failure_action::confirm).post(failure_action::start))
        .route("/search", get(search::show))
        .route("/outbox", get(outbox::list))
        .route("/event", get(event::show))
        .route("/event-body", get(event::body))
        .route("/event-action", get(event_action::confirm).post(event_action::start))
        .route("/event-cancel", get(cancel::confirm).post(cancel::start))
        .route("/audit", get(audit::list))
        .route("/change", get(audit::show))
        .route("/stop", post(audit::stop))
        .route_layer(from_fn(check_role))
        .route("/", get(home))
        // It lists a refusal among its findings.
        .route("/doctor", get(doctor::show))
        .route("/console.css", asset("text/css; charset=utf-8", include_str!("../assets/console.css")))
        .route("/console.js", asset("text/javascript; charset=utf-8", include_str!("../assets/console.js")))
        .route("/icon.svg", asset("image/svg+xml", include_str!("../assets/icon.svg")))
        .fallback(async || PageError::not_found("The console has no such page.", "Check the address."))
}

/// Only the first request that passes asks the database.
async fn check_role(session: Session, request: Request, next: Next) -> PageResult {
    let role = if session.console.is_read_only { Role::Reader } else { Role::Operator };
    session.admin().check(role).await?;
    Ok(next.run(request).await)
}

async fn home(request: Request) -> Redirect {
    match last_segment(&request) {
        "" => Redirect::to("overview"),
        prefix => Redirect::to(&format!("./{prefix}/overview")),
    }
}

fn asset(kind: &'static str, content: &'static str) -> MethodRouter<Arc<Console>> {
    get(async move || ([(CONTENT_TYPE, kind), (CACHE_CONTROL, "private, max-age=60")], content))
}

/// What `base.html` shows around a page.
struct Layout {
    title: String,
    /// The current entry of [`NAVIGATION`].
    section: &'static str,
    name: String,
    user: String,
    may_change: bool,
    /// The milliseconds until the page reloads.
    refresh: Option<u32>,
    is_live: bool,
    has_checkboxes: bool,
    read_at: String,
    search: String,
}

impl Layout {
    fn new(session: &Session, section: &'static str, title: &str) -> Self {
        Self {
            title: title.to_owned(),
            section,
            name: session.console.name.clone(),
            user: session.user.name.clone(),
            may_change: session.may_change(),
            refresh: None,
            is_live: false,
            has_checkboxes: false,
            read_at: Some(OffsetDateTime::now_utc()).absolute(),
            search: String::new(),
        }
    }

    /// Has the page refresh itself for as long as it is open.
    fn live(self, is_live: bool) -> Self {
        Self { is_live, refresh: self.refresh.or(is_live.then_some(LIVE_INTERVAL)), ..self }
    }

    /// Lets a user who may make changes select rows. Without a script, the page then does not reload, which would clear the selection.
    fn selectable(self, has_rows: bool) -> Self {
        Self { has_checkboxes: has_rows && self.may_change, ..self }
    }

    /// Has the page reload soon, because it waits for a result.
    fn pending(self, is_pending: bool) -> Self {
        Self { refresh: is_pending.then_some(PENDING_INTERVAL).or(self.refresh), ..self }
    }
}

/// The templates escape markup. This also escapes the characters that are invisible or reverse the text around them.
fn render(page: &impl Template) -> Response {
    let Ok(html) = page.render() else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };
    let mut escaped = String::with_capacity(html.len());
    for c in html.chars() {
        if is_terminal_control(c) && !matches!(c, '\n' | '\r' | '\t') {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    Html(escaped).into_response()
}

/// A body as a file that no browser displays.
fn download(message: &Message) -> Response {
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, r#"attachment; filename="body.bin""#),
    ];
    (headers, message.body.clone().unwrap_or_default()).into_response()
}

/// An empty form field selects everything.
fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// A state in a word, and its colour.
#[derive(Clone, Copy, Template)]
#[template(source = r#"<span class="badge {{ tone.class() }}">{{ text }}</span>"#, ext = "html")]
struct Badge {
    text: &'static str,
    tone: Tone,
}

/// The most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tone {
    Bad,
    Warning,
    Neutral,
    Good,
}

impl Tone {
    const fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warning => "warning",
            Self::Neutral => "neutral",
            Self::Good => "good",
        }
    }

    const fn badge(self, text: &'static str) -> Badge {
        Badge { text, tone: self }
    }
}

/// A link among tabs.
struct Tab {
    text: &'static str,
    /// `None` while it is being counted, or if it cannot be.
    count: Option<u64>,
    link: String,
    is_current: bool,
}

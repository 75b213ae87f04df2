//! The messages and events of a key, an aggregate or a correlation id.
//!
//! Indexes for these fields would slow every write. So this search runs only when it is chosen, and in the background.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_admin::Admin;
use aftercommit_core::StoreError;
use aftercommit_inbox::dead_letters::{FailureEntry, Query};
use aftercommit_outbox::admin::{OutboxEntry, OutboxFilter, Status};
use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use super::event::{SCHEDULED, destination, status};
use super::selection::names;
use super::{Badge, Layout, PAGE_SIZE, PageResult, render};
use crate::error::{PageError, Problem};
use crate::format::{Age as _, Text as _, Time as _};
use crate::request::{Session, link};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Field {
    #[default]
    Id,
    Key,
    Aggregate,
    Correlation,
}

impl Field {
    pub(super) const ALL: [Self; 4] = [Self::Id, Self::Key, Self::Aggregate, Self::Correlation];

    /// The parameter and the noun.
    pub(super) const fn texts(self) -> [&'static str; 2] {
        match self {
            Self::Id => ["id", "id"],
            Self::Key => ["key", "key"],
            Self::Aggregate => ["aggregate", "aggregate"],
            Self::Correlation => ["correlation", "correlation id"],
        }
    }
}

/// The parameters of the search page, and its form.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Template)]
#[serde(default)]
#[template(path = "search_form.html")]
pub(super) struct Search {
    #[serde(rename = "id")]
    pub(super) text: String,
    pub(super) by: Field,
    /// Whether to read the published events, which may number millions.
    published: bool,
}

#[derive(Template)]
#[template(path = "matches.html")]
struct Matches {
    layout: Layout,
    search: Search,
    /// `None` while they are being searched.
    places: Option<Arc<Vec<Place>>>,
    age: Option<Duration>,
}

/// What was found in one kind of row.
struct Place {
    title: &'static str,
    /// The headings of [`Match::owner`] and [`Match::at`].
    columns: [&'static str; 2],
    /// One more than is shown, if there are more.
    found: Result<Vec<Match>, Problem>,
}

struct Match {
    id: String,
    link: String,
    state: Badge,
    /// The consumer or destination.
    owner: String,
    event_type: Option<String>,
    at: Option<OffsetDateTime>,
}

impl Match {
    fn of_stored(FailureEntry { row, letter: dead_letter, state, stored_at, .. }: FailureEntry) -> Self {
        Self {
            id: dead_letter.message_id.map_or_else(|| "No id".to_owned(), |id| id.to_string()),
            link: format!("failure?row={row}"),
            state: names(state).badge,
            owner: dead_letter.consumer.or_dash(),
            event_type: dead_letter.event_type,
            at: dead_letter.last_failed_at.or(stored_at),
        }
    }

    fn of_event(entry: OutboxEntry) -> Self {
        Self {
            link: link("event", &[("id", &entry.id)]),
            state: status(&entry.status),
            owner: destination(&entry),
            id: entry.id,
            event_type: entry.event_type,
            at: entry.published_at.or(entry.occurred_at),
        }
    }

    fn of_scheduled(entry: OutboxEntry) -> Self {
        Self { state: SCHEDULED, at: entry.next_attempt_at, ..Self::of_event(entry) }
    }
}

impl Search {
    /// The search to try if this one finds nothing. A value may end with a space, but a pasted one more often does.
    pub(super) fn trimmed_link(&self) -> Option<String> {
        let text = self.text.trim().to_owned();
        (text != self.text).then(|| link("search", &Self { text, ..*self }))
    }

    /// Reads the tables in the order in which a message moves through them, so that one that moves meanwhile is found.
    async fn run(self, admin: Admin) -> Result<Vec<Place>, StoreError> {
        let (mut query, mut filter, limit) = (Query::default(), OutboxFilter::default(), PAGE_SIZE + 1);
        let text = Some(self.text);
        match self.by {
            Field::Id => (query.message_id, filter.id) = (text.clone(), text),
            Field::Key => [query.key, filter.key] = [text.clone(), text].map(|it| it.map(String::into_bytes)),
            Field::Aggregate => (query.aggregate_id, filter.aggregate_id) = (text.clone(), text),
            Field::Correlation => (query.correlation_id, filter.correlation_id) = (text.clone(), text),
        }
        query.limit = Some(limit);
        let found = convert(&admin, admin.outbox().list_scheduled(&filter, limit).await, Match::of_scheduled);
        let mut places = vec![Place { title: "Scheduled events", columns: ["Destination", "Due"], found }];
        let found = convert(&admin, admin.outbox().list_newest(&filter, None, limit).await, Match::of_event);
        places.push(Place { title: "Unpublished events", columns: ["Destination", "Occurred"], found });
        if self.published {
            filter.status = Some(Status::Published);
            let found = convert(&admin, admin.outbox().list(&filter, limit).await, Match::of_event);
            places.push(Place { title: "Published events", columns: ["Destination", "Published"], found });
        }
        let found = convert(&admin, admin.failures().list_in_any_state(&query).await, Match::of_stored);
        places.push(Place { title: "Stored messages", columns: ["Consumer", "Since"], found });
        Ok(places)
    }
}

/// No error fails the page, which would then reload and repeat a search that timed out.
fn convert<T>(
    admin: &Admin,
    rows: Result<Vec<T>, StoreError>,
    convert: fn(T) -> Match,
) -> Result<Vec<Match>, Problem> {
    let problem =
        |error| Problem { title: "Not searched".to_owned(), ..PageError::from(error).explain(admin).1 };
    Ok(rows.map_err(problem)?.into_iter().map(convert).collect())
}

pub(super) async fn show(session: &Session, search: Search) -> PageResult {
    let reading =
        session.console.reads.get(format!("{search:?}"), search.clone().run(session.admin().clone())).await?;
    let (age, places) = (reading.age, reading.current());
    let is_empty =
        places.as_ref().is_some_and(|all| all.iter().all(|it| it.found.as_ref().is_ok_and(Vec::is_empty)));
    if let Some(trimmed) = search.trimmed_link().filter(|_| is_empty) {
        return Ok(Redirect::to(&trimmed).into_response());
    }
    let layout = Layout::new(session, "", "Search").pending(places.is_none());
    Ok(render(&Matches { layout, search, places, age }))
}

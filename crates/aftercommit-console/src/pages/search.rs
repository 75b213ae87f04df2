//! One id's timeline through the outbox, the attempts, the inbox and the dead letters.

use aftercommit_core::StoreError;
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::admin::{self as inbox, InboxEntry};
use aftercommit_inbox::driver::audit;
use aftercommit_inbox::driver::dead_letters::Detail;
use aftercommit_outbox::admin::{OutboxEntry, Status};
use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use time::OffsetDateTime;

use super::event::destination;
use super::failure::{describe, time_of};
use super::matches::{self, Field, Search};
use super::selection::{Selection, names};
use super::{Layout, PageResult, Tone, given, render};
use crate::error::{PageError, Problem, part};
use crate::format::{Number as _, Time as _};
use crate::request::{Params, Session, link};

#[derive(Template)]
#[template(path = "search.html")]
struct Timeline {
    layout: Layout,
    search: Search,
    problems: Vec<Problem>,
    steps: Vec<Step>,
}

struct Step {
    /// `None` for a current state whose beginning is not recorded. It comes last.
    at: Option<OffsetDateTime>,
    place: String,
    tone: Tone,
    text: String,
    detail: Option<String>,
    link: Option<String>,
}

impl Step {
    fn new(at: Option<OffsetDateTime>, place: &str, tone: Tone, text: impl Into<String>) -> Self {
        Self { at, place: place.to_owned(), tone, text: text.into(), detail: None, link: None }
    }

    fn with(self, detail: Option<String>, link: Option<String>) -> Self {
        Self { detail, link, ..self }
    }
}

pub(super) async fn show(session: Session, Params(search): Params<Search>) -> PageResult {
    let id = search.text.clone();
    if search.by != Field::Id && !id.is_empty() {
        return matches::show(&session, search).await;
    }
    let mut page = Timeline {
        layout: Layout::new(&session, "", "Search"),
        search,
        problems: Vec::new(),
        steps: Vec::new(),
    };
    if !id.is_empty() {
        page.read(&session, &id).await?;
    }
    if let Some(trimmed) = page.search.trimmed_link().filter(|_| page.steps.is_empty()) {
        return Ok(Redirect::to(&trimmed).into_response());
    }
    Ok(render(&page))
}

impl Timeline {
    async fn read(&mut self, session: &Session, id: &str) -> Result<(), PageError> {
        let trace = session.admin().trace(id).await;
        id.clone_into(&mut self.layout.search);
        let scheduled = self.rows(session, "the scheduled events", trace.scheduled)?;
        let events = self.rows(session, "the outbox", trace.outbox)?;
        let stored = self.rows(session, "the stored messages", trace.stored)?;
        let entries = self.rows(session, "the inbox", trace.inbox)?;
        let changes = self.rows(session, "the audit log", trace.changes)?;
        let is_stored = |entry: &InboxEntry| {
            stored.iter().any(|it| it.entry.letter.consumer.as_ref() == Some(&entry.consumer))
        };
        let consumed = Vec::from_iter(
            stored
                .iter()
                .flat_map(stored_steps)
                .chain(entries.iter().flat_map(|it| inbox_steps(it, is_stored(it)))),
        );
        // The relay records a publish after its confirmation, which a consumer can precede.
        let first_delivery = consumed.iter().filter_map(|step| step.at).min();
        let produced = scheduled
            .iter()
            .flat_map(|it| event_steps(it, true))
            .chain(events.iter().flat_map(|it| event_steps(it, false)));
        let produced =
            produced.map(|step| (step.at.map(|at| first_delivery.map_or(at, |first| first.min(at))), step));
        let others = consumed.into_iter().chain(changes.iter().map(change_step)).map(|step| (step.at, step));
        let mut steps = Vec::from_iter(produced.chain(others));
        steps.sort_by_key(|(order, _)| (order.is_none(), *order));
        self.steps = steps.into_iter().map(|(_, step)| step).collect();
        Ok(())
    }

    fn rows<T>(
        &mut self,
        session: &Session,
        name: &str,
        result: Result<Vec<T>, StoreError>,
    ) -> Result<Vec<T>, PageError> {
        Ok(part(session.admin(), name, result)?
            .map_err(|problem| self.problems.push(problem))
            .unwrap_or_default())
    }
}

fn event_steps(event: &OutboxEntry, is_scheduled: bool) -> [Step; 2] {
    let step = |at, tone, text: &str| Step::new(at, "Outbox", tone, text);
    let attempts = u64::from(event.attempts).of("attempt");
    let state = match event.status {
        _ if is_scheduled => step(event.next_attempt_at, Tone::Neutral, "Scheduled to be published"),
        Status::Published => {
            step(event.published_at, Tone::Good, &format!("Published to {}", destination(event)))
        }
        Status::Failed => step(None, Tone::Bad, &format!("Failed to publish after {attempts}")),
        Status::Processing => step(None, Tone::Neutral, "A relay is publishing it"),
        Status::Pending if event.attempts > 0 => {
            step(None, Tone::Warning, &format!("Waits for a retry after {attempts}"))
        }
        Status::Pending => step(None, Tone::Neutral, "Waits for a relay"),
    };
    let detail = event
        .last_error
        .clone()
        .or_else(|| event.waits_for.as_ref().map(|id| format!("It follows event {id}.")));
    let page = Some(link("event", &[("id", &event.id)]));
    [
        step(event.occurred_at, Tone::Neutral, "Event occurred").with(event.event_type.clone(), page.clone()),
        state.with(detail, page),
    ]
}

fn stored_steps(Detail { entry, history, .. }: &Detail) -> impl Iterator<Item = Step> {
    let (consumer, names) = (entry.letter.consumer.as_deref().unwrap_or_default(), names(entry.state));
    let past = history.iter().map(move |item| {
        let tone = if item.action.is_some() { Tone::Neutral } else { Tone::Warning };
        Step::new(time_of(item).or(entry.stored_at), consumer, tone, describe(item))
            .with(item.error.clone(), None)
    });
    let (at, text) = match entry.state {
        State::Dead => {
            let last =
                history.iter().rfind(|item| !matches!(item.action.as_deref(), Some("followed" | "moved")));
            (last.and_then(time_of).or(entry.stored_at), "Stored as a dead letter".to_owned())
        }
        State::Retrying => (entry.due_at, "Next attempt".to_owned()),
        _ => (None, format!("Stored as: {}", names.noun)),
    };
    past.chain([Step::new(at, consumer, names.badge.tone, text)
        .with(None, Some(format!("failure?row={}", entry.row)))])
}

/// A stored message's history has its failures in more detail.
fn inbox_steps(entry: &InboxEntry, is_stored: bool) -> Vec<Step> {
    let step = |at, tone, text: &str| Step::new(at, &entry.consumer, tone, text);
    let mut steps = Vec::new();
    if !is_stored && entry.last_failed_at.is_some() {
        if entry.first_failed_at < entry.last_failed_at {
            steps.push(step(entry.first_failed_at, Tone::Warning, "First failed attempt"));
        }
        steps.push(
            step(entry.last_failed_at, Tone::Warning, "Last failed attempt")
                .with(entry.last_error.clone(), None),
        );
    }
    steps.extend(match entry.state {
        inbox::State::Done => Some(step(entry.at, Tone::Good, "Handled and recorded in the inbox")),
        inbox::State::Archived => Some(step(entry.at, Tone::Good, "Handled; its inbox record is archived")),
        inbox::State::Processing => Some(step(entry.at, Tone::Neutral, "A handler is running under a lease")),
        _ if is_stored => None,
        _ if entry.is_dead_lettered() => {
            let page = Selection::of(State::Dead, &entry.consumer).link();
            Some(step(entry.last_failed_at, Tone::Bad, "Dead-lettered at the broker").with(None, Some(page)))
        }
        _ => Some(step(None, Tone::Warning, "Awaits redelivery, or was dead-lettered at the broker")),
    });
    steps
}

fn change_step(entry: &audit::AuditEntry) -> Step {
    let audit::Change { operator, action, .. } = &entry.change;
    let (status, changed) = (entry.progress.status.as_str(), entry.progress.changed.grouped());
    // A change that names no message is found by those that it removed.
    let subject = match entry.change.message_id {
        Some(_) => "Requested",
        None if super::audit::has_exact_ids(entry) => "Removed by a bulk",
        None => "Selected for removal by a bulk",
    };
    let text = format!("{subject} {action}: {status}, {changed} changed");
    Step::new(entry.started_at, operator, Tone::Neutral, text)
        .with(given(&entry.progress.note), Some(format!("change?id={}", entry.id)))
}

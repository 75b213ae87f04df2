//! The overview: what needs attention, each consumer, the relays, the recurring events, and the outbox's backlog.

use std::time::Duration;

use aftercommit_admin::driver::{ConsumerReport, RecurringReport, RecurringState};
use aftercommit_admin::status::{Finding, Kind, Severity, Status};
use aftercommit_core::driver::facts::ConditionKind;
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::control::facts::{Backlogs, EventBacklog, KnownRelay, StoredBacklog};
use askama::Template;

use super::chart::Chart;
use super::consumer::{AtBroker, instance_state, state};
use super::selection::Selection;
use super::{Badge, Layout, PageResult, Tone, render};
use crate::error::{Problem, part};
use crate::format::{Age as _, Number as _, Text as _, Time as _};
use crate::request::Session;

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview {
    layout: Layout,
    findings: Vec<Finding>,
    /// Whether the messages and events are counted, so that the absence of findings means something.
    is_counted: bool,
    counts_age: Option<Duration>,
    consumers: Result<Vec<Card>, Problem>,
    /// `None` if they are unknown.
    relays: Option<Vec<KnownRelay>>,
    recurring: Vec<RecurringReport>,
    events: Option<EventBacklog>,
}

struct Card {
    report: ConsumerReport,
    state: Badge,
    /// `None` while the stored messages are not counted.
    stored: Option<Vec<StoredBacklog>>,
    at_broker: Option<AtBroker>,
    chart: Chart,
}

/// One of a card's numbers.
struct Figure {
    label: &'static str,
    /// The number, or why there is none.
    value: Result<u64, &'static str>,
    link: Option<String>,
    tone: Tone,
}

pub(super) async fn show(session: Session) -> PageResult {
    let (admin, counter) = (session.admin(), session.admin().clone());
    let count = session.console.reads.get("backlogs".to_owned(), async move { counter.backlogs().await });
    let (reports, names, counts) = tokio::join!(admin.reports(), admin.inbox().consumers(), count);
    let (reports, counts) = (reports?, counts?);
    let backlogs = counts.value.as_deref();
    let stored = backlogs.and_then(|it| it.stored.as_ref().ok());
    let card = |report: ConsumerReport| Card {
        state: state(&report),
        stored: stored.map(|all| all.iter().filter(|it| it.consumer == report.name).cloned().collect()),
        at_broker: AtBroker::of(&report),
        chart: Chart::new(&report.activity),
        report,
    };
    let consumers =
        part(admin, "the consumers", names.and_then(|names| ConsumerReport::all(&reports, names)))?;
    Ok(render(&Overview {
        layout: Layout::new(&session, "overview", "Overview").live(true).pending(counts.is_pending()),
        findings: Status::of(&reports, backlogs.unwrap_or(&Backlogs::default())).findings,
        is_counted: backlogs.is_some(),
        counts_age: counts.age,
        consumers: consumers.map(|all| all.into_iter().map(card).collect()),
        recurring: RecurringReport::all(&reports),
        relays: reports.relays.ok(),
        events: backlogs.and_then(Backlogs::all_events),
    }))
}

impl Card {
    fn count(&self, state: State) -> Option<u64> {
        Some(self.stored.as_ref()?.iter().filter(|it| it.state == state).map(|it| it.messages).sum())
    }

    fn responsive(&self) -> u64 {
        // A process has one entry for each source.
        std::collections::BTreeSet::from_iter(self.report.responsive_instances().map(|it| &it.id)).len()
            as u64
    }

    fn figures(&self) -> Vec<Figure> {
        let plain = |label, value| Figure { label, value, link: None, tone: Tone::Neutral };
        let stored = |label, state, tone| {
            let value = match (self.count(state), &self.at_broker) {
                (None | Some(0), Some(at_broker)) => {
                    Err(if at_broker.is_known { "at the broker" } else { "unknown" })
                }
                (count, _) => count.ok_or("not counted"),
            };
            let link = Some(Selection::of(state, &self.report.name).link());
            Figure {
                label,
                value,
                link,
                tone: if value.is_ok_and(|count| count > 0) { tone } else { Tone::Neutral },
            }
        };
        let mut figures = vec![
            plain("Instances", Ok(self.responsive())),
            plain("Lag", self.report.lag().ok_or("unknown")),
            stored("Waiting", State::Waiting, Tone::Neutral),
            stored("Retrying", State::Retrying, Tone::Warning),
            stored("Dead letters", State::Dead, Tone::Bad),
        ];
        if self.count(State::Early) > Some(0) {
            figures.insert(3, stored("Early", State::Early, Tone::Warning));
        }
        figures
    }
}

const fn severity(finding: &Finding) -> Badge {
    match finding.severity() {
        Severity::Critical => Tone::Bad.badge("Critical"),
        Severity::Warning => Tone::Warning.badge("Warning"),
        _ => Tone::Neutral.badge("Notice"),
    }
}

/// The page or the section that shows more.
fn link(finding: &Finding) -> String {
    match (finding.kind, &finding.consumer) {
        (Kind::DeadLetters | Kind::DeadLettersAtBroker, Some(name)) => {
            Selection::of(State::Dead, name).link()
        }
        (_, Some(name)) => format!("#consumer-{}", hex::encode(name)),
        (Kind::Unknown, None) => "doctor".to_owned(),
        (Kind::OutboxEventsFailed, None) => "outbox".to_owned(),
        (Kind::OutboxDelayed, None) => "outbox?view=pending".to_owned(),
        (Kind::RecurringOverdue | Kind::RecurringEditWaiting, None) => "#recurring".to_owned(),
        (_, None) => "#relays".to_owned(),
    }
}

fn relay_state(relay: &KnownRelay) -> Badge {
    match ConditionKind::NotReady.find(&relay.heartbeat.conditions) {
        _ if relay.heartbeat.has_stopped => Tone::Neutral.badge("Stopped"),
        _ if !relay.is_running => Tone::Bad.badge("Unresponsive"),
        Some(_) => Tone::Bad.badge("Not ready"),
        None => Tone::Good.badge("Running"),
    }
}

const fn recurring_state(recurring: &RecurringReport) -> Badge {
    match recurring.state() {
        RecurringState::Overdue => Tone::Warning.badge("Overdue"),
        RecurringState::Undeclared => Tone::Neutral.badge("Undeclared"),
        RecurringState::Active => Tone::Good.badge("Active"),
    }
}

fn relay_error(relay: &KnownRelay) -> Option<&str> {
    relay.heartbeat.conditions.first().map(|it| &*it.reason)
}

//! The overview: what needs attention, each consumer, and the outbox's backlog.

use std::time::Duration;

use aftercommit_admin::doctor::MIN_OVERDUE_SECONDS;
use aftercommit_admin::{ConsumerReport, UnreadSource};
use aftercommit_inbox::control::InstanceState;
use aftercommit_inbox::failures::{State, Totals};
use aftercommit_outbox::Backlog;
use askama::Template;

use super::chart::Chart;
use super::consumer::{AtBroker, instance_state, state};
use super::selection::Selection;
use super::{Badge, Layout, PageResult, Tone, render};
use crate::error::{Problem, part};
use crate::format::{Age as _, Number as _, Text as _, Time as _};
use crate::reads::Reading;
use crate::request::Session;

/// A consumer that has had no instance for this many minutes counts as retired.
const RETIRED_AFTER: u64 = 7 * 24 * 60;

const MAX_OUTBOX_WAIT: Duration = Duration::from_secs(60);

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview {
    layout: Layout,
    problems: Vec<Problem>,
    alerts: Vec<Alert>,
    /// Whether everything was read, so that the absence of alerts means something.
    is_complete: bool,
    consumers: Option<Vec<Card>>,
    counts_age: Option<Duration>,
    backlog: Option<Reading<Backlog>>,
}

struct Alert {
    tone: Tone,
    text: String,
    detail: Option<String>,
    link: String,
}

struct Card {
    report: ConsumerReport,
    state: Badge,
    /// `None` while the stored messages are not counted.
    totals: Option<Totals>,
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
    let (reads, [for_totals, for_backlog]) =
        (&session.console.reads, [(); 2].map(|()| session.admin().clone()));
    let consumers = part(session.admin(), "the consumers", session.admin().consumers().await)?;
    let count = async move { Ok((for_totals.stored_totals().await?, for_totals.unread_sources(&[]).await?)) };
    let totals = reads.get("totals".to_owned(), count).await;
    let backlog = reads.get("backlog".to_owned(), async move { for_backlog.backlog().await }).await;
    let (totals, backlog) = (
        part(session.admin(), "the stored messages", totals)?,
        part(session.admin(), "the outbox", backlog)?,
    );
    let problems = Vec::from_iter(
        [consumers.as_ref().err(), totals.as_ref().err(), backlog.as_ref().err()]
            .into_iter()
            .flatten()
            .cloned(),
    );
    let (totals, backlog) = (totals.ok(), backlog.ok());
    let counts = totals.as_ref().and_then(|it| it.value.as_deref());
    let card = |report: ConsumerReport| Card {
        state: state(&report),
        totals: counts.map(|(counts, _)| counts.get(&report.name).cloned().unwrap_or_default()),
        at_broker: AtBroker::of(&report),
        chart: Chart::new(&report.activity),
        report,
    };
    let consumers = consumers.ok().map(|all| Vec::from_iter(all.into_iter().map(card)));
    let outbox = backlog.as_ref().and_then(|it| it.value.as_deref());
    let mut alerts = Vec::from_iter(
        consumers.iter().flatten().flat_map(Card::alerts).chain(outbox.into_iter().flat_map(outbox_alerts)),
    );
    alerts.extend(counts.into_iter().flat_map(|(_, unread)| unread).map(unread_alert));
    alerts.sort_by_key(|alert| alert.tone);
    let is_pending =
        totals.as_ref().is_some_and(Reading::is_pending) || backlog.as_ref().is_some_and(Reading::is_pending);
    Ok(render(&Overview {
        layout: Layout::new(&session, "overview", "Overview").live(true).pending(is_pending),
        is_complete: problems.is_empty() && counts.is_some() && outbox.is_some(),
        counts_age: totals.as_ref().and_then(|it| it.age),
        problems,
        alerts,
        consumers,
        backlog,
    }))
}

impl Card {
    fn count(&self, wanted: State) -> Option<u64> {
        Some(
            self.totals
                .as_ref()?
                .rows
                .iter()
                .filter(|(state, _)| *state == wanted)
                .map(|(_, rows)| rows)
                .sum(),
        )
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

    fn alerts(&self) -> Vec<Alert> {
        let (ConsumerReport { name, pause, instances, activity, .. }, mut alerts) =
            (&self.report, Vec::new());
        let (card, dead_letters) =
            (format!("#consumer-{}", hex::encode(name)), Selection::of(State::Dead, name).link());
        let mut add =
            |tone, text, detail, link: &str| alerts.push(Alert { tone, text, detail, link: link.to_owned() });
        let last_active =
            activity.iter().map(|it| it.minutes_ago).min().filter(|minutes| *minutes < RETIRED_AFTER);
        if let Some(pause) = pause {
            add(Tone::Warning, format!("{name} is paused"), super::given(&pause.reason), &card);
        } else if self.responsive() == 0 && (last_active.is_some() || !instances.is_empty()) {
            add(Tone::Bad, format!("{name} has no running instance"), None, &card);
        } else if let Some(totals) =
            self.totals.as_ref().filter(|it| it.overdue.as_secs() >= MIN_OVERDUE_SECONDS)
        {
            let text = format!(
                "{name} has stored messages that no instance has taken for {}",
                totals.overdue.rounded()
            );
            add(Tone::Bad, text, None, &card);
        }
        if let Some(error) = &self.report.activity_error {
            add(Tone::Warning, format!("The activity of {name} is unknown"), Some(error.clone()), &card);
        }
        let has_instance = |source: &&str| self.report.responsive_instances().any(|it| it.source == *source);
        for source in
            self.report.storages().into_keys().filter(|source| self.responsive() > 0 && !has_instance(source))
        {
            add(Tone::Warning, format!("{name} has no running instance on {source}"), None, &card);
        }
        let first = |state| instances.iter().find(|it| it.state == state);
        for (state, text) in [
            (InstanceState::CircuitOpen, "has an open circuit breaker"),
            (InstanceState::NotReady, "is not ready"),
        ] {
            if let Some(instance) = first(state) {
                add(Tone::Bad, format!("{name} {text}"), instance.last_error.clone(), &card);
            }
        }
        if let Some(instance) = first(InstanceState::Unresponsive).filter(|_| self.responsive() > 0) {
            add(
                Tone::Warning,
                format!("{name} has an unresponsive instance"),
                Some(instance.process().to_owned()),
                &card,
            );
        }
        if let (Some(waiting @ 1..), Some(retrying @ 1..)) =
            (self.count(State::Waiting), self.count(State::Retrying))
        {
            let text = format!(
                "{name} has {} and {}",
                retrying.of("retrying message"),
                waiting.of("waiting message")
            );
            let detail = "A retry can block the later messages of its key.".to_owned();
            add(Tone::Warning, text, Some(detail), &Selection::of(State::Retrying, name).link());
        }
        let [.., dead_lettered] = self.chart.totals;
        if let Some(count @ 1..) = self.count(State::Dead) {
            add(Tone::Bad, format!("{name} has {}", count.of("dead letter")), None, &dead_letters);
        } else if self.at_broker.is_some() && dead_lettered > 0 {
            let text =
                format!("{name} sent {} to the broker in the last hour", dead_lettered.of("dead letter"));
            add(Tone::Warning, text, None, &dead_letters);
        }
        alerts
    }
}

fn unread_alert(unread: &UnreadSource) -> Alert {
    Alert {
        tone: Tone::Bad,
        text: unread.to_string(),
        detail: Some(unread.fix()),
        link: format!("#consumer-{}", hex::encode(&unread.consumer)),
    }
}

fn outbox_alerts(backlog: &Backlog) -> impl Iterator<Item = Alert> {
    let alert = |text, detail: Option<&str>, link: &str| Alert {
        tone: Tone::Bad,
        text,
        detail: detail.map(str::to_owned),
        link: link.to_owned(),
    };
    let failed = (backlog.failed > 0)
        .then(|| alert(format!("The outbox has {}", backlog.failed.of("failed event")), None, "outbox"));
    let waiting = (backlog.oldest >= MAX_OUTBOX_WAIT).then(|| {
        let detail = "No relay is running, it is behind, or an event blocks its aggregate.";
        alert(
            format!("An outbox event has waited for {}", backlog.oldest.rounded()),
            Some(detail),
            "outbox?view=pending",
        )
    });
    failed.into_iter().chain(waiting)
}

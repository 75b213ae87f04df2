//! The findings about relays and events.

use std::time::Duration;

use aftercommit_core::driver::facts::ConditionKind;
use aftercommit_inbox::driver::control::facts::{EventBacklog, KnownRelay};
use time::OffsetDateTime;

use super::{Backlogs, Finding, Kind, Reports};
use crate::text::{Age as _, Number as _};

const LONG_WAIT: Duration = Duration::from_mins(1);

pub(super) fn evaluate(reports: &Reports, backlogs: &Backlogs) -> Vec<Finding> {
    let (relays, events) =
        (reports.relays.as_deref().unwrap_or_default(), backlogs.all_events().unwrap_or_default());
    let observed = |condition: ConditionKind, kind, what, fix| {
        let running = relays.iter().filter(|it| it.is_running).map(|it| &it.heartbeat);
        let found = running.filter_map(|it| Some((it.process(), condition.find(&it.conditions)?)));
        let (relay, condition) = found.min_by_key(|(_, it)| it.since)?;
        Some(Finding::of_outbox(kind, format!("the relay {relay} {what}"), fix).observed(condition))
    };
    let findings = [
        no_relay(relays),
        relays_disagree(relays),
        observed(
            ConditionKind::NotReady,
            Kind::NotReady,
            "is not ready",
            "fix the cause named; an outage needs no restart",
        ),
        observed(
            ConditionKind::RetentionBlocked,
            Kind::RetentionBlocked,
            "does not prune the outbox",
            "start the consumer named, which declares its queue again, or retire it; publishing continues meanwhile",
        ),
        delayed(events, reports.now),
        failed(events),
    ];
    findings.into_iter().flatten().collect()
}

fn no_relay(relays: &[KnownRelay]) -> Option<Finding> {
    let last_seen = relays.iter().map(|it| it.seen_at).max()?;
    let fix = "start one, unless a change of broker is in progress, during which relays wait; if this outbox is retired, forget its relays";
    let finding = Finding::of_outbox(Kind::NoRelay, "no relay is running".to_owned(), fix);
    relays
        .iter()
        .all(|it| !it.is_running)
        .then(|| finding.since(last_seen).command("status forget-relays", &[]))
}

fn relays_disagree(relays: &[KnownRelay]) -> Option<Finding> {
    let running = relays.iter().filter(|it| it.is_running);
    let targets = running.filter_map(|it| Some((it, it.heartbeat.target.as_ref()?)));
    let mut pairs = targets.clone().flat_map(|first| targets.clone().map(move |second| (first, second)));
    let (first, second) = pairs.find(|((_, first), (_, second))| first.conflicts_with(second))?;
    let detail =
        [first, second].map(|(relay, target)| format!("{} publishes to {target}", relay.heartbeat.process()));
    let what = "relays publish the same events to different places, so each gets only some".to_owned();
    let fix = "give them the same broker and topic prefix, or limit each relay to its own destinations";
    let finding = Finding::of_outbox(Kind::RelaysDisagree, what, fix);
    Some(finding.detail(&detail.join(", and ")).since(first.0.started_at.max(second.0.started_at)))
}

fn delayed(EventBacklog { longest_wait, .. }: EventBacklog, now: OffsetDateTime) -> Option<Finding> {
    let what = format!("an outbox event has waited for {}", longest_wait.rounded());
    let fix = "check that a relay runs and keeps up, and find the event's error or what blocks it";
    (longest_wait >= LONG_WAIT).then(|| {
        Finding::of_outbox(Kind::OutboxDelayed, what, fix)
            .value(longest_wait.as_secs())
            .since(Some(now - longest_wait))
            .command("outbox list", &[])
    })
}

fn failed(EventBacklog { failed, oldest_failed, .. }: EventBacklog) -> Option<Finding> {
    let what = format!("the outbox has {}", failed.of("failed event"));
    let finding = Finding::of_outbox(Kind::OutboxEventsFailed, what, "fix their errors, then retry them");
    (failed > 0).then(|| finding.value(failed).since(oldest_failed).command("outbox retry --all", &[]))
}

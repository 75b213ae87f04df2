//! The findings about lost and stored messages.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_core::Subscription;
use aftercommit_core::driver::facts::{Loss, LossKind};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::control::InstanceState;
use aftercommit_inbox::driver::control::facts::{RecordedLoss, StoredBacklog};
use aftercommit_inbox::driver::failures::BLOCKED_AFTER;
use time::OffsetDateTime;

use super::{Backlogs, Finding, Kind, Reports, blocked};
use crate::dead_letters::sources::UnreadSource;
use crate::doctor::MIN_OVERDUE_SECONDS;
use crate::text::{Age as _, Number as _, command};

const MANY_WAITING: u64 = 1000;

/// Messages that nothing blocks may be a backlog that is being handled.
const LONG_WAIT: Duration = Duration::from_mins(15);

const MAX_RANGES: usize = 20;

pub(super) fn evaluate(reports: &Reports, backlogs: &Backlogs, planned: &[Subscription]) -> Vec<Finding> {
    let losses = reports.losses.as_deref().unwrap_or_default();
    let of_kind = |kind| losses.iter().filter(move |it| it.loss.kind() == kind);
    let ranges = Vec::from_iter(of_kind(LossKind::Offsets));
    let ranges = ranges.chunk_by(|a, b| a.consumer == b.consumer && a.source == b.source);
    let mut findings = Vec::from_iter(ranges.map(deleted_unread));
    findings.extend(of_kind(LossKind::Source).map(source_replaced));
    findings.extend(of_kind(LossKind::Gap).map(mirror_gap));
    findings.extend(of_kind(LossKind::Difference).map(mirror_differs));
    let running = reports.instances.iter().flatten().filter(|it| it.state != InstanceState::Unresponsive);
    let mut read = BTreeSet::from_iter(running.map(|it| (it.consumer.clone(), it.source.clone())));
    read.extend(planned.iter().map(|it| (it.consumer.to_string(), it.source.clone())));
    for stored in backlogs.stored.as_deref().unwrap_or_default().chunk_by(|a, b| a.consumer == b.consumer) {
        findings.extend([dead_letters(stored), many_waiting(stored)].into_iter().flatten());
        let blockages = backlogs.blocked.iter().flatten().filter(|it| it.consumer == stored[0].consumer);
        let behind_failures = Vec::from_iter(blockages.filter_map(|it| blocked::evaluate(reports, it)));
        if behind_failures.is_empty() {
            findings.extend(long_wait(stored, reports.now));
        }
        findings.extend(behind_failures);
        let is_paused = reports.pauses.iter().flatten().any(|it| it.consumer == stored[0].consumer);
        for stored in stored.chunk_by(|a, b| a.source == b.source).filter(|it| !it[0].source.is_empty()) {
            findings
                .extend(unread(stored, &read).or(overdue(&stored[0], reports.now).filter(|_| !is_paused)));
        }
    }
    findings
}

fn source_replaced(RecordedLoss { consumer, source, detected_at, .. }: &RecordedLoss) -> Finding {
    let what = format!("may have lost messages on {source}, which was deleted or replaced");
    let fix = "declare the source if it is still missing, publish again what the consumer lacks, then acknowledge the loss";
    let finding = Finding::of_consumer(Kind::SourceReplaced, consumer, &what, fix);
    Finding { is_certain: false, ..finding }
        .source(source)
        .since(*detected_at)
        .command("status acknowledge", &[])
}

fn mirror_gap(recorded: &RecordedLoss) -> Finding {
    let what =
        format!("may have missed events of {}, so its copy may differ from the original", recorded.source);
    let fix =
        "compare the tables with the mirror's config file, and repair the copy until no difference is found";
    of_mirror(Finding::of_consumer(Kind::MirrorGap, &recorded.consumer, &what, fix), recorded)
}

fn mirror_differs(recorded: &RecordedLoss) -> Finding {
    let what = format!("has a copy of {} that differs from the original", recorded.source);
    let fix = "repair the copy as the comparison describes, then compare the tables again with the mirror's config file";
    of_mirror(Finding::of_consumer(Kind::MirrorDiffers, &recorded.consumer, &what, fix), recorded)
}

fn of_mirror(finding: Finding, RecordedLoss { source, loss, detected_at, .. }: &RecordedLoss) -> Finding {
    let verify = command("mirror verify", &[("source", source), ("original", "URL")]);
    let finding = Finding { command: Some(verify), is_certain: loss.is_certain, ..finding };
    finding.source(source).detail(&loss.partition).since(*detected_at)
}

/// Several instances may have recorded overlapping ranges.
fn deleted_unread(losses: &[&RecordedLoss]) -> Finding {
    let mut ranges = Vec::<Loss>::new();
    for RecordedLoss { loss, .. } in losses {
        match ranges
            .last_mut()
            .filter(|it| it.partition == loss.partition && loss.offsets.start <= it.offsets.end)
        {
            Some(last) => last.offsets.end = last.offsets.end.max(loss.offsets.end),
            None => ranges.push(loss.clone()),
        }
    }
    let count: u64 = ranges.iter().map(|it| it.offsets.end.abs_diff(it.offsets.start)).sum();
    let more = (ranges.len() > MAX_RANGES).then(|| "the table inbox_losses has the others".to_owned());
    let RecordedLoss { consumer, source, .. } = &losses[0];
    let is_certain = losses.iter().any(|it| it.loss.is_certain);
    let messages = count.of("message");
    let what = if is_certain {
        format!("lost {messages} on {source}, which the broker deleted unread")
    } else {
        format!(
            "lost up to {messages} on {source}, which the broker deleted unread; it cannot tell whether they were aborted or filtered out"
        )
    };
    let fix = "raise the broker's retention and publish them again, then acknowledge the loss";
    Finding { is_certain, ..Finding::of_consumer(Kind::MessagesDeletedUnread, consumer, &what, fix) }
        .source(source)
        .detail(&Vec::from_iter(ranges.iter().take(MAX_RANGES).map(Loss::to_string).chain(more)).join("; "))
        .value(count)
        .since(losses.iter().filter_map(|it| it.detected_at).min())
        .command("status acknowledge", &[])
}

/// The number of messages in these states, and the time of the oldest.
fn total(stored: &[StoredBacklog], states: &[State]) -> (u64, Option<OffsetDateTime>) {
    let selected = stored.iter().filter(|it| states.contains(&it.state));
    (selected.clone().map(|it| it.messages).sum(), selected.filter_map(|it| it.oldest).min())
}

fn dead_letters(stored: &[StoredBacklog]) -> Option<Finding> {
    let (count @ 1.., oldest) = total(stored, &[State::Dead]) else { return None };
    let consumer = &stored[0].consumer;
    let fix = "fix their causes, then replay them";
    let finding =
        Finding::of_consumer(Kind::DeadLetters, consumer, &format!("has {}", count.of("dead letter")), fix);
    Some(finding.value(count).since(oldest).command("dlq replay --all", &[]))
}

fn many_waiting(stored: &[StoredBacklog]) -> Option<Finding> {
    let (count, oldest) = total(stored, &[State::Waiting, State::Retrying, State::Early]);
    let what = format!("has {} waiting in the database", count.of("message"));
    (count > MANY_WAITING)
        .then(|| waiting(Kind::ManyMessagesWaiting, stored, &what).value(count).since(oldest))
}

/// The wait of early events, and of messages that no failure is known to block. A retry's own wait is what its policy asks for.
fn long_wait(stored: &[StoredBacklog], now: OffsetDateTime) -> Option<Finding> {
    let has_waited = |state, limit| total(stored, &[state]).1.is_some_and(|oldest| now - oldest >= limit);
    if !has_waited(State::Early, BLOCKED_AFTER) && !has_waited(State::Waiting, LONG_WAIT) {
        return None;
    }
    let (count, oldest) = total(stored, &[State::Waiting, State::Early]);
    let age = Duration::try_from(now - oldest?).ok()?;
    let what = format!("has {}, and the oldest is {} old", count.of("waiting message"), age.rounded());
    Some(waiting(Kind::MessagesBlocked, stored, &what).value(age.as_secs()).since(oldest))
}

fn waiting(kind: Kind, stored: &[StoredBacklog], what: &str) -> Finding {
    let has = |state| total(stored, &[state]).0 > 0;
    let (fix, command) = if has(State::Retrying) {
        ("fix the causes of the retries, then run them early", "dlq replay --state retrying --all")
    } else if has(State::Early) {
        ("publish or replay the events that the early ones wait for", "dlq list --state early")
    } else {
        ("replay or discard any dead letters that block their keys", "dlq list")
    };
    Finding::of_consumer(kind, &stored[0].consumer, what, fix).command(command, &[])
}

fn unread(stored: &[StoredBacklog], read: &BTreeSet<(String, String)>) -> Option<Finding> {
    let (StoredBacklog { consumer, source, .. }, (count, oldest)) = (&stored[0], total(stored, State::ALL));
    let unread = UnreadSource::of(consumer.clone(), source.clone(), count, read)?;
    let fix = "start an instance on that source; if it was renamed, move the messages";
    let finding = Finding::of_consumer(Kind::UnreadSource, consumer, "", fix).source(source);
    Some(
        Finding { what: unread.to_string(), command: Some(unread.command()), ..finding }
            .value(count)
            .since(oldest),
    )
}

fn overdue(
    StoredBacklog { consumer, source, overdue, .. }: &StoredBacklog,
    now: OffsetDateTime,
) -> Option<Finding> {
    let what =
        format!("has stored messages from {source} that no instance has taken for {}", overdue.rounded());
    let fix = "unless a large replay is in progress, check that an instance on that source runs and is ready";
    (overdue.as_secs() >= MIN_OVERDUE_SECONDS).then(|| {
        Finding::of_consumer(Kind::StoredMessagesOverdue, consumer, &what, fix)
            .source(source)
            .value(overdue.as_secs())
            .since(Some(now - *overdue))
            .command("consumer list", &[])
    })
}

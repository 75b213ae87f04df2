//! The findings that follow from consumers' heartbeats and pauses.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_core::FailureStorage;
use aftercommit_core::driver::facts::{Condition, ConditionKind};
use aftercommit_inbox::driver::control::facts::KnownSource;
use aftercommit_inbox::driver::control::{Activity, Instance, InstanceState, Pause};
use time::OffsetDateTime;

use super::{Finding, Kind, Reports};
use crate::text::Number as _;

/// A lower lag may be no backlog at all, because Kafka counts transaction markers.
const BACKLOG_LAG: u64 = 100;
const HIGH_LAG: u64 = 10_000;

/// Above the default retry delays, for which a message in a retry tier holds the source's progress back.
const OLD_BACKLOG: Duration = Duration::from_hours(1);

/// The database does not know when a dead letter at the broker is resolved.
const RECENT_MINUTES: u64 = 10;

/// What was reported about one consumer on one source.
struct Subscription<'a> {
    consumer: &'a str,
    source: &'a str,
    now: OffsetDateTime,
    running: Vec<&'a Instance>,
    unresponsive: Vec<&'a Instance>,
    activity: Vec<&'a Activity>,
    progress: Option<&'a KnownSource>,
    /// A consumer that may be this one under a new name.
    successor: Option<&'a str>,
    /// The sources that the consumer's running instances read.
    current_sources: BTreeSet<&'a str>,
    /// Whether a deployment or a report of progress names its broker.
    has_broker: bool,
}

/// `planned` are about to start.
pub(super) fn evaluate(reports: &Reports, planned: &[aftercommit_core::Subscription]) -> Vec<Finding> {
    let pauses = reports.pauses.as_deref().unwrap_or_default();
    let mut findings = Vec::from_iter(pauses.iter().map(paused));
    // Without the heartbeats, every source would appear to have no instance.
    let Ok(instances) = &reports.instances else { return findings };
    let (activity, sources) = (reports.activity.iter().flatten(), reports.sources.iter().flatten());
    let mut known = BTreeSet::from_iter(instances.iter().map(|it| (&it.consumer, &it.source)));
    known.extend(activity.clone().map(|it| (&it.consumer, &it.source)));
    known.extend(sources.clone().map(|it| (&it.consumer, &it.source)));
    for record in reports.deployments.iter().flatten() {
        let key = (&record.consumer, &record.source);
        let is_planned =
            planned.iter().any(|it| it.consumer.as_str() == record.consumer && it.source == record.source);
        if record.has_run() {
            known.insert(key);
        } else if !known.contains(&key) && !is_planned {
            findings.push(never_started(&record.consumer, &record.source));
        }
    }
    for key @ (consumer, source) in known {
        let of_consumer =
            instances.iter().filter(|it| it.consumer == *consumer && it.state != InstanceState::Unresponsive);
        let current_sources = of_consumer.map(|it| it.source.as_str()).collect();
        let own = instances.iter().filter(|it| (&it.consumer, &it.source) == key);
        let (unresponsive, running) = own.partition(|it| it.state == InstanceState::Unresponsive);
        let activity = activity.clone().filter(|it| (&it.consumer, &it.source) == key).collect();
        let progress = sources.clone().find(|it| (&it.consumer, &it.source) == key);
        let successor =
            reports.deployments.iter().flatten().find(|it| it.possible_originals.contains(consumer));
        let successor = successor.map(|it| it.consumer.as_str());
        let is_recorded = reports.deployments.iter().flatten().any(|it| (&it.consumer, &it.source) == key);
        let it = Subscription {
            consumer,
            source,
            now: reports.now,
            running,
            unresponsive,
            activity,
            progress,
            successor,
            current_sources,
            has_broker: is_recorded || progress.is_some(),
        };
        // An operator's pause already says that nothing is handled.
        if !pauses.iter().any(|pause| pause.consumer == *consumer) {
            findings.extend([it.no_instance(), it.paused_by_application()].into_iter().flatten());
        }
        let stalled = it.stalled();
        // More capacity does not help a consumer that receives nothing.
        let high_lag = it.high_lag().filter(|_| stalled.as_ref().is_none_or(|stalled| stalled.is_certain));
        let others = [
            it.copy_refused(),
            it.not_ready(),
            stalled,
            it.blocked_in_client(),
            high_lag,
            it.recent_dead_letters(),
            it.retention_blocked(),
            it.unresponsive_instance(),
        ];
        findings.extend(others.into_iter().flatten());
    }
    findings
}

fn paused(pause: &Pause) -> Finding {
    Finding::of_consumer(
        Kind::ConsumerPaused,
        &pause.consumer,
        "is paused",
        "when the reason has ended, resume it",
    )
    .detail(&pause.reason)
    .since(pause.since)
    .command("consumer resume", &[])
}

/// Only a notice, because every first deploy passes through this state.
fn never_started(consumer: &str, source: &str) -> Finding {
    let what = format!("has not started on {source} yet, which keeps its messages until then");
    Finding::of_consumer(
        Kind::NeverStarted,
        consumer,
        &what,
        "deploy it; if that is no longer planned, retire the source",
    )
    .source(source)
    .command("consumer retire", &[("source", source)])
}

impl Subscription<'_> {
    fn finding(&self, kind: Kind, what: &str, fix: &'static str) -> Finding {
        Finding::of_consumer(kind, self.consumer, &format!("{what} on {}", self.source), fix)
            .source(self.source)
    }

    /// The oldest condition of this kind on a running instance.
    fn condition(&self, kind: ConditionKind) -> Option<&Condition> {
        self.running.iter().filter_map(|it| kind.find(&it.conditions)).min_by_key(|it| it.since)
    }

    fn backlog(&self) -> Option<u64> {
        self.running.iter().filter_map(|it| it.lag).max().filter(|lag| *lag > BACKLOG_LAG)
    }

    /// The start of that minute, which is the same whenever the status is read.
    fn time_of(&self, minute: &Activity) -> OffsetDateTime {
        self.now.truncate_to_minute() - Duration::from_mins(minute.minutes_ago)
    }

    fn no_instance(&self) -> Option<Finding> {
        let heartbeats = self.unresponsive.iter().filter_map(|it| it.seen_at);
        let last_seen = heartbeats.chain(self.activity.iter().map(|it| self.time_of(it))).max();
        // An instance that sends no heartbeats still reports its progress.
        let since = last_seen.or_else(|| self.progress?.expires_at.filter(|expiry| *expiry <= self.now));
        // Only its record is left, while the consumer's other sources show that it sends heartbeats.
        let is_dropped = self.progress.is_none() && !self.current_sources.is_empty();
        let has_ended = since.is_some() || is_dropped;
        if !has_ended || !self.running.is_empty() {
            return None;
        }
        let finding = |fix| self.finding(Kind::NoInstance, "has no running instance", fix).since(since);
        // Retiring it would delete the messages that wait in its queue.
        if let Some(name) = self.successor {
            let detail =
                format!("{name} has started on the same messages, and is not confirmed as a new consumer");
            return Some(
                finding("start one; if it was renamed, set renamed_from on the new consumer").detail(&detail),
            );
        }
        let finding = if self.current_sources.is_empty() {
            finding("start one; if the source is no longer needed, retire it")
        } else {
            let current = Vec::from_iter(self.current_sources.iter().copied()).join(", ");
            finding("read that source again; if it is no longer needed, retire it").detail(&format!(
                "its instances read only {current}, so the backlog of {} grows",
                self.source
            ))
        };
        // A retirement deletes nothing at a broker that is not the recorded one.
        let command = if self.has_broker { "consumer retire" } else { "inbox forget" };
        Some(finding.command(command, &[("source", self.source)]))
    }

    fn paused_by_application(&self) -> Option<Finding> {
        self.running.iter().find(|it| it.state == InstanceState::Paused)?;
        let finding =
            self.finding(Kind::ConsumerPaused, "has a paused instance", "resume it in the application");
        Some(finding.since(self.condition(ConditionKind::Paused).map(|it| it.since)))
    }

    fn copy_refused(&self) -> Option<Finding> {
        let fix = "create the destination, or raise its limits; the originals stay unacknowledged until then";
        let finding = self.finding(Kind::DeadLetterRefused, "cannot publish dead letters or retries", fix);
        Some(finding.observed(self.condition(ConditionKind::CopyRefused)?))
    }

    fn not_ready(&self) -> Option<Finding> {
        let is_open = |it: &Instance| it.state == InstanceState::CircuitOpen;
        let instance = self.running.iter().find(|it| is_open(it) || it.state == InstanceState::NotReady)?;
        let finding = if is_open(instance) {
            let fix = "fix the dependency that the error names, or find the message that keeps failing";
            self.finding(Kind::NotReady, "has an open circuit breaker", fix)
                .command("dlq list --state retrying", &[])
        } else {
            self.finding(Kind::NotReady, "is not ready", "fix the cause named")
        };
        let since = self.condition(ConditionKind::NotReady).map(|it| it.since).or(instance.last_error_at);
        Some(finding.detail(instance.last_error.as_deref().unwrap_or_default()).since(since))
    }

    /// A standby makes no progress either, so it must hold for every instance.
    fn stalled(&self) -> Option<Finding> {
        let active = self.running.iter().filter(|it| it.state != InstanceState::Paused);
        let conditions = active.map(|it| ConditionKind::NoProgress.find(&it.conditions));
        let conditions: Vec<_> = conditions.collect::<Option<_>>()?;
        let lag = self.backlog()?;
        let since = conditions.iter().map(|it| it.since).max()?;
        let finding = if conditions.iter().any(|it| it.reason.is_empty()) {
            let what = format!("makes no progress at a lag of {}", lag.grouped());
            let fix = "find what its handlers wait for, in its log or its instances' last errors";
            self.finding(Kind::ConsumerStalled, &what, fix)
        } else {
            let what = format!("receives nothing at a lag of up to {}", lag.grouped());
            let fix =
                "if they should be delivered, look for an open transaction or another client that holds them";
            let finding = self.finding(Kind::ConsumerStalled, &what, fix).detail(&conditions.first()?.reason);
            Finding { is_certain: false, ..finding }
        };
        Some(finding.value(lag).since(Some(since)).command("consumer list", &[]))
    }

    /// With failures at the broker, no command reaches the message that blocks the others.
    fn blocked_in_client(&self) -> Option<Finding> {
        let fix =
            "fix the cause of its failures; they continue after its next retry, or once it is a dead letter";
        let finding = if let Some(condition) = self.condition(ConditionKind::SourceBlocked) {
            self.finding(Kind::SourceBlocked, "handles nothing", fix).observed(condition)
        } else {
            let condition = self.condition(ConditionKind::KeysBlocked)?;
            let waited = (self.now - condition.since).whole_seconds().unsigned_abs();
            self.finding(Kind::MessagesBlocked, "has blocked messages", fix).observed(condition).value(waited)
        };
        Some(finding.command("consumer list", &[]))
    }

    fn high_lag(&self) -> Option<Finding> {
        let (lag, oldest) = (self.backlog()?, self.progress.and_then(|it| it.delivered_through));
        (lag > HIGH_LAG || oldest.is_some_and(|time| self.now - time >= OLD_BACKLOG)).then(|| {
            let fix = "raise its lanes, batch size or rate limit, or add instances";
            self.finding(Kind::ConsumerLagHigh, &format!("has a lag of {}", lag.grouped()), fix)
                .value(lag)
                .since(oldest)
        })
    }

    fn recent_dead_letters(&self) -> Option<Finding> {
        let minutes = self.activity.iter().filter(|it| {
            it.failures == FailureStorage::Broker && it.dead_lettered > 0 && it.minutes_ago < RECENT_MINUTES
        });
        let since = minutes.clone().map(|it| self.time_of(it)).min()?;
        let count: u64 = minutes.map(|it| it.dead_lettered).sum();
        let what = format!("sent {} to the broker in the last {RECENT_MINUTES} min", count.of("dead letter"));
        let finding =
            self.finding(Kind::DeadLettersAtBroker, &what, "find and fix the causes, then replay them");
        Some(
            finding
                .value(count)
                .since(Some(since))
                .command("dlq stats --broker URL", &[("source", self.source)]),
        )
    }

    fn retention_blocked(&self) -> Option<Finding> {
        let fix = "fix the cause named, or find the source that is behind";
        let finding = self.finding(Kind::RetentionBlocked, "does not prune its inbox", fix);
        Some(finding.observed(self.condition(ConditionKind::RetentionBlocked)?).command("inbox stats", &[]))
    }

    fn unresponsive_instance(&self) -> Option<Finding> {
        let latest_start = self.running.iter().map(|it| it.started_at).max()?;
        let instance = self.unresponsive.iter().find(|it| it.seen_at >= latest_start)?;
        let fix = "check its process and its connection to the database";
        let finding = self.finding(Kind::UnresponsiveInstance, "has an unresponsive instance", fix);
        Some(finding.detail(instance.process()).since(instance.seen_at))
    }
}

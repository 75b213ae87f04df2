use std::time::Duration;

use aftercommit_core::FailureStorage;
use aftercommit_core::driver::facts::{Condition, ConditionKind, Loss};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::control::facts::{
    KnownRelay, KnownSource, RecordedLoss, StoredBacklog, Unreadable,
};
use aftercommit_inbox::driver::control::{Activity, Instance, InstanceState, Pause};
use aftercommit_inbox::driver::deployment::Deployment;
use aftercommit_inbox::driver::failures::Blockage;
use time::OffsetDateTime;

use super::*;

fn ago(minutes: i64) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp(1_800_000_000 - 60 * minutes).ok()
}

/// The facts of consumer `c` on source `s`.
struct Facts(Reports, Backlogs);

fn add<T>(list: &mut Result<Vec<T>, Unreadable>, item: T) -> &mut T {
    let list = list.as_mut().unwrap();
    list.push(item);
    list.last_mut().unwrap()
}

impl Facts {
    fn new() -> Self {
        Self(Reports::new(ago(0).unwrap()), Backlogs::default())
    }

    fn instance(&mut self, state: InstanceState, lag: u64) -> &mut Instance {
        let it = add(&mut self.0.instances, Instance::default());
        (it.consumer, it.source, it.state, it.lag) = ("c".into(), "s".into(), state, Some(lag));
        (it.started_at, it.seen_at) = (ago(100), ago(0));
        it
    }

    fn activity(&mut self, minutes_ago: u64) -> &mut Activity {
        let it = add(&mut self.0.activity, Activity::default());
        (it.consumer, it.source, it.minutes_ago) = ("c".into(), "s".into(), minutes_ago);
        it.failures = FailureStorage::Broker;
        it
    }

    fn source(&mut self) -> &mut KnownSource {
        self.0.sources = Ok(Vec::new());
        let it = add(&mut self.0.sources, KnownSource::default());
        (it.consumer, it.source) = ("c".into(), "s".into());
        it
    }

    fn deployment(&mut self, source: &str, stage: &str) {
        let settings = format!(r#"{{"stage":"{stage}"}}"#);
        add(&mut self.0.deployments, Deployment::stored("c".into(), "log".into(), source.into(), &settings));
    }

    fn stored(&mut self, state: State, messages: u64) -> &mut StoredBacklog {
        add(&mut self.1.stored, StoredBacklog::new("c".into(), "s".into(), state, messages))
    }

    /// The messages wait behind the dead letter `evt-1`.
    fn blocked(&mut self, messages: u64, seconds: u64) -> &mut Blockage {
        self.stored(State::Waiting, messages);
        let it = add(&mut self.1.blocked, Blockage::default());
        (it.consumer, it.source, it.messages, it.keys) = ("c".into(), "s".into(), messages, 1);
        it.waited = Duration::from_secs(seconds);
        (it.blocker.position, it.blocker.message_id, it.blocker.is_dead) = (7, Some("evt-1".into()), true);
        it
    }

    fn status(&self) -> Status {
        Status::of(&self.0, &self.1)
    }

    fn found(&self) -> Vec<(Kind, u64, Option<OffsetDateTime>)> {
        self.status().findings.iter().map(|it| (it.kind, it.value, it.since)).collect()
    }
}

fn observed(kind: ConditionKind, minutes: i64) -> Vec<Condition> {
    let reason = if kind == ConditionKind::NoProgress { "" } else { "the reason" };
    vec![Condition::new(kind, reason, ago(minutes).unwrap())]
}

#[test]
fn source_needs_an_instance_however_long_ago_it_had_one() {
    let mut facts = Facts::new();
    facts.source().expires_at = ago(-5);
    assert_eq!(facts.found(), [], "it runs without heartbeats");
    facts.source().expires_at = ago(50_000);
    assert_eq!(facts.found(), [(Kind::NoInstance, 1, ago(50_000))]);
    facts.source().expires_at = ago(-5);
    facts.activity(3);
    assert_eq!(facts.found(), [(Kind::NoInstance, 1, ago(3))]);
    facts.instance(InstanceState::Running, 0);
    assert_eq!(facts.found(), []);
}

#[test]
fn time_of_the_last_activity_does_not_follow_the_clock() {
    let mut facts = Facts::new();
    facts.activity(3);
    facts.0.now += Duration::from_secs(59);
    assert_eq!(facts.found(), [(Kind::NoInstance, 1, ago(3))]);
}

#[test]
fn dropped_source_is_reported_while_its_consumer_reads_others() {
    let mut facts = Facts::new();
    facts.deployment("dropped", "started");
    assert_eq!(facts.found(), [], "it runs without heartbeats and reports");
    facts.instance(InstanceState::Running, 0);
    assert_eq!(facts.found(), [(Kind::NoInstance, 1, None)]);
    let finding = facts.status().findings.remove(0);
    assert_eq!(finding.detail.unwrap(), "its instances read only s, so the backlog of dropped grows");
    assert_eq!(finding.command.unwrap(), "aftercommit consumer retire --consumer c --source dropped");
}

#[test]
fn declared_source_is_a_notice_until_it_starts() {
    let mut facts = Facts::new();
    facts.deployment("s", "announced");
    assert_eq!(facts.found(), [(Kind::NeverStarted, 1, None)]);
    assert_eq!(facts.status().findings[0].severity(), Severity::Notice);
    let planned = [Subscription::new("c", "s").unwrap()];
    assert_eq!(Status::before_start(&facts.0, &facts.1, &planned).findings, []);
    facts.instance(InstanceState::Running, 0);
    assert_eq!(facts.found(), []);
}

#[test]
fn relay_that_does_not_prune_is_reported_with_its_reason() {
    let mut facts = Facts::new();
    let relay = add(&mut facts.0.relays, KnownRelay::default());
    relay.is_running = true;
    relay.heartbeat.conditions = observed(ConditionKind::RetentionBlocked, 3);
    assert_eq!(facts.found(), [(Kind::RetentionBlocked, 1, ago(3))]);
    assert_eq!(facts.status().findings[0].detail.as_deref(), Some("the reason"));
}

#[test]
fn killed_instance_reports_nothing_once_it_is_replaced() {
    let mut facts = Facts::new();
    let killed = facts.instance(InstanceState::Unresponsive, 50_000);
    (killed.seen_at, killed.conditions) = (ago(2), observed(ConditionKind::CopyRefused, 9));
    assert_eq!(facts.found(), [(Kind::NoInstance, 1, ago(2))]);
    facts.instance(InstanceState::Running, 0);
    assert_eq!(facts.found(), [(Kind::UnresponsiveInstance, 1, ago(2))]);
    facts.instance(InstanceState::Running, 0).started_at = ago(1);
    assert_eq!(facts.found(), []);
}

#[test]
fn consumer_is_stalled_only_if_no_instance_makes_progress() {
    let mut facts = Facts::new();
    facts.instance(InstanceState::Running, 100).conditions = observed(ConditionKind::NoProgress, 30);
    assert_eq!(facts.found(), []);
    facts.instance(InstanceState::Running, 101).conditions = observed(ConditionKind::NoProgress, 2);
    assert_eq!(facts.found(), [(Kind::ConsumerStalled, 101, ago(2))]);
    facts.instance(InstanceState::Running, 101);
    assert_eq!(facts.found(), []);
}

#[test]
fn backlog_is_reported_if_it_is_large_or_old() {
    for (lag, minutes, is_high) in
        [(10_000, 59, false), (10_001, 1, true), (101, 60, true), (100, 9000, false)]
    {
        let mut facts = Facts::new();
        facts.instance(InstanceState::Running, lag);
        facts.source().delivered_through = ago(minutes);
        assert_eq!(facts.found(), is_high.then_some((Kind::ConsumerLagHigh, lag, ago(minutes))).as_slice());
    }
}

#[test]
fn pause_explains_a_missing_instance_and_overdue_messages() {
    let mut facts = Facts::new();
    facts.activity(7);
    facts.stored(State::Retrying, 1).overdue = Duration::from_mins(1);
    assert_eq!(facts.found(), [(Kind::NoInstance, 1, ago(7)), (Kind::StoredMessagesOverdue, 60, ago(1))]);
    let pause = add(&mut facts.0.pauses, Pause::default());
    (pause.consumer, pause.since) = ("c".into(), ago(8));
    assert_eq!(facts.found(), [(Kind::ConsumerPaused, 1, ago(8))]);
}

#[test]
fn blocked_messages_are_reported_with_their_blocker_and_its_command() {
    let mut facts = Facts::new();
    facts.blocked(3, 29);
    assert_eq!(facts.found(), []);
    for (lacks_route, command) in [(false, "replay"), (true, "show")] {
        let mut facts = Facts::new();
        facts.blocked(3, 30).blocker.lacks_route = lacks_route;
        let finding = facts.status().findings.remove(0);
        assert_eq!(finding.what, r#"c has 3 waiting messages on s, blocked behind the dead letter "evt-1""#);
        assert_eq!((finding.kind, finding.value), (Kind::MessagesBlocked, 30));
        assert_eq!(finding.command.unwrap(), format!("aftercommit dlq {command} --position 7 --consumer c"));
    }
}

#[test]
fn source_is_critical_if_all_of_its_messages_are_blocked() {
    // The wait began three minutes ago.
    let cases = [
        (true, 1, 3, Kind::SourceBlocked),
        (true, 1, 2, Kind::MessagesBlocked),
        (false, 9, 4, Kind::MessagesBlocked),
        (false, 10, 3, Kind::MessagesBlocked),
        (false, 10, 4, Kind::SourceBlocked),
    ];
    for (is_keyless, messages, handled_minutes_ago, kind) in cases {
        let mut facts = Facts::new();
        facts.instance(InstanceState::Running, 0);
        facts.activity(handled_minutes_ago).handled = 1;
        facts.blocked(messages, 170).blocker.is_keyless = is_keyless;
        assert_eq!(facts.found()[0].0, kind, "{is_keyless} {messages} {handled_minutes_ago}");
    }
}

#[test]
fn messages_that_are_blocked_in_the_client_are_reported() {
    let cases = [
        (ConditionKind::KeysBlocked, (Kind::MessagesBlocked, 120, ago(2))),
        (ConditionKind::SourceBlocked, (Kind::SourceBlocked, 1, ago(2))),
    ];
    for (condition, finding) in cases {
        let mut facts = Facts::new();
        facts.instance(InstanceState::Running, 0).conditions = observed(condition, 2);
        assert_eq!(facts.found(), [finding]);
    }
}

#[test]
fn suggested_replay_is_not_forced() {
    let mut facts = Facts::new();
    facts.stored(State::Dead, 1);
    let command = facts.status().findings.remove(0).command.unwrap();
    assert_eq!(command, "aftercommit dlq replay --all --consumer c");
}

#[test]
fn age_counts_for_a_blocked_message_but_not_for_a_retry() {
    let mut facts = Facts::new();
    facts.stored(State::Retrying, 999).oldest = ago(600);
    facts.stored(State::Waiting, 1).oldest = ago(14);
    assert_eq!(facts.found(), []);
    facts.stored(State::Early, 1).oldest = ago(15);
    assert_eq!(
        facts.found(),
        [(Kind::ManyMessagesWaiting, 1001, ago(600)), (Kind::MessagesBlocked, 900, ago(15))]
    );
}

#[test]
fn dead_letters_at_the_broker_count_for_ten_minutes() {
    let mut facts = Facts::new();
    facts.instance(InstanceState::Running, 0);
    facts.activity(10).dead_lettered = 50;
    facts.activity(9).dead_lettered = 2;
    let stored = facts.activity(0);
    (stored.failures, stored.dead_lettered) = (FailureStorage::Database, 70);
    assert_eq!(facts.found(), [(Kind::DeadLettersAtBroker, 2, ago(9))]);
}

#[test]
fn overlapping_losses_count_once() {
    let mut facts = Facts::new();
    for (partition, offsets) in
        [("p0", 10..910), ("p0", 15..500), ("p0", 900..920), ("p0", 930..931), ("p1", 10..20)]
    {
        add(
            &mut facts.0.losses,
            RecordedLoss::new("c".into(), "s".into(), Loss::new(partition, offsets), ago(4)),
        );
    }
    assert_eq!(facts.found(), [(Kind::MessagesDeletedUnread, 921, ago(4))]);
    let ranges = "offsets 10 to 919 in p0; offsets 930 to 930 in p0; offsets 10 to 19 in p1";
    assert_eq!(facts.status().findings[0].detail.as_deref(), Some(ranges));
}

#[test]
fn losses_of_a_mirror_name_their_cause_and_the_comparison() {
    let mut facts = Facts::new();
    for loss in [Loss::gap("a gap"), Loss::difference("3 rows")] {
        add(&mut facts.0.losses, RecordedLoss::new("c".into(), "s".into(), loss, ago(4)));
    }
    let findings = facts.status().findings;
    let found = Vec::from_iter(findings.iter().map(|it| (it.kind, it.severity(), it.detail.as_deref())));
    let differs = (Kind::MirrorDiffers, Severity::Critical, Some("3 rows"));
    assert_eq!(found, [differs, (Kind::MirrorGap, Severity::Warning, Some("a gap"))]);
    assert_eq!(findings[0].command.as_deref(), Some("aftercommit mirror verify --source s --original URL"));
}

#[test]
fn loss_is_critical_only_if_it_is_certain() {
    let mut facts = Facts::new();
    let mut uncertain = Loss::new("p0", 10..20);
    uncertain.is_certain = false;
    let mut add_loss = |loss| {
        add(&mut facts.0.losses, RecordedLoss::new("c".into(), "s".into(), loss, ago(4)));
        Vec::from_iter(facts.status().findings.iter().map(|it| (it.kind, it.severity(), it.value)))
    };
    let replaced = (Kind::SourceReplaced, Severity::Warning, 1);
    assert_eq!(add_loss(Loss::of_source()), [replaced]);
    assert_eq!(add_loss(uncertain), [(Kind::MessagesDeletedUnread, Severity::Warning, 10), replaced]);
    assert_eq!(
        add_loss(Loss::new("p1", 0..5)),
        [(Kind::MessagesDeletedUnread, Severity::Critical, 15), replaced]
    );
}

#[test]
fn stall_is_a_warning_while_no_instance_knows_that_the_lag_can_be_received() {
    let mut facts = Facts::new();
    let severities =
        |facts: &Facts| Vec::from_iter(facts.status().findings.iter().map(|it| (it.kind, it.severity())));
    let in_doubt = Condition::new(ConditionKind::NoProgress, "it cannot tell", ago(2).unwrap());
    facts.instance(InstanceState::Running, 50_000).conditions = vec![in_doubt];
    assert_eq!(severities(&facts), [(Kind::ConsumerStalled, Severity::Warning)]);
    assert_eq!(facts.status().findings[0].detail.as_deref(), Some("it cannot tell"));
    facts.instance(InstanceState::Running, 50_000).conditions = observed(ConditionKind::NoProgress, 2);
    assert_eq!(severities(&facts)[0], (Kind::ConsumerStalled, Severity::Critical));
}

#[test]
fn only_a_running_relay_has_conditions() {
    let mut facts = Facts::new();
    let ended = add(&mut facts.0.relays, KnownRelay::default());
    (ended.seen_at, ended.heartbeat.conditions) = (ago(5), observed(ConditionKind::NotReady, 9));
    assert_eq!(facts.found(), [(Kind::NoRelay, 1, ago(5))]);
    let running = add(&mut facts.0.relays, KnownRelay::default());
    (running.is_running, running.heartbeat.conditions) = (true, observed(ConditionKind::NotReady, 1));
    assert_eq!(facts.found(), [(Kind::NotReady, 1, ago(1))]);
    assert_eq!(facts.status().of_consumer("c").findings, []);
}

#[test]
fn unreadable_table_is_neither_healthy_nor_empty() {
    let mut facts = Facts::new();
    facts.activity(0);
    facts.0.instances = Err(Unreadable::new(Side::Inbox, "denied".into()));
    assert_eq!(facts.found(), [(Kind::Unknown, 1, None)]);
    assert_eq!(facts.status().of_consumer("c"), facts.status());
}

#[test]
fn names_are_quoted_in_commands_and_labels() {
    let mut facts = Facts::new();
    facts.activity(1).source = "-a\"\\\n$(b)".into();
    let mut status = facts.status();
    let words = shlex::split(status.findings[0].command.as_ref().unwrap()).unwrap();
    assert_eq!(words, ["aftercommit", "inbox", "forget", "--consumer", "c", "--source=-a\"\\\n$(b)"]);
    status.findings.extend(facts.status().findings);
    let series =
        r#"aftercommit_finding{kind="no_instance",severity="critical",consumer="c",source="-a\"\\\n$(b)"} 1"#;
    let gauges = status.gauges();
    assert_eq!(
        Vec::from_iter(gauges.lines().filter(|it| !it.starts_with('#'))),
        [series, "aftercommit_findings 1"]
    );
}

//! What consumers and relays record about themselves, so that operators can be told what needs attention.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;

use time::OffsetDateTime;

use crate::dead_letter::{MAX_ERROR, readable};
use crate::target::RelayTarget;

/// The interval between the heartbeats of a consumer or relay. A change is reported sooner.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Returns `HOSTNAME:pid`. The first part is left out if the variable is not set.
#[must_use]
pub fn process_name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let host = std::env::var("HOSTNAME").map(|host| format!("{}:", readable(&host, 64)));
        format!("{}{}", host.unwrap_or_default(), std::process::id())
    });
    &NAME
}

/// Something that a running consumer or relay observes about itself. It lasts only while its heartbeats repeat it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// What is observed.
    pub kind: ConditionKind,
    /// The latest reason, without secrets. It may be empty.
    pub reason: String,
    /// When it began, on the process's clock.
    pub since: OffsetDateTime,
}

impl Condition {
    /// Creates a condition. A long reason is shortened.
    #[must_use]
    pub fn new(kind: ConditionKind, reason: &str, since: OffsetDateTime) -> Self {
        Self { kind, reason: readable(reason, MAX_ERROR), since }
    }

    /// Keeps the beginning that this kind of condition has in the previous heartbeat, although its reason may have changed.
    #[must_use]
    pub fn continuing(self, previous: &[Self]) -> Self {
        Self { since: self.kind.find(previous).map_or(self.since, |it| it.since), ..self }
    }
}

/// The kind of a [`Condition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConditionKind {
    /// Its readiness check fails.
    NotReady,
    /// It is paused.
    Paused,
    /// The broker refuses a dead letter or a retry.
    CopyRefused,
    /// Its source has had a lag for a minute, in which it settled no delivery. It has a reason only if the lag may consist of
    /// messages that no consumer can receive.
    NoProgress,
    /// It cannot prune the inbox, or the outbox if it is a relay.
    RetentionBlocked,
    /// It is paused, and would publish no event again if its consumer were rebuilt.
    ReadyToRebuild,
    /// Deliveries wait in it behind a failed one of their key.
    KeysBlocked,
    /// The same, and they have no key, so that their whole queue or partition waits.
    SourceBlocked,
}

impl ConditionKind {
    /// Every kind.
    pub const ALL: &[Self] = &[
        Self::NotReady,
        Self::Paused,
        Self::CopyRefused,
        Self::NoProgress,
        Self::RetentionBlocked,
        Self::ReadyToRebuild,
        Self::KeysBlocked,
        Self::SourceBlocked,
    ];

    /// The name under which it is stored.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotReady => "not_ready",
            Self::Paused => "paused",
            Self::CopyRefused => "copy_refused",
            Self::NoProgress => "no_progress",
            Self::RetentionBlocked => "retention_blocked",
            Self::ReadyToRebuild => "ready_to_rebuild",
            Self::KeysBlocked => "keys_blocked",
            Self::SourceBlocked => "source_blocked",
        }
    }

    /// Returns the condition of this kind.
    #[must_use]
    pub fn find(self, conditions: &[Condition]) -> Option<&Condition> {
        conditions.iter().find(|it| it.kind == self)
    }
}

/// A relay's heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RelayHeartbeat {
    /// The [process's name](process_name), a colon, and the first part of the relay's claim tokens.
    pub id: String,
    /// What it observes.
    pub conditions: Vec<Condition>,
    /// It grows with each heartbeat, which shows that the relay is alive before its last one is overdue.
    pub number: u64,
    /// Whether it has shut down.
    pub has_stopped: bool,
    /// Which events it publishes, and where. `None` if the stored heartbeat lacks it.
    pub target: Option<RelayTarget>,
    /// The [definition](RecurringRecord::definition) of each recurring event that it declares, by name.
    pub recurring: BTreeMap<String, String>,
}

impl RelayHeartbeat {
    /// The host and the process id: its [`id`](Self::id) without the random part.
    #[must_use]
    pub fn process(&self) -> &str {
        self.id.rsplit_once(':').map_or(&self.id, |(process, _)| process)
    }
}

/// How far a recurring event has been appended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecurringRecord {
    /// The name.
    pub name: String,
    /// The cron expression, time zone, type and topic that are in force, in words. Relays compare it with their own.
    pub definition: String,
    /// The time of the first occurrence that has been neither appended nor skipped.
    pub next_at: OffsetDateTime,
    /// The time of the last occurrence that was appended.
    pub last_at: Option<OffsetDateTime>,
    /// Whether that occurrence still waits to be published. A failed event does not.
    pub is_last_pending: bool,
}

impl RecurringRecord {
    /// Creates the record of a recurring event that has not occurred yet.
    #[must_use]
    pub const fn new(name: String, definition: String, next_at: OffsetDateTime) -> Self {
        Self { name, definition, next_at, last_at: None, is_last_pending: false }
    }

    /// Whether this relay declares it with the definition that is in force.
    #[must_use]
    pub fn is_declared_by(&self, relay: &RelayHeartbeat) -> bool {
        relay.recurring.get(&self.name) == Some(&self.definition)
    }
}

/// What a [`Loss`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossKind {
    /// The broker deleted a range of offsets.
    Offsets,
    /// The source was deleted or replaced.
    Source,
    /// A mirror may have missed events, so its copy may differ from the original.
    Gap,
    /// A comparison found that a mirror's copy differs from the original.
    Difference,
}

impl LossKind {
    /// The kind's name, which is stored.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Offsets => "offsets",
            Self::Source => "source",
            Self::Gap => "gap",
            Self::Difference => "difference",
        }
    }

    /// The kind with this [name](Self::as_str).
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Offsets, Self::Source, Self::Gap, Self::Difference]
            .into_iter()
            .find(|kind| kind.as_str() == name)
    }
}

const MAX_PARTITION: usize = 500;

/// Messages that a consumer has missed. It displays as their offsets and partition, or else as its cause.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loss {
    /// The partition or queue, such as `partition 3 of orders`, in at most 600 bytes. A mirror's loss has its description here.
    pub partition: String,
    /// The deleted offsets. Empty unless its [kind](Self::kind) is [`LossKind::Offsets`].
    pub offsets: Range<i64>,
    /// Whether the consumer would certainly have received these messages.
    pub is_certain: bool,
    kind: LossKind,
}

impl Loss {
    /// Creates the loss of a range of offsets.
    #[must_use]
    pub fn new(partition: impl Into<String>, offsets: Range<i64>) -> Self {
        Self::of_kind(LossKind::Offsets, partition.into(), offsets)
    }

    /// Creates a certain loss of any kind.
    #[must_use]
    pub const fn of_kind(kind: LossKind, partition: String, offsets: Range<i64>) -> Self {
        Self { partition, offsets, is_certain: true, kind }
    }

    /// Creates the possible loss of an unknown number of messages, because the source was deleted or replaced.
    #[must_use]
    pub fn of_source() -> Self {
        Self { is_certain: false, ..Self::of_kind(LossKind::Source, "the whole source".to_owned(), 0..0) }
    }

    /// Creates a [`LossKind::Gap`]. A long description is shortened.
    #[must_use]
    pub fn gap(description: &str) -> Self {
        Self { is_certain: false, ..Self::of_kind(LossKind::Gap, readable(description, MAX_PARTITION), 0..0) }
    }

    /// Creates a [`LossKind::Difference`]. A long description is shortened.
    #[must_use]
    pub fn difference(description: &str) -> Self {
        Self::of_kind(LossKind::Difference, readable(description, MAX_PARTITION), 0..0)
    }

    /// What it is about.
    #[must_use]
    pub const fn kind(&self) -> LossKind {
        self.kind
    }

    /// Whether it is the loss [of a whole source](Self::of_source).
    #[must_use]
    pub fn is_of_source(&self) -> bool {
        self.kind() == LossKind::Source
    }
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.kind() {
            LossKind::Offsets => {
                write!(f, "offsets {} to {} in {}", self.offsets.start, self.offsets.end - 1, self.partition)
            }
            LossKind::Source => f.write_str("the deletion or replacement of the source"),
            LossKind::Gap | LossKind::Difference => f.write_str(&self.partition),
        }
    }
}

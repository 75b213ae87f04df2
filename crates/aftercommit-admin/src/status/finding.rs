//! One thing that needs attention.

use aftercommit_core::driver::facts::Condition;
use time::OffsetDateTime;

use super::Side;
use crate::text::command;

/// How urgent a [`Finding`] is, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Severity {
    /// Messages were lost, or are not being handled or published.
    Critical,
    /// Some messages are delayed or need an operator.
    Warning,
    /// Nothing is wrong unless it lasts.
    Notice,
}

impl Severity {
    /// Its name in JSON and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Notice => "notice",
        }
    }
}

/// What a [`Finding`] is about. Its [value](field@Finding::value) is 1 unless stated here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Kind {
    /// The broker deleted unread messages, and no operator has acknowledged that. The value is their number.
    MessagesDeletedUnread,
    /// No instance reads a source that its consumer has read before.
    NoInstance,
    /// A relay has run on this database, and none runs now.
    NoRelay,
    /// The broker refuses dead letters or retries.
    DeadLetterRefused,
    /// An instance or a relay fails its readiness check, for example with an open circuit breaker.
    NotReady,
    /// A source has a backlog, and no instance makes progress. The value is the lag.
    ConsumerStalled,
    /// Stored messages belong to a source that their running consumer does not read. The value is their number.
    UnreadSource,
    /// No instance takes stored messages that are due. The value is the wait in seconds.
    StoredMessagesOverdue,
    /// An event waits to be published. The value is the wait in seconds.
    OutboxDelayed,
    /// Some facts cannot be read or recorded, so findings may be missing.
    Unknown,
    /// The database has dead letters. The value is their number.
    DeadLetters,
    /// Dead letters were recently sent to the broker. The value is their number.
    DeadLettersAtBroker,
    /// The relay has given up on events. The value is their number.
    OutboxEventsFailed,
    /// A source's backlog is large or old. The value is the lag.
    ConsumerLagHigh,
    /// Many messages wait in the database. The value is their number.
    ManyMessagesWaiting,
    /// Messages wait for another message. The value is the longest wait in seconds.
    MessagesBlocked,
    /// An operator or the application has paused a consumer.
    ConsumerPaused,
    /// The inbox or the outbox is not pruned.
    RetentionBlocked,
    /// An instance sends no heartbeat and was not replaced, while others run.
    UnresponsiveInstance,
    /// Relays take the same events to different brokers or prefixes, so each gets only some of them.
    RelaysDisagree,
    /// All of a source's messages wait behind failed ones. The value is their number, or 1 with failures at the broker.
    SourceBlocked,
    /// A source was deleted or replaced, and no operator has acknowledged the possible loss.
    SourceReplaced,
    /// A mirror may have missed events, and neither a comparison nor an operator has ruled that out.
    MirrorGap,
    /// The last comparison found that a mirror's copy differs from its original.
    MirrorDiffers,
    /// A source was declared for a consumer that has not started on it yet.
    NeverStarted,
    /// A recurring event's next time has passed. The value is the delay in seconds.
    RecurringOverdue,
    /// Running relays declare one recurring event with different definitions.
    RecurringEditWaiting,
}

impl Kind {
    /// Its name in JSON and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.properties().0
    }

    const fn properties(self) -> (&'static str, Severity) {
        use Severity::{Critical, Notice, Warning};
        match self {
            Self::MessagesDeletedUnread => ("messages_deleted_unread", Critical),
            Self::NoInstance => ("no_instance", Critical),
            Self::NoRelay => ("no_relay", Critical),
            Self::DeadLetterRefused => ("dead_letter_refused", Critical),
            Self::NotReady => ("not_ready", Critical),
            Self::ConsumerStalled => ("consumer_stalled", Critical),
            Self::UnreadSource => ("unread_source", Critical),
            Self::StoredMessagesOverdue => ("stored_messages_overdue", Critical),
            Self::OutboxDelayed => ("outbox_delayed", Critical),
            Self::Unknown => ("unknown", Warning),
            Self::DeadLetters => ("dead_letters", Warning),
            Self::DeadLettersAtBroker => ("dead_letters_at_broker", Warning),
            Self::OutboxEventsFailed => ("outbox_events_failed", Warning),
            Self::ConsumerLagHigh => ("consumer_lag_high", Warning),
            Self::ManyMessagesWaiting => ("many_messages_waiting", Warning),
            Self::MessagesBlocked => ("messages_blocked", Warning),
            Self::ConsumerPaused => ("consumer_paused", Warning),
            Self::RetentionBlocked => ("retention_blocked", Warning),
            Self::UnresponsiveInstance => ("unresponsive_instance", Notice),
            Self::RelaysDisagree => ("relays_disagree", Critical),
            Self::SourceBlocked => ("source_blocked", Critical),
            Self::SourceReplaced => ("source_replaced", Warning),
            Self::MirrorGap => ("mirror_gap", Warning),
            Self::MirrorDiffers => ("mirror_differs", Critical),
            Self::NeverStarted => ("never_started", Notice),
            Self::RecurringOverdue => ("recurring_overdue", Warning),
            Self::RecurringEditWaiting => ("recurring_edit_waiting", Notice),
        }
    }
}

/// One thing that needs attention. Its texts can quote names and errors, so escape them for a page or a terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// What it is about.
    pub kind: Kind,
    /// Whether it concerns consumers or the outbox.
    pub side: Side,
    /// The consumer, if it concerns one.
    pub consumer: Option<String>,
    /// The queue or topic, if it concerns one.
    pub source: Option<String>,
    /// What is wrong, in one clause.
    pub what: String,
    /// The recorded error or reason.
    pub detail: Option<String>,
    /// When it began, or the time of the oldest message concerned. `None` if that was not recorded.
    pub since: Option<OffsetDateTime>,
    /// Its size, in the unit of its [kind](Kind).
    pub value: u64,
    /// What to do, and when to run the command.
    pub fix: &'static str,
    /// The command for that, quoted for a shell, without the options that select the database.
    pub command: Option<String>,
    /// If not, the broker cannot tell whether any message is affected, and the finding is at most a warning.
    pub is_certain: bool,
}

impl Finding {
    /// How urgent it is.
    #[must_use]
    pub const fn severity(&self) -> Severity {
        match self.kind.properties().1 {
            Severity::Critical if !self.is_certain => Severity::Warning,
            severity => severity,
        }
    }

    pub(super) const fn of_outbox(kind: Kind, what: String, fix: &'static str) -> Self {
        let side = Side::Outbox;
        Self {
            kind,
            side,
            consumer: None,
            source: None,
            what,
            detail: None,
            since: None,
            value: 1,
            fix,
            command: None,
            is_certain: true,
        }
    }

    /// `what` follows the consumer's name.
    pub(super) fn of_consumer(kind: Kind, consumer: &str, what: &str, fix: &'static str) -> Self {
        let finding = Self::of_outbox(kind, format!("{consumer} {what}"), fix);
        Self { side: Side::Inbox, consumer: Some(consumer.to_owned()), ..finding }
    }

    pub(super) fn unknown(side: Side, reason: &str) -> Self {
        let what = format!(
            "the status of the {} is incomplete",
            if side == Side::Inbox { "inbox" } else { "outbox" }
        );
        let fix = "fix the cause named; `aftercommit doctor` checks the tables and the privileges";
        Self { side, ..Self::of_outbox(Kind::Unknown, what, fix) }.detail(reason)
    }

    pub(super) fn source(self, source: &str) -> Self {
        Self { source: Some(source.to_owned()), ..self }
    }

    pub(super) fn detail(self, detail: &str) -> Self {
        Self { detail: (!detail.is_empty()).then(|| detail.to_owned()), ..self }
    }

    pub(super) fn since(self, since: Option<OffsetDateTime>) -> Self {
        Self { since, ..self }
    }

    pub(super) fn observed(self, condition: &Condition) -> Self {
        self.detail(&condition.reason).since(Some(condition.since))
    }

    pub(super) fn value(self, value: u64) -> Self {
        Self { value, ..self }
    }

    /// The command also names the finding's consumer.
    pub(super) fn command(self, words: &str, options: &[(&str, &str)]) -> Self {
        let consumer = self.consumer.as_deref().map(|name| ("consumer", name));
        Self { command: Some(command(words, &[consumer.as_slice(), options].concat())), ..self }
    }
}

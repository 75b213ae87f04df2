//! What happened in a run, as the broker, the database and the application saw it. Nothing here comes from inside the consumer.

use std::fmt;
use std::time::Duration;

use aftercommit_core::{FailureClass, Settled};
use aftercommit_inbox::dead_letters::State;
use aftercommit_memory::driver::QueueKind;

use crate::scenario::faults::Fault;
use crate::scenario::settings::Settings;

#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) at: Duration,
    /// Numbered in the order of their launch. `None` for the producer and the operator.
    pub(crate) instance: Option<usize>,
    pub(crate) kind: Kind,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Kind {
    Message(usize, Step),
    /// A step of another event that has the id of this applied message.
    ReusedId(usize, Step),
    FaultBegan(Fault),
    FaultEnded(Fault),
    Rebalanced,
    UnansweredCommit,
    /// At the end of a run: whether the database has a loss for the status.
    LossRecorded(bool),
    Launched(Settings),
    Health(Health),
    Stopping,
    Exited(Exit),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) not_ready: Vec<&'static str>,
    pub(crate) is_alive: bool,
    pub(crate) is_paused: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Stopped,
    ShutdownTimedOut,
    StartFailed,
    Killed,
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Step {
    Published,
    Delivered {
        is_repeat: bool,
    },
    Acknowledged(Settled),
    /// The instance released or lost the delivery.
    Returned,
    Copied(QueueKind),
    Stored(State),
    RowRemoved,
    Replayed,
    /// The attempt that was just stored is repeated when traffic returns.
    Provisional,
    /// An instance made its row due, for that reason or because it has its route.
    AutoReplayed,
    /// An instance left its dead letter to the operator instead.
    Kept,
    /// The transaction before a lease handler's call has committed.
    Prepared,
    LeaseAcquired {
        is_takeover: bool,
    },
    /// The new value of the counter that detects crash loops.
    StartsChanged(u32),
    Called(Call),
    CallEnded(CallEnd),
    DecodingFailed,
    WriteFailed,
    /// The connection ended during or after the write. `timed_out`: because its transaction was idle for too long.
    WriteLost {
        timed_out: bool,
    },
    AttemptSpent(u32),
    DeadLetterReported(FailureClass, u32),
    Applied,
    Pruned,
    /// The broker or the failure table still has it at the end of the run.
    LeftOver,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    /// Whether the message is as it was published, and in lease mode has the expected idempotency key.
    pub(crate) is_intact: bool,
    /// What its lease reports, if it has one.
    pub(crate) may_have_run: Option<bool>,
    /// Whether a batch handler has already begun with another message.
    pub(crate) continues_batch: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallEnd {
    Succeeded,
    Failed,
    NamedDelay,
    DependencyUnavailable,
    ReportedOutage,
    Crashed,
    /// By a panic, the deadline or the end of the process.
    Interrupted,
}

impl Step {
    /// Whether it may spend an attempt.
    pub(crate) const fn is_failure(self) -> bool {
        match self {
            Self::CallEnded(end) => !matches!(end, CallEnd::Succeeded | CallEnd::ReportedOutage),
            _ => matches!(self, Self::DecodingFailed | Self::WriteFailed),
        }
    }

    pub(crate) const fn is_dead_letter(self) -> bool {
        matches!(self, Self::Copied(QueueKind::DeadLetters) | Self::Stored(State::Dead))
    }
}

/// Displays a time since the start of the run.
pub(crate) struct Time(pub(crate) Duration);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        write!(
            f,
            "{}:{:02}:{:02}.{:03}",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60,
            self.0.subsec_millis()
        )
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let instance = self.instance.map(|instance| format!("instance {instance}")).unwrap_or_default();
        write!(f, "{} {instance:12} ", Time(self.at))?;
        match &self.kind {
            Kind::Message(number, step) => write!(f, "message {number}: {step}"),
            Kind::ReusedId(number, step) => write!(f, "another event with the id {number}: {step}"),
            Kind::FaultBegan(fault) => write!(f, "{fault:?} began"),
            Kind::FaultEnded(fault) => write!(f, "{fault:?} ended"),
            Kind::Rebalanced => f.write_str("the broker rebalanced"),
            Kind::UnansweredCommit => f.write_str("a commit got no response"),
            Kind::LossRecorded(is_recorded) => write!(f, "a loss is recorded: {is_recorded}"),
            Kind::Launched(settings) => write!(f, "launched with {settings}"),
            Kind::Health(Health { is_alive: false, .. }) => f.write_str("not alive"),
            Kind::Health(Health { not_ready, .. }) if !not_ready.is_empty() => {
                write!(f, "not ready: {}", not_ready.join(", "))
            }
            Kind::Health(Health { is_paused, .. }) => {
                f.write_str(if *is_paused { "paused" } else { "ready" })
            }
            Kind::Stopping => f.write_str("graceful shutdown began"),
            Kind::Exited(exit) => write!(f, "exited: {exit:?}"),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Published => f.write_str("published"),
            Self::Delivered { is_repeat } => {
                f.write_str(if *is_repeat { "redelivered" } else { "delivered" })
            }
            Self::Acknowledged(settled) => write!(f, "acknowledged ({settled:?})"),
            Self::Returned => f.write_str("delivery released or lost"),
            Self::Copied(queue) => write!(f, "copied to {queue:?}"),
            Self::Stored(state) => write!(f, "stored as {}", state.as_str()),
            Self::RowRemoved => f.write_str("row removed"),
            Self::Replayed => f.write_str("replayed"),
            Self::Provisional => f.write_str("waits for traffic"),
            Self::Kept => f.write_str("left to the operator"),
            Self::AutoReplayed => f.write_str("made due by itself"),
            Self::Prepared => f.write_str("prepared for its call"),
            Self::LeaseAcquired { is_takeover } => {
                f.write_str(if *is_takeover { "lease taken over" } else { "leased" })
            }
            Self::StartsChanged(0) => f.write_str("start counter reset"),
            Self::StartsChanged(count) => write!(f, "start {count} counted"),
            Self::Called(_) => f.write_str("handler called"),
            Self::CallEnded(end) => write!(f, "call ended: {end:?}"),
            Self::DecodingFailed => f.write_str("decoding failed"),
            Self::WriteFailed => f.write_str("write failed"),
            Self::WriteLost { timed_out } => f.write_str(if *timed_out {
                "transaction timed out"
            } else {
                "write lost with its connection"
            }),
            Self::AttemptSpent(count) => write!(f, "attempt {count} spent"),
            Self::DeadLetterReported(class, attempts) => {
                write!(f, "on_dead_letter({class}, {attempts} attempts)")
            }
            Self::Applied => f.write_str("applied"),
            Self::Pruned => f.write_str("inbox record pruned"),
            Self::LeftOver => f.write_str("left over"),
        }
    }
}

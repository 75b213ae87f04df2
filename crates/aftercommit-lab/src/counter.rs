use aftercommit_diagnostics::command::CommandError;

use crate::Experiment;
use crate::role::Method;

/// A counter-experiment: a consumer or producer with a common defect, which the experiment must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Counter {
    /// Acknowledges before committing. A crash in between loses the message.
    ConfirmFirst,
    /// Commits the effect and the inbox record separately. A crash in between applies the effect twice.
    TwoTransactions,
    /// Has no inbox. A crash before the acknowledgement applies the effect twice.
    NoInbox,
    /// For `lease-takeover`: the handler writes its result itself, so a stale holder's write is not rejected.
    NoFencing,
    /// For `relay-crash`: the producer commits, then publishes without an outbox. A crash in between loses the event.
    DualWrite,
}

impl Counter {
    /// Returns the name used on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ConfirmFirst => "confirm-first",
            Self::TwoTransactions => "two-transactions",
            Self::NoInbox => "no-inbox",
            Self::NoFencing => "no-fencing",
            Self::DualWrite => "dual-write",
        }
    }

    /// Rejects a counter-experiment that belongs to another experiment.
    pub(crate) fn check(counter: Option<Self>, experiment: &str) -> Result<(), CommandError> {
        let Some(counter) = counter else { return Ok(()) };
        let own = match counter {
            Self::ConfirmFirst | Self::TwoTransactions | Self::NoInbox => Experiment::CONSUMER_CRASH,
            Self::NoFencing => Experiment::LEASE_TAKEOVER,
            Self::DualWrite => Experiment::RELAY_CRASH,
        };
        if own == experiment {
            return Ok(());
        }
        Err(CommandError::Usage(format!(
            "{} is a counter-experiment of {own}, not of {experiment}",
            counter.as_str()
        )))
    }

    pub(crate) const fn method(self) -> Method {
        match self {
            Self::ConfirmFirst => Method::ConfirmFirst,
            Self::TwoTransactions => Method::TwoTransactions,
            Self::NoInbox => Method::NoInbox,
            Self::NoFencing | Self::DualWrite => Method::Inbox,
        }
    }
}

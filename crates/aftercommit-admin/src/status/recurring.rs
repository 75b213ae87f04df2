//! The state of the recurring events, and the findings about them.

use std::time::Duration;

use aftercommit_core::driver::facts::RecurringRecord;

use super::{Finding, Kind, Reports};
use crate::text::Age as _;

const OVERDUE_AFTER: Duration = Duration::from_mins(1);

/// Whether a recurring event occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecurringState {
    /// Its next time has passed.
    Overdue,
    /// No running relay declares it.
    Undeclared,
    /// A running relay declares it, and it is on time.
    Active,
}

impl RecurringState {
    /// Returns its name in `status`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Overdue => "overdue",
            Self::Undeclared => "undeclared",
            Self::Active => "active",
        }
    }
}

/// A recurring event, and the running relays' view of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecurringReport {
    /// Its definition, and its last and next time.
    pub record: RecurringRecord,
    /// Whether a running relay declares that definition.
    pub is_declared: bool,
    /// Another definition of its name that a running relay declares.
    pub other_definition: Option<String>,
    /// How long ago its next time was, if that is too long.
    pub overdue: Option<Duration>,
}

impl RecurringReport {
    /// Returns those of these reports, sorted by name. There are none if their table is unreadable.
    #[must_use]
    pub fn all(reports: &Reports) -> Vec<Self> {
        let running =
            reports.relays.iter().flatten().filter(|relay| relay.is_running).map(|relay| &relay.heartbeat);
        let report = |record: &RecurringRecord| {
            let mut definitions = running.clone().filter_map(|relay| relay.recurring.get(&record.name));
            let late = Duration::try_from(reports.now - record.next_at).ok();
            Self {
                record: record.clone(),
                is_declared: running.clone().any(|relay| record.is_declared_by(relay)),
                other_definition: definitions.find(|it| **it != record.definition).cloned(),
                overdue: late.filter(|late| *late >= OVERDUE_AFTER),
            }
        };
        reports.recurring.iter().flatten().map(report).collect()
    }

    /// Returns its most urgent state.
    #[must_use]
    pub const fn state(&self) -> RecurringState {
        match self {
            Self { overdue: Some(_), .. } => RecurringState::Overdue,
            Self { is_declared: false, .. } => RecurringState::Undeclared,
            _ => RecurringState::Active,
        }
    }

    fn overdue(&self) -> Option<Finding> {
        let late = self.overdue?;
        let name = &self.record.name;
        let what = format!("the recurring event {name} is overdue by {}", late.rounded());
        let finding = if self.is_declared {
            let fix = "find the error of its last occurrence, which must be published first, or the cause in the relay's log";
            Finding::of_outbox(Kind::RecurringOverdue, what, fix).command("outbox list", &[])
        } else {
            let fix = "start a relay that declares it; if it was removed, forget it";
            Finding::of_outbox(Kind::RecurringOverdue, what, fix)
                .command("status forget-recurring", &[("name", name)])
        };
        Some(finding.value(late.as_secs()).since(Some(self.record.next_at)))
    }

    fn edit_waiting(&self) -> Option<Finding> {
        let other = self.other_definition.as_ref().filter(|_| self.is_declared)?;
        let what = format!("relays declare the recurring event {} differently", self.record.name);
        let fix = "finish the deploy; if these are two recurring events, give each its own name";
        let detail =
            format!("{} stays in force until its relays have stopped; {other} waits", self.record.definition);
        Some(Finding::of_outbox(Kind::RecurringEditWaiting, what, fix).detail(&detail))
    }
}

pub(super) fn evaluate(reports: &Reports) -> Vec<Finding> {
    RecurringReport::all(reports).iter().flat_map(|it| [it.overdue(), it.edit_waiting()]).flatten().collect()
}

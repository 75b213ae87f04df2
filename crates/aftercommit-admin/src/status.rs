//! Decides what needs an operator's attention. The console, `doctor`, `aftercommit status` and the alert rules all show this result.
//!
//! A [`Status`] is a function of the facts in the database and has no state, so a finding ends with its cause.
//!
//! ```no_run
//! # async fn example(admin: aftercommit_admin::Admin) -> Result<(), aftercommit_core::StoreError> {
//! for finding in admin.status().await?.findings {
//!     println!("{}: {}", finding.severity().as_str(), finding.what);
//! }
//! # Ok(()) }
//! ```

mod blocked;
mod finding;
mod instances;
mod messages;
mod monitor;
mod outbox;
pub(crate) mod recurring;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use aftercommit_core::Subscription;
pub use aftercommit_inbox::driver::control::facts::Side;
pub(crate) use aftercommit_inbox::driver::control::facts::{Backlogs, Reports};

pub use self::finding::{Finding, Kind, Severity};
pub use self::monitor::Monitor;

/// The name of the gauge that has one series for each finding, with its [`value`](field@Finding::value).
pub const FINDING: &str = "aftercommit_finding";

/// The name of the gauge that counts those series. It is present also while there are none.
pub const FINDINGS: &str = "aftercommit_findings";

/// What needs attention in one database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The findings, the most urgent first.
    pub findings: Vec<Finding>,
}

impl Status {
    /// Evaluates the facts.
    #[must_use]
    pub fn of(reports: &Reports, backlogs: &Backlogs) -> Self {
        Self::before_start(reports, backlogs, &[])
    }

    /// `planned` are about to start, so their consumers' other sources are unread.
    pub(crate) fn before_start(reports: &Reports, backlogs: &Backlogs, planned: &[Subscription]) -> Self {
        let mut findings = [
            instances::evaluate(reports, planned),
            messages::evaluate(reports, backlogs, planned),
            outbox::evaluate(reports, backlogs),
            recurring::evaluate(reports),
            unreadable(reports, backlogs),
        ]
        .concat();
        findings.sort_by_key(|finding| (finding.severity(), finding.kind));
        Self { findings }
    }

    /// Keeps the findings that concern this consumer.
    #[must_use]
    pub fn of_consumer(mut self, name: &str) -> Self {
        self.findings
            .retain(|it| it.side == Side::Inbox && it.consumer.as_ref().is_none_or(|own| own == name));
        self
    }

    /// Returns [`FINDING`] and [`FINDINGS`] in Prometheus's text format.
    #[must_use]
    pub fn gauges(&self) -> String {
        let mut series = BTreeMap::new();
        for finding @ Finding { kind, consumer, source, value, .. } in &self.findings {
            let labels = [
                ("kind", Some(kind.as_str())),
                ("severity", Some(finding.severity().as_str())),
                ("consumer", consumer.as_deref()),
                ("source", source.as_deref()),
            ];
            let labels = labels.into_iter().filter_map(|(name, text)| {
                let escaped = text?.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n");
                Some(format!("{name}=\"{escaped}\""))
            });
            let highest = series.entry(Vec::from_iter(labels).join(",")).or_insert(value);
            *highest = value.max(highest);
        }
        let lines = String::from_iter(
            series.iter().map(|(labels, value)| format!("{FINDING}{{{labels}}} {value}\n")),
        );
        format!("# TYPE {FINDING} gauge\n{lines}# TYPE {FINDINGS} gauge\n{FINDINGS} {}\n", series.len())
    }
}

fn unreadable(reports: &Reports, backlogs: &Backlogs) -> Vec<Finding> {
    let tables = [
        reports.instances.as_ref().err(),
        reports.pauses.as_ref().err(),
        reports.activity.as_ref().err(),
        reports.sources.as_ref().err(),
        reports.losses.as_ref().err(),
        reports.relays.as_ref().err(),
        reports.recurring.as_ref().err(),
        backlogs.stored.as_ref().err(),
        backlogs.blocked.as_ref().err(),
        backlogs.events.as_ref().err(),
        backlogs.scheduled.as_ref().err(),
    ];
    let of_side = |side| {
        let mut reasons =
            Vec::from_iter(tables.iter().flatten().filter(|it| it.side == side).map(|it| &*it.reason));
        reasons.dedup();
        (!reasons.is_empty()).then(|| Finding::unknown(side, &reasons.join("; ")))
    };
    [Side::Inbox, Side::Outbox].into_iter().filter_map(of_side).collect()
}

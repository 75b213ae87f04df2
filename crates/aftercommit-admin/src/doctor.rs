//! The database's startup checks and its [status] as findings, without a start.

use aftercommit_core::{Concern, Fault, Finding, Severity, StoreError, Subscription};

use crate::Admin;
use crate::status::{self, Kind, Side, Status};
use crate::text::Age as _;

const FIX: &str =
    "fix the cause named; `aftercommit migrate` creates missing tables, as does the first start of `consume`";

/// The fix for what an operator's role cannot check.
pub const OTHER_ROLE_FIX: &str =
    "none, if consumers and relays have a role of their own; run `aftercommit doctor` with that one";

/// A due message that has had no instance for this long is overdue. Well above the interval at which an instance polls.
pub const MIN_OVERDUE_SECONDS: u64 = 60;

/// How urgent a finding is, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Level {
    /// A consumer refuses to start.
    Error,
    /// Messages can be lost.
    Risk,
    /// Messages can be delayed or redelivered, or a table grows.
    Warning,
    /// A setting cannot be seen.
    Unchecked,
}

impl Level {
    /// The level of a finding.
    #[must_use]
    pub const fn of(finding: &Finding) -> Self {
        match (finding.severity, finding.concern) {
            (Severity::Refuse, _) => Self::Error,
            (_, Concern::Loss) => Self::Risk,
            (_, Concern::Unchecked) => Self::Unchecked,
            _ => Self::Warning,
        }
    }

    /// The level's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Risk => "risk",
            Self::Warning => "warning",
            Self::Unchecked => "unchecked",
        }
    }
}

/// What is known to use the database. By default, a consumer or a relay may.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Uses<'a> {
    /// The subscriptions of one consumer.
    pub subscriptions: &'a [Subscription],
    /// Whether it has a retention.
    pub retention: bool,
    /// Whether the outbox need not be checked.
    pub skips_outbox: bool,
    /// Whether the role may be an operator's, which lacks a consumer's or relay's privileges on purpose.
    pub may_be_operator: bool,
}

impl Admin {
    /// Checks the tables and privileges, and adds the [status](Self::status).
    /// [`InboxAdmin::diagnose`](aftercommit_inbox::InboxAdmin::diagnose) checks the server's settings.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn check_tables(&self, uses: Uses<'_>) -> Vec<Finding> {
        let mut consumer = self.inbox.check_start().await;
        if consumer.is_ok() && uses.retention {
            consumer = self.inbox.check_retention().await;
        }
        if consumer.is_ok() && uses.subscriptions.iter().any(|it| !it.has_failures_at_broker()) {
            consumer = self.failure_store.check().await;
        }
        let is_readable = uses.may_be_operator && self.inbox.consumers().await.is_ok();
        let relay = if uses.skips_outbox { Ok(()) } else { self.outbox.check_start().await };
        let sides = [(Side::Inbox, consumer.is_ok()), (Side::Outbox, relay.is_ok() && !uses.skips_outbox)];
        let usable =
            Vec::from_iter(sides.into_iter().filter_map(|(side, is_usable)| is_usable.then_some(side)));
        let mut others = self.check_status(uses, &usable).await.unwrap_or_else(|error| {
            vec![Finding::unchecked("the status", self.explain(&error).0, "fix the cause named")]
        });
        if !uses.may_be_operator {
            others.extend(self.check_optional_tables(&usable).await);
        }
        if consumer.is_ok()
            && uses.retention
            && let Err(error) = self.progress.check().await.and(self.failures.exists().await)
        {
            let what = format!("nothing is pruned: {}", self.explain(&error).0);
            others.push(Finding::warn("the inbox retention", what, FIX));
        }
        // A service may need only one of the two, and have no privileges on the other.
        let is_needed = [
            !uses.subscriptions.is_empty() || relay.is_err(),
            uses.subscriptions.is_empty() && consumer.is_err(),
        ];
        let checks = [("the inbox", consumer), ("the outbox", relay)];
        let finding = |((place, checked), is_needed): ((_, Result<(), StoreError>), bool)| {
            let error = checked.err()?;
            let (cause, advice) = self.explain(&error);
            if is_readable && error.fault() != Fault::Unsafe {
                return Some(Finding::unchecked(
                    place,
                    format!("this role cannot use it: {cause}"),
                    OTHER_ROLE_FIX,
                ));
            }
            let create = if is_needed { Finding::refuse } else { Finding::warn };
            Some(create(place, format!("it cannot be used as it is: {cause}"), advice.unwrap_or(FIX)))
        };
        checks.into_iter().zip(is_needed).filter_map(finding).chain(others).collect()
    }

    /// Whether a consumer could start on this database with this role.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn can_consume(&self) -> bool {
        self.inbox.check_start().await.is_ok()
    }

    /// What does not prevent a start.
    async fn check_optional_tables(&self, usable: &[Side]) -> Vec<Finding> {
        let (mut findings, cause) = (Vec::new(), |error| self.explain(&error).0);
        for side in usable {
            if let Some(facts) = self.control.facts()
                && let Err(error) = facts.check(*side).await
            {
                let what = format!("this role cannot record it, so alerts may be missing: {}", cause(error));
                findings.push(Finding::warn("the status", what, FIX));
            }
        }
        if usable.contains(&Side::Outbox)
            && let Err(error) = self.outbox.check_scheduling().await
        {
            let what = format!("a relay with this role does not publish them: {}", cause(error));
            findings.push(Finding::warn("scheduled events", what, FIX));
        }
        findings
    }

    async fn check_status(&self, uses: Uses<'_>, usable: &[Side]) -> Result<Vec<Finding>, StoreError> {
        let (backlogs, reports) = (self.backlogs().await?, self.reports().await?);
        let mut status = Status::before_start(&reports, &backlogs, uses.subscriptions);
        // A side that cannot be used has a finding already, or is not needed.
        status
            .findings
            .retain(|it| it.kind != Kind::Unknown || uses.may_be_operator || usable.contains(&it.side));
        Ok(status.findings.into_iter().map(|it| convert(it, reports.now)).collect())
    }
}

/// Only a loss fails the check, so that an incident does not block the deploy that ends it.
fn convert(finding: status::Finding, now: time::OffsetDateTime) -> Finding {
    let age = finding.since.map(|since| format!(" for {}", (now - since).unsigned_abs().rounded()));
    let place = format!("the status ({}{})", finding.severity().as_str(), age.unwrap_or_default());
    let status::Finding { kind, what, detail, fix, command, .. } = finding;
    let create = match kind {
        Kind::MessagesDeletedUnread | Kind::SourceReplaced | Kind::MirrorGap | Kind::MirrorDiffers => {
            Finding::risk
        }
        Kind::Unknown => Finding::unchecked,
        _ => Finding::warn,
    };
    let fix = command.map_or_else(|| fix.to_owned(), |command| format!("{fix}: `{command}`"));
    create(place, detail.map(|detail| format!("{what}: {detail}")).unwrap_or(what), fix)
}

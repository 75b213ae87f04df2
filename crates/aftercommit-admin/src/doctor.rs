//! The database's startup checks and its [status] as findings, without a start.

use aftercommit_core::{Concern, Fault, Finding, Severity, StoreError, Subscription};

use crate::status::{self, Kind, Status};
use crate::text::Age as _;
use crate::{Admin, Role};

const PLACE: &str = "the inbox and outbox";
const FIX: &str =
    "fix the cause named; `aftercommit migrate` creates the tables, as does the first start of `consume`";

/// The fix for what an operator's role cannot check.
pub const OTHER_ROLE_FIX: &str =
    "none, if consumers and relays have a role of their own; run `aftercommit doctor` with that one";

/// A due message that has had no instance for this long is overdue. Well above the interval at which an instance polls.
pub(crate) const MIN_OVERDUE_SECONDS: u64 = 60;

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
    /// Whether the role may lack a worker's privileges on purpose, even if there are subscriptions.
    pub may_be_operator: bool,
}

impl Admin {
    /// Checks the tables and privileges, and adds the [status](Self::status). Unless a consumer is to start with this role, it may be a
    /// worker or a reader. [`InboxAdmin::diagnose`](aftercommit_inbox::driver::InboxAdmin::diagnose) checks the server's settings.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn check_tables(&self, uses: Uses<'_>) -> Vec<Finding> {
        let mut findings = match self.check_worker().await {
            Ok(()) => Vec::new(),
            Err(error) => self.explain_refusal(uses, &error).await,
        };
        let is_refused = findings.iter().any(|finding| finding.severity == Severity::Refuse);
        match self.check_status(uses, is_refused).await {
            Ok(status) => findings.extend(status),
            Err(error) => {
                findings.push(Finding::unchecked("the status", self.explain(&error).0, "fix the cause named"))
            }
        }
        findings
    }

    /// Whether a consumer could start on this database with this role.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn can_consume(&self) -> bool {
        self.inbox.check_start().await.is_ok()
    }

    async fn check_worker(&self) -> Result<(), StoreError> {
        self.inbox.check_start().await?;
        self.outbox.check_start().await
    }

    /// `of_worker` is the reason why a worker cannot start with this role.
    async fn explain_refusal(&self, uses: Uses<'_>, of_worker: &StoreError) -> Vec<Finding> {
        let refusal = |error: &StoreError| {
            let (cause, advice) = self.explain(error);
            Finding::refuse(PLACE, format!("they cannot be used as they are: {cause}"), advice.unwrap_or(FIX))
        };
        let must_be_worker = !uses.may_be_operator && !uses.subscriptions.is_empty();
        if must_be_worker || of_worker.fault() == Fault::Unsafe {
            return vec![refusal(of_worker)];
        }
        let what = format!("consumers and relays cannot start with this role: {}", self.explain(of_worker).0);
        let not_a_worker = Finding::unchecked(PLACE, what, OTHER_ROLE_FIX);
        match self.inbox.check_role(Role::Reader).await {
            Ok(()) => vec![not_a_worker],
            // The cause does not depend on the role.
            Err(of_reader) if of_reader.to_string() == of_worker.to_string() => vec![refusal(&of_reader)],
            Err(of_reader) => vec![refusal(&of_reader), not_a_worker],
        }
    }

    async fn check_status(&self, uses: Uses<'_>, is_refused: bool) -> Result<Vec<Finding>, StoreError> {
        let backlogs = self.backlogs().await?;
        let reports = self.reports().await?;
        let mut status = Status::before_start(&reports, &backlogs, uses.subscriptions);
        if is_refused {
            // The refusal already names the tables that cannot be read.
            status.findings.retain(|finding| finding.kind != Kind::Unknown);
        }
        Ok(status.findings.into_iter().map(|finding| convert(finding, reports.now)).collect())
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

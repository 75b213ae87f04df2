//! The database's startup checks as findings, without a start.

use aftercommit_core::{Concern, Fault, Finding, Severity, StoreError, Subscription};
use aftercommit_inbox::failures::Query;
use aftercommit_inbox::failures::admin::Backlog;

use crate::Admin;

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
    /// Checks the tables and privileges, and finds stored messages that no instance takes.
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
        let mut others = if consumer.is_ok() || is_readable {
            self.check_stored(uses.subscriptions).await.unwrap_or_else(|error| {
                vec![Finding::unchecked("stored messages", self.explain(&error).0, "fix the cause named")]
            })
        } else {
            Vec::new()
        };
        if consumer.is_ok()
            && uses.retention
            && let Err(error) = self.progress.check().await.and(self.failures.exists().await)
        {
            let what = format!("nothing is pruned: {}", self.explain(&error).0);
            others.push(Finding::warn("the inbox retention", what, FIX));
        }
        let relay = if uses.skips_outbox { Ok(()) } else { self.outbox.check_start().await };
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

    async fn check_stored(&self, subscriptions: &[Subscription]) -> Result<Vec<Finding>, StoreError> {
        if !self.failures.exists().await? {
            return Ok(Vec::new());
        }
        let mut query = Query::default();
        query.consumer = subscriptions.first().map(|subscription| subscription.consumer.to_string());
        let mut unread = self.unread_sources(subscriptions).await?;
        unread.retain(|it| query.consumer.as_ref().is_none_or(|consumer| *consumer == it.consumer));
        let mut backlogs = self.failures.backlogs(&query).await?;
        backlogs.retain(|backlog| {
            !unread.iter().any(|it| it.consumer == backlog.consumer && it.source == backlog.source)
        });
        let unread = unread.iter().map(|it| Finding::warn("an unread source", it.to_string(), it.fix()));
        Ok(unread.chain(backlogs.iter().filter_map(check_backlog)).collect())
    }
}

fn check_backlog(backlog: &Backlog) -> Option<Finding> {
    const FIX: &str = "run this consumer on this source until `aftercommit dlq stats` shows none waiting; if the source was renamed, run `aftercommit dlq move`";
    let place = format!("the stored messages of {} from {}", backlog.consumer, backlog.source);
    let count = backlog.waiting + backlog.retrying + backlog.early;
    let overdue = backlog.overdue_seconds;
    let what = format!(
        "the database has {count} waiting, and no instance has taken one that has been due for {overdue}s"
    );
    (overdue >= MIN_OVERDUE_SECONDS).then(|| Finding::warn(place, what, FIX))
}

//! Finds stored messages that no instance takes.

use std::time::Duration;

use aftercommit::Subscription;
use aftercommit::core::{Finding, StoreError};
use aftercommit::inbox::InboxStore;
use aftercommit::inbox::failures::admin::Backlog;
use aftercommit::inbox::failures::{Query, StoredFailures};
use aftercommit_diagnostics::describe;

use crate::args::format_duration;

/// Well above the interval at which an instance polls.
const MIN_OVERDUE_SECONDS: u64 = 60;

pub(super) async fn check(inbox: &impl InboxStore, subscriptions: &[Subscription]) -> Vec<Finding> {
    match backlogs(inbox, subscriptions.first()).await {
        Ok(backlogs) => backlogs.iter().filter_map(|backlog| finding(backlog, subscriptions)).collect(),
        Err(error) => vec![Finding::unchecked("stored messages", describe(&error), "fix the cause named")],
    }
}

async fn backlogs(
    inbox: &impl InboxStore,
    subscription: Option<&Subscription>,
) -> Result<Vec<Backlog>, StoreError> {
    let (failures, mut query) = (StoredFailures::new(inbox)?, Query::default());
    query.consumer = subscription.map(|subscription| subscription.consumer.to_string());
    if failures.is_readable().await? { failures.backlogs(&query).await } else { Ok(Vec::new()) }
}

fn finding(backlog: &Backlog, subscriptions: &[Subscription]) -> Option<Finding> {
    const FIX: &str = "run this consumer on this source with failures in the database until `aftercommit dlq stats` shows none waiting";
    let place = format!("the stored messages of {} from {}", backlog.consumer, backlog.source);
    let count = backlog.waiting + backlog.retrying + backlog.early;
    if subscriptions.iter().any(|it| it.has_failures_at_broker() && it.source == backlog.source) {
        let what = format!(
            "the database has {count} waiting, and a consumer with failures at the broker never handles them"
        );
        return Some(Finding::risk(place, what, FIX));
    }
    let overdue = format_duration(Duration::from_secs(backlog.overdue_seconds));
    let what = format!(
        "the database has {count} waiting, and no instance has taken one that has been due for {overdue}"
    );
    (backlog.overdue_seconds >= MIN_OVERDUE_SECONDS).then(|| Finding::warn(place, what, FIX))
}

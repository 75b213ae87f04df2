//! Findings for the expiries and length limits that remove unread messages.

use std::time::Duration;

use aftercommit_core::Finding;

use super::{Queue, Role, Target};

/// A setting that removes unread messages.
struct Limit {
    /// Its key in a policy, by which a subscription accepts it.
    setting: &'static str,
    what: String,
    fix: String,
    /// Whether it is an expiry of at least [`Finding::MIN_EXPIRY`].
    is_long_expiry: bool,
}

impl Limit {
    /// A dead letter waits for an operator, so no limit is safe for it.
    fn finding(self, queue: &Queue<'_>, role: Role<'_>) -> Finding {
        let Self { setting, what, fix, is_long_expiry } = self;
        match role {
            Role::Source(_) if is_long_expiry => Finding::risk(queue.place(), what, fix),
            Role::Source(subscription) => {
                Finding::drops_messages(subscription, setting, queue.place(), what, fix)
            }
            Role::DeadLetters => Finding::refuse(queue.place(), what, fix),
        }
    }
}

/// The findings for a source or dead-letter queue.
pub(super) fn findings(queue: &Queue<'_>, role: Role<'_>, target: Target) -> Vec<Finding> {
    // The messages of an expired queue do not reach its dead-letter exchange.
    let mut findings: Vec<_> =
        queue_expiry(queue).map(|limit| limit.finding(queue, role)).into_iter().collect();
    for limit in message_expiry(queue).into_iter().chain(length_limits(queue)) {
        findings.push(if target == Target::Routed {
            let what = format!("{} and go to its dead-letter exchange instead of this consumer", limit.what);
            Finding::warn(queue.place(), what, limit.fix)
        } else {
            let what = format!("{} and lost, although they were confirmed", limit.what);
            Limit { what, ..limit }.finding(queue, role)
        });
    }
    findings
}

/// Refuses any expiry of the queue itself, as a retry tier requires.
pub(super) fn refuse_queue_expiry(queue: &Queue<'_>) -> Option<Finding> {
    queue_expiry(queue).map(|limit| Finding::refuse(queue.place(), limit.what, limit.fix))
}

fn queue_expiry(queue: &Queue<'_>) -> Option<Limit> {
    expiry(queue, "expires", |after| {
        format!("it is deleted with its messages when unused for {after} ms, as during a consumer outage")
    })
}

fn message_expiry(queue: &Queue<'_>) -> Option<Limit> {
    expiry(queue, "message-ttl", |after| format!("messages older than {after} ms are dropped"))
}

fn expiry(queue: &Queue<'_>, setting: &'static str, describe: impl FnOnce(i64) -> String) -> Option<Limit> {
    let (millis, fix) = queue.number(setting)?;
    let is_long_expiry = Duration::from_millis(millis.unsigned_abs()) >= Finding::MIN_EXPIRY;
    Some(Limit { setting, what: describe(millis), fix, is_long_expiry })
}

/// A rejected publish stays with its publisher. Every other overflow mode drops a confirmed message.
fn length_limits(queue: &Queue<'_>) -> Vec<Limit> {
    let ignored = match queue.text("overflow").as_deref() {
        Some("reject-publish-dlx") if queue.is_quorum() => {
            "quorum queues ignore overflow = reject-publish-dlx, so "
        }
        Some("reject-publish" | "reject-publish-dlx") => return Vec::new(),
        _ => "",
    };
    let mut limits = Vec::new();
    for (setting, unit) in [("max-length", "messages"), ("max-length-bytes", "bytes")] {
        if let Some((max, fix)) = queue.number(setting) {
            limits.push(Limit {
                setting,
                what: format!("{ignored}the oldest of more than {max} {unit} are dropped"),
                fix: format!("{fix}, or set overflow to reject-publish"),
                is_long_expiry: false,
            });
        }
    }
    limits
}

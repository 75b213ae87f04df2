//! Finds the queue settings that can lose confirmed messages.

mod limits;
mod tier;

use aftercommit_core::{Finding, Severity, Subscription};
use serde_json::Value;

use super::delivery_limit::DeliveryLimit;
use crate::config::PREFETCH;

pub(super) use tier::findings as tier_findings;

/// RabbitMQ 4's default delivery limit for quorum queues.
const DEFAULT_LIMIT_SINCE_4: i64 = 20;

#[derive(Clone, Copy, Debug)]
pub(super) enum Role<'a> {
    Source(&'a Subscription),
    DeadLetters,
}

/// Where the queue's own dead-letter exchange routes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// There is no dead-letter exchange, so dropped messages are lost.
    None,
    /// The exchange has no binding, or the target queue is missing. Dropped messages are lost.
    Unroutable,
    /// Dropped messages reach a queue.
    Routed,
}

/// A queue as the management API shows it.
#[derive(Debug)]
pub(super) struct Queue<'a> {
    name: &'a str,
    json: &'a Value,
}

/// A setting's value, and how to remove it.
struct Setting {
    value: Value,
    fix: String,
}

impl<'a> Queue<'a> {
    pub(super) const fn new(name: &'a str, json: &'a Value) -> Self {
        Self { name, json }
    }

    /// Policies are reported only once the queue has its first statistics.
    pub(super) fn shows_policies(&self) -> bool {
        !self.json["effective_policy_definition"].is_null()
    }

    pub(super) fn dead_letter_exchange(&self) -> Option<String> {
        self.text("dead-letter-exchange")
    }

    pub(super) fn dead_letter_routing_key(&self) -> Option<String> {
        self.text("dead-letter-routing-key")
    }

    /// How to turn off the delay with which a quorum queue of RabbitMQ 4.3 redelivers messages, if it has one.
    pub(super) fn delayed_retry_fix(&self) -> Option<String> {
        let setting = self.effective("delayed-retry-type")?;
        (self.is_quorum() && setting.value != "disabled").then_some(setting.fix)
    }

    fn text(&self, key: &str) -> Option<String> {
        self.effective(key)?.value.as_str().map(str::to_owned)
    }

    /// An argument overrides a policy, except for two keys of a quorum queue.
    fn effective(&self, key: &str) -> Option<Setting> {
        let policy_wins = self.is_quorum() && matches!(key, "overflow" | "delayed-retry-type");
        let mut settings = self.settings(key).into_iter();
        if policy_wins { settings.next_back() } else { settings.next() }
    }

    /// If both an argument and a policy are set, the lower value applies.
    fn number(&self, key: &str) -> Option<(i64, String)> {
        self.numbers(key).min_by_key(|found| found.0)
    }

    fn numbers(&self, key: &str) -> impl Iterator<Item = (i64, String)> {
        let settings = self.settings(key).into_iter();
        settings.filter_map(|setting| Some((setting.value.as_i64()?, setting.fix)))
    }

    /// Since RabbitMQ 4, a negative delivery limit means none, and a limit from the other source overrides it.
    fn delivery_limit(&self, since_4: bool) -> Option<(i64, String)> {
        const KEY: &str = "delivery-limit";
        let is_overridden = since_4 && self.numbers(KEY).any(|found| found.0 < 0);
        if is_overridden { self.numbers(KEY).max_by_key(|found| found.0) } else { self.number(KEY) }
    }

    /// `stated` takes the place of policies that are not visible.
    pub(super) fn effective_delivery_limit(&self, major: Option<u32>, stated: Option<u32>) -> DeliveryLimit {
        if self.json["type"] == "classic" || self.json["type"] == "stream" {
            return DeliveryLimit::NONE;
        }
        let since_4 = major.is_none_or(|major| major >= 4);
        let stated = stated.filter(|_| !self.shows_policies()).map(i64::from);
        let max = match [self.delivery_limit(since_4).map(|(limit, _)| limit), stated] {
            [None, None] => since_4.then_some(DEFAULT_LIMIT_SINCE_4),
            limits => limits.into_iter().flatten().filter(|limit| !since_4 || *limit >= 0).min(),
        };
        DeliveryLimit { max, is_certain: self.shows_policies() || stated.is_some() }
    }

    /// The number of replicas of a quorum queue.
    fn replicas(&self) -> Option<usize> {
        self.json["members"].as_array().map(Vec::len)
    }

    /// The values set for `key`: the argument first, then the policy.
    fn settings(&self, key: &str) -> Vec<Setting> {
        let argument = format!("x-{key}");
        let by_argument = &self.json["arguments"][&argument];
        let by_policy = &self.json["effective_policy_definition"][key];
        let policies: Vec<_> =
            ["policy", "operator_policy"].iter().filter_map(|kind| self.json[kind].as_str()).collect();
        let fixes = [
            format!("delete the queue and declare it without {argument}: arguments cannot be changed"),
            format!("remove {key} from the policy {}", policies.join(" or ")),
        ];
        let found = [by_argument, by_policy].into_iter().zip(fixes).filter(|(value, _)| !value.is_null());
        found.map(|(value, fix)| Setting { value: value.clone(), fix }).collect()
    }

    fn is(&self, field: &str) -> bool {
        self.json[field] == Value::Bool(true)
    }

    fn is_quorum(&self) -> bool {
        self.json["type"] == "quorum"
    }

    pub(super) fn place(&self) -> String {
        format!("queue {}", self.name)
    }
}

/// All findings for a source or dead-letter queue.
pub(super) fn findings(
    queue: &Queue<'_>,
    role: Role<'_>,
    target: Target,
    major: Option<u32>,
) -> Vec<Finding> {
    let mut findings = lifetime(queue);
    findings.extend(limits::findings(queue, role, target));
    findings.extend(delivery_limit(queue, role, target, major));
    findings.extend(unseen_policies(queue));
    findings
}

/// The findings for a source whose policies are unknown.
pub(super) fn without_policies(
    queue: &Queue<'_>,
    subscription: &Subscription,
    limit: DeliveryLimit,
) -> Vec<Finding> {
    // AMQP does not show bindings, so a dead-letter exchange is not seen to lose anything.
    let target = if queue.dead_letter_exchange().is_some() { Target::Routed } else { Target::None };
    let mut findings = lifetime(queue);
    if limit.max.is_some_and(|max| max < 1) && target == Target::None {
        let what = "its delivery limit allows no redelivery: a restart drops the prefetched messages";
        findings.push(Finding::refuse(queue.place(), what, "remove or raise its delivery-limit"));
    }
    findings.extend(limits::findings(queue, Role::Source(subscription), target));
    findings
}

/// Turns a source's refusals into warnings if the loss is accepted, and otherwise names the setting that accepts it.
pub(super) fn overridable(mut findings: Vec<Finding>, is_accepted: bool) -> Vec<Finding> {
    for finding in findings.iter_mut().filter(|finding| finding.severity == Severity::Refuse) {
        if is_accepted {
            finding.severity = Severity::Warn;
        } else if finding.setting.is_none() {
            let fix = finding.fix();
            finding
                .set_fix(format!("{fix}; or accept the risk with accept_lossy_queue=true in the broker URL"));
        }
    }
    findings
}

/// A retry tier or the dead-letter queue holds the only copy of a message, so it needs as many replicas as the source.
pub(super) fn fewer_replicas(queue: &Queue<'_>, source: &Queue<'_>) -> Option<Finding> {
    let (found, wanted) = (queue.replicas()?, source.replicas()?);
    (found < wanted).then(|| {
        Finding::risk(
            queue.place(),
            format!(
                "it has {found} replicas and its source has {wanted}: a node failure that the source survives can lose its \
                 messages"
            ),
            format!(
                "for each missing node, run: rabbitmq-queues add_member --vhost '{}' '{}' <node>",
                queue.json["vhost"].as_str().unwrap_or("/"),
                queue.name
            ),
        )
    })
}

fn unseen_policies(queue: &Queue<'_>) -> Option<Finding> {
    let finding = Finding::unchecked(
        queue.place(),
        "its policies are not visible yet: the broker reports them with the queue's first statistics",
        "check again in a few seconds",
    );
    (!queue.shows_policies()).then_some(finding)
}

fn lifetime(queue: &Queue<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let refuse = |what, fix| Finding::refuse(queue.place(), what, fix);
    if queue.json["type"] == "stream" {
        findings.push(refuse(
            "it is a stream: a consumer starts at its end, so a restart skips the unhandled messages",
            "consume from a quorum or classic queue",
        ));
    }
    if queue.is("auto_delete") {
        let what = "it is auto-delete: it is deleted with its messages when its last consumer disconnects or restarts";
        findings.push(refuse(what, "declare it without auto-delete"));
    }
    if queue.is("exclusive") {
        let what = "it is exclusive: it is deleted with its messages when its connection closes";
        findings.push(refuse(what, "declare it without exclusive"));
    }
    if queue.json["durable"] == Value::Bool(false) {
        let what = "it is not durable: a broker restart loses its messages, including confirmed ones";
        findings.push(refuse(what, "declare it durable, or as a quorum queue"));
    }
    findings
}

/// Each closed connection counts as one delivery of every message that it held.
fn delivery_limit(queue: &Queue<'_>, role: Role<'_>, target: Target, major: Option<u32>) -> Option<Finding> {
    if !queue.is_quorum() {
        return None;
    }
    let since_4 = major.is_some_and(|major| major >= 4);
    let default = || {
        let fix = "set the policy delivery-limit = -1, or declare it with x-delivery-limit = -1".to_owned();
        since_4.then_some((DEFAULT_LIMIT_SINCE_4, fix))
    };
    let (limit, fix) = queue.delivery_limit(since_4).or_else(default)?;
    if since_4 && limit < 0 {
        return None;
    }
    let refuse = |what: String, fix: String| Some(Finding::refuse(queue.place(), what, fix));
    if target != Target::Routed {
        let what = format!(
            "a message is dropped after {limit} deliveries, and no dead-letter exchange routes it to a queue"
        );
        return refuse(what, fix);
    }
    let Role::Source(subscription) = role else {
        let what = format!(
            "a dead letter goes to its dead-letter exchange after {limit} readers were killed while reading it"
        );
        return Some(Finding::warn(queue.place(), what, fix));
    };
    let starts = i64::from(subscription.retry.starts());
    if limit <= starts + 1 {
        let what = format!(
            "the broker removes a message after {limit} deliveries, before it has used the {starts} starts that the \
             retry policy allows"
        );
        return refuse(what, format!("set delivery-limit above {}", starts + 1));
    }
    // Each prefetched message in turn may crash the process as often as the policy allows.
    let prefetch = i64::from(subscription.prefetch.unwrap_or(PREFETCH));
    (limit < (starts + 1) * prefetch).then(|| {
        let what = format!(
            "the broker can remove an unhandled message after {limit} deliveries: a crash counts as a delivery of \
             all {prefetch} prefetched messages"
        );
        Finding::warn(queue.place(), what, fix)
    })
}

#[cfg(test)]
mod tests;

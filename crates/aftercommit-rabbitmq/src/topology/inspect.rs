//! Inspects a subscription's topology through the management API.

use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use aftercommit_core::driver::binding_key::covers;
use aftercommit_core::{Binding, BrokerError, Finding, Severity, Subscription};
use serde_json::Value;

use super::admin::Api;
use super::findings::{Queue, Role, Target};
use super::tier::tiers;
use super::{dead_letter_queue, findings, order, permissions};
use crate::config::Config;

/// The total time to wait for statistics. Policies are reported with them, a few seconds after a queue is created.
const STATISTICS_TIMEOUT: Duration = Duration::from_secs(15);

/// Inspects queues, bindings, exchanges and permissions. Blocks. Missing queues are reported by the AMQP check,
/// except for a source that it may not look up.
pub(super) fn inspect(
    config: &Config,
    subscription: &Subscription,
    major: Option<u32>,
    is_source_unchecked: bool,
) -> Result<Vec<Finding>, BrokerError> {
    let Some(management) = &config.management else { return Ok(Vec::new()) };
    let api = Api::new(config, management)?;
    let mut findings = Vec::new();
    let dead = dead_letter_queue(subscription);
    let until = Instant::now() + STATISTICS_TIMEOUT;
    let source_json = queue_with_policies(&api, &subscription.source, until)?.unwrap_or_default();
    if source_json.is_null() {
        api.confirm_virtual_host()?;
    }
    let source_queue = Queue::new(&subscription.source, &source_json);
    if !source_json.is_null() {
        let found = findings::findings(
            &source_queue,
            Role::Source(subscription),
            target(&api, &source_queue)?,
            major,
        );
        findings.extend(findings::overridable(found, config.accept_lossy_queue));
        findings.extend(order::findings(subscription, &source_json, config, false));
    } else if is_source_unchecked {
        findings.push(Finding::refuse(
            format!("queue {}", subscription.source),
            "it is missing: nothing can be consumed",
            "declare the subscription, or create it with your provisioning tools",
        ));
    }
    if subscription.has_failures_at_broker()
        && let Some(json) = queue_with_policies(&api, &dead, until)?
    {
        let queue = Queue::new(&dead, &json);
        findings.extend(findings::findings(&queue, Role::DeadLetters, target(&api, &queue)?, major));
        findings.extend(findings::fewer_replicas(&queue, &source_queue));
    }
    for tier in tiers(subscription)? {
        let Some(json) = queue_with_policies(&api, &tier.queue, until)? else { continue };
        let queue = Queue::new(&tier.queue, &json);
        findings.extend(findings::tier_findings(&queue, &tier, &subscription.source));
        findings.extend(findings::fewer_replicas(&queue, &source_queue));
    }
    if !source_json.is_null() {
        findings.extend(bindings(&api, &subscription.source, &subscription.bindings)?);
    }
    findings.extend(permissions::findings(&api, config, subscription)?);
    Ok(findings)
}

/// Fetches a queue, polling until its policies are visible or `until` has passed.
fn queue_with_policies(api: &Api<'_>, name: &str, until: Instant) -> Result<Option<Value>, BrokerError> {
    loop {
        let Some(json) = api.get("queues", &[name])? else { return Ok(None) };
        if Queue::new(name, &json).shows_policies() || Instant::now() > until {
            return Ok(Some(json));
        }
        sleep(Duration::from_millis(500));
    }
}

/// Resolves where the queue's dead-letter exchange routes to.
fn target(api: &Api<'_>, queue: &Queue<'_>) -> Result<Target, BrokerError> {
    let Some(exchange) = queue.dead_letter_exchange() else { return Ok(Target::None) };
    let is_routed = if exchange.is_empty() {
        let key = queue.dead_letter_routing_key().unwrap_or_default();
        api.get("queues", &[&key])?.is_some()
    } else {
        let bound = api.get("exchanges", &[&exchange, "bindings", "source"])?;
        bound.as_ref().and_then(Value::as_array).is_some_and(|bindings| !bindings.is_empty())
    };
    Ok(if is_routed { Target::Routed } else { Target::Unroutable })
}

/// Whether a binding with the key `found` routes every message that one with `wanted` would.
fn routes_all(exchange: &Value, found: &str, wanted: &str) -> bool {
    match exchange["type"].as_str() {
        Some("fanout") => true,
        Some("topic") => covers(found, wanted),
        _ => false,
    }
}

/// Whether the management API shows that the binding is missing.
pub(super) async fn is_known_unbound(config: &Arc<Config>, queue: &str, binding: &Binding) -> bool {
    let (config, queue, binding) = (Arc::clone(config), queue.to_owned(), binding.clone());
    let request =
        move || bindings(&Api::new(&config, config.management.as_ref()?).ok()?, &queue, &[binding]).ok();
    let findings = tokio::task::spawn_blocking(request).await.ok().flatten().unwrap_or_default();
    findings.iter().any(|finding| finding.severity == Severity::Refuse)
}

fn bindings(api: &Api<'_>, queue: &str, wanted: &[Binding]) -> Result<Vec<Finding>, BrokerError> {
    let Some(Value::Array(existing)) = api.get("queues", &[queue, "bindings"])? else {
        return Ok(Vec::new());
    };
    let mut findings = Vec::new();
    for binding in wanted {
        let (from, key) = (&binding.from, &binding.key);
        let exchange = api.get("exchanges", &[from])?.unwrap_or_default();
        let is_enough = |json: &Value| {
            let (source, found) = (json["source"].as_str(), json["routing_key"].as_str().unwrap_or_default());
            source == Some(from.as_str()) && (found == key || routes_all(&exchange, found, key))
        };
        if !existing.iter().any(is_enough) {
            findings.push(Finding::refuse(
                format!("binding of queue {queue} to exchange {from} with key {key:?}"),
                "it is missing: messages published to the exchange do not reach this queue, even if they are confirmed",
                format!(
                    "declare the subscription, or run: rabbitmqadmin --vhost='{}' declare binding source='{from}' \
                     destination='{queue}' routing_key='{key}'",
                    api.vhost()
                ),
            ));
        }
        if exchange["durable"] == Value::Bool(false) {
            findings.push(Finding::risk(
                format!("exchange {from}"),
                "it is not durable: a broker restart removes it with its bindings",
                "declare it durable",
            ));
        }
    }
    Ok(findings)
}

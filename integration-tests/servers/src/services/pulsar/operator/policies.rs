use std::time::Duration;

use serde_json::Value;

use super::Operator;
use super::names::{namespace, topic};
use crate::error::Result;
use crate::wait::{self, NO_PROGRESS};

/// Topic policies propagate asynchronously through a system topic.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(20);

impl Operator {
    /// Sets a policy of a namespace, such as `messageTTL`, `retention`, `backlogQuota`, `schemaValidationEnforced`,
    /// `maxUnackedMessagesPerConsumer`.
    pub fn set_on_namespace(&self, name: &str, policy: &str, value: &Value) -> Result<()> {
        self.set(&format!("{}/{policy}", namespace(name)), value)
    }

    /// A policy of a namespace, `null` when it has none of its own.
    pub fn of_namespace(&self, name: &str, policy: &str) -> Result<Value> {
        self.get(&format!("{}/{}", namespace(name), read_path(policy)))
    }

    /// Sets a policy of a topic, such as `messageTTL`, `retention`, `backlogQuota`, `maxUnackedMessagesOnConsumer` or
    /// `inactiveTopicPolicies`, and waits until it has taken effect.
    pub fn set_on_topic(&self, name: &str, policy: &str, value: &Value) -> Result<()> {
        // Only this policy is passed as a query parameter.
        if policy == "messageTTL" {
            self.admin.post(&format!("{}/{policy}?{policy}={value}", topic(name)), None)?;
        } else {
            self.set(&format!("{}/{policy}", topic(name)), value)?;
        }
        let applied = || Ok(includes(&self.of_topic(name, policy)?, value));
        wait::until(&format!("{policy} of {name} to be {value}"), PROPAGATION_TIMEOUT, NO_PROGRESS, applied)
    }

    /// A policy of a topic, `null` when it has none of its own.
    pub fn of_topic(&self, name: &str, policy: &str) -> Result<Value> {
        self.get(&format!("{}/{}", topic(name), read_path(policy)))
    }

    /// Removes a topic's own policy, and waits until that has taken effect.
    pub fn remove_from_topic(&self, name: &str, policy: &str) -> Result<()> {
        self.remove(&format!("{}/{policy}", topic(name)))?;
        let applied = || Ok(is_unset(&self.of_topic(name, policy)?));
        wait::until(
            &format!("the removal of {policy} from {name}"),
            PROPAGATION_TIMEOUT,
            NO_PROGRESS,
            applied,
        )
    }
}

fn read_path(policy: &str) -> &str {
    if policy == "backlogQuota" { "backlogQuotaMap" } else { policy }
}

fn is_unset(response: &Value) -> bool {
    response.is_null() || response.as_object().is_some_and(serde_json::Map::is_empty)
}

/// Whether the response equals the value or contains it, possibly with additional fields.
fn includes(response: &Value, value: &Value) -> bool {
    let has_all = match (response, value) {
        (Value::Object(response), Value::Object(value)) => value
            .iter()
            .all(|(name, value)| response.get(name).is_some_and(|reported| includes(reported, value))),
        _ => response == value,
    };
    let inside =
        || response.as_object().is_some_and(|response| response.values().any(|one| includes(one, value)));
    has_all || (value.is_object() && inside())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn policy_matches_a_nested_or_extended_report() {
        let quota = json!({"limitSize": 5, "policy": "consumer_backlog_eviction"});
        let reported = json!({"limitSize": 5, "limitTime": -1, "policy": "consumer_backlog_eviction"});
        assert!(includes(&json!({"destination_storage": reported}), &quota));
        assert!(includes(&json!(7), &json!(7)));
        assert!(!includes(&json!({"destination_storage": {"limitSize": 4}}), &quota));
        assert!(!includes(&Value::Null, &json!(7)));
        assert!(!includes(&json!({"limit": 7}), &json!(7)));
    }
}

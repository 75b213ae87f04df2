//! Finds out whether a topic keeps a message that is published now.

use aftercommit_core::BrokerError;
use serde_json::Value;

use super::admin::{ApiResponse, with_api};
use super::settings::kept;
use crate::config::Config;
use crate::topic::Topic;

/// What keeps the messages of a topic or partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keeper {
    /// A subscription, a replicator or a retention policy.
    Found,
    /// The broker does not report the subscriptions.
    Unknown,
    /// It has no subscription, and the broker does not report the retention to this role.
    HiddenRetention,
    /// The broker deletes them unread.
    None,
}

/// Reads the statistics, because a role that may only produce cannot list the subscriptions. Cancel safe.
pub(crate) async fn keeper(config: &Config, partition: &Topic) -> Result<Keeper, BrokerError> {
    let partition = partition.clone();
    with_api(config, move |api| {
        let query = "subscriptionBacklogSize=false&excludePublishers=true&excludeConsumers=true";
        let stats = match api.get(&format!("{}/stats?{query}", partition.path())) {
            Ok(ApiResponse::Done(stats)) if stats["subscriptions"].is_object() => stats,
            Ok(_) | Err(BrokerError::Denied { .. }) => return Ok(Keeper::Unknown),
            Err(error) => return Err(error),
        };
        if has_cursor(&stats) {
            return Ok(Keeper::Found);
        }
        // A partition has no policies of its own.
        Ok(match api.optional(&format!("{}/retention?applied=true", partition.whole().path()))? {
            Some(retention) if kept(&retention).is_some() => Keeper::Found,
            Some(_) => Keeper::None,
            None => Keeper::HiddenRetention,
        })
    })
    .await
}

/// A reader's subscription is not durable: it ends with its connection, and keeps nothing.
fn has_cursor(stats: &Value) -> bool {
    let all = |name: &str| stats[name].as_object().into_iter().flat_map(|entries| entries.values());
    let is_durable =
        |subscription: &Value| subscription["isDurable"] != false && subscription["durable"] != false;
    all("subscriptions").any(is_durable) || all("replication").next().is_some()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn replicator_keeps_messages_and_a_reader_does_not() {
        let reader = json!({"reader-1": {"isDurable": false}});
        assert!(!has_cursor(&json!({"subscriptions": reader, "replication": {}})));
        assert!(has_cursor(&json!({"subscriptions": reader, "replication": {"west": {}}})));
        assert!(has_cursor(&json!({"subscriptions": {"billing": {"isDurable": true}}})));
    }
}

//! The replicas of quorum queues, as far as the management API shows them.

use std::sync::Arc;

use serde_json::Value;

use super::admin::queue_json;
use crate::config::Config;

/// The values of `x-quorum-initial-group-size` that our own queues are declared with. RabbitMQ's default of three needs none,
/// which keeps the usual declaration the same for every release.
pub(super) const GROUP_SIZES: [Option<i32>; 3] = [None, Some(5), Some(7)];

/// The group size for the retry tiers and dead letters of a source. The broker lowers it to the number of its nodes.
pub(super) async fn group_size(config: &Arc<Config>, source: &str) -> Option<i32> {
    match count(&queue_json(config, source).await?, "members")? {
        ..=3 => None,
        4 | 5 => Some(5),
        _ => Some(7),
    }
}

/// Returns a health reason if the majority of the replicas is offline.
pub(crate) async fn lost_majority(config: &Arc<Config>, queue: &str) -> Option<String> {
    let json = queue_json(config, queue).await?;
    let (online, members) = (count(&json, "online")?, count(&json, "members")?);
    (members > 0 && online <= members / 2).then(|| format!("{online} of its {members} replicas are online"))
}

/// Whether the leader and a majority of the replicas are online.
pub(super) fn has_leader(json: &Value) -> bool {
    let Some((online, members)) = json["online"].as_array().zip(count(json, "members")) else { return false };
    online.contains(&json["leader"]) && online.len() > members / 2
}

fn count(json: &Value, nodes: &str) -> Option<usize> {
    json[nodes].as_array().map(Vec::len)
}

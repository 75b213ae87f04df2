//! Finds out whether a member of a subscription's group reads its topic, without joining the group.

use std::thread::sleep;
use std::time::{Duration, Instant};

use aftercommit_core::{BrokerError, Subscription};
use bytes::Buf as _;
use rdkafka::TopicPartitionList;
use rdkafka::groups::{GroupInfo, GroupMemberInfo};
use rdkafka::producer::Producer as _;
use tracing::debug;

use super::inspect::inspect;
use super::{check_names, group};
use crate::client::coordinator::{committed_offsets, group_client};
use crate::client::drop_in_background;
use crate::client::link::{Link, with_link};
use crate::config::Config;

/// How long to wait for a rebalance, during which the broker does not report the members' topics.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF: Duration = Duration::from_millis(100);
/// A member's id ends with a hyphen and a UUID.
const ID_SUFFIX_LEN: usize = 37;

/// Cancel safe.
pub(crate) async fn has_readers(
    config: &Config,
    subscription: &Subscription,
) -> Result<Option<bool>, BrokerError> {
    check_names(subscription)?;
    let group = group(config, subscription);
    let topic = subscription.source.clone();
    match with_link(config, move |link| is_read(link, &group, &topic)).await {
        Err(BrokerError::Denied { .. }) => Ok(None),
        is_read => is_read,
    }
}

pub(super) fn is_read(link: &Link, group: &str, topic: &str) -> Result<Option<bool>, BrokerError> {
    if inspect(link, topic)?.is_none() {
        return Ok(Some(false));
    }
    let config = link.config();
    let since = Instant::now();
    loop {
        // The request goes to every broker, so it can fail although the cluster is available.
        let listed = link.client().client().fetch_group_list(Some(group), config.request_timeout);
        let Ok(listed) = listed.inspect_err(|error| debug!(group, %error, "failed to describe the group"))
        else {
            return Ok(None);
        };
        // The list also omits a group that this user may not describe.
        let Some(found) = listed.groups().first() else {
            return Ok(may_describe(config, group, topic)?.then_some(false));
        };
        // Only an adopted group can have members for other topics.
        let is_own = config.group.is_none();
        match found.state() {
            "Empty" => return Ok(Some(false)),
            "Stable" => return Ok(has_member(config, found, |member| subscribes(member.metadata()?, topic))),
            "PreparingRebalance" | "CompletingRebalance" if is_own => {
                return Ok(has_member(config, found, |_| Some(true)));
            }
            "PreparingRebalance" | "CompletingRebalance" if since.elapsed() < REBALANCE_TIMEOUT => {
                sleep(BACKOFF)
            }
            // The request does not describe a group of the newer consumer protocol.
            _ => return Ok(None),
        }
    }
}

/// A static member proves no reader, because it stays in the group after it has shut down.
fn has_member(
    config: &Config,
    group: &GroupInfo,
    reads_topic: impl Fn(&GroupMemberInfo) -> Option<bool>,
) -> Option<bool> {
    let mut has_reader = Some(false);
    for member in group.members() {
        match reads_topic(member) {
            Some(false) => {}
            Some(true) if !is_static(config, member) => return Some(true),
            Some(true) | None => has_reader = None,
        }
    }
    has_reader
}

/// The broker derives a member's id from its instance id if it has one, and otherwise from its client id.
fn is_static(config: &Config, member: &GroupMemberInfo) -> bool {
    let origin = member.id().get(..member.id().len().saturating_sub(ID_SUFFIX_LEN));
    origin != Some(member.client_id()) || origin == config.instance.as_deref()
}

/// Reads the consumer protocol's subscription, which starts with its version and topics. Returns `None` if it is malformed.
fn subscribes(mut metadata: &[u8], topic: &str) -> Option<bool> {
    let _version = metadata.try_get_i16().ok()?;
    for _ in 0..metadata.try_get_u32().ok()? {
        let length = metadata.try_get_u16().ok()?;
        if metadata.split_off(..usize::from(length))? == topic.as_bytes() {
            return Some(true);
        }
    }
    Some(false)
}

/// Reading a group's offsets needs the same permission, and does not create the group.
fn may_describe(config: &Config, group: &str, topic: &str) -> Result<bool, BrokerError> {
    let client = group_client(config, group)?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition(topic, 0);
    let offsets = committed_offsets(&client, &partitions, config.request_timeout);
    drop_in_background("kafka readers close", Some(client));
    Ok(offsets.is_ok_and(|offsets| offsets.elements().iter().all(|offset| offset.error().is_ok())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_is_searched_for_the_whole_topic_name() {
        let metadata = b"\0\x03\0\0\0\x02\0\x09orders.eu\0\x07refunds\xff\xff\xff\xff";
        assert_eq!(subscribes(metadata, "refunds"), Some(true));
        assert_eq!(subscribes(metadata, "orders"), Some(false));
        assert_eq!(subscribes(&metadata[..20], "refunds"), None);
    }
}

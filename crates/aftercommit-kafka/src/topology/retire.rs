//! Deletes a subscription's group, retry tiers and dead letters.

use aftercommit_core::{BrokerError, Subscription};
use rdkafka::metadata::MetadataTopic;
use rdkafka::{Offset, TopicPartitionList};
use tracing::warn;

use super::admin::Admin;
use super::readers::is_read;
use super::retries::former;
use super::{check_names, dead_letter_topic, group};
use crate::client::coordinator::{committed_offsets, group_client};
use crate::client::drop_in_background;
use crate::client::link::{Link, with_link};
use crate::config::Config;
use crate::error::{PRODUCT, broker_error};

/// If the future is dropped, the requests still run to completion.
pub(crate) async fn retire(config: &Config, subscription: &Subscription) -> Result<(), BrokerError> {
    check_names(subscription)?;
    let subscription = subscription.clone();
    with_link(config, move |link| {
        let metadata = link.metadata(None)?;
        let admin = Admin::open(link.config())?;
        delete_position(link, &admin, &subscription, metadata.topics())?;
        let dead = dead_letter_topic(&subscription);
        for topic in metadata.topics().iter().map(MetadataTopic::name) {
            // Before the topic, without which a repeated call would not look for the group.
            if topic == dead && !admin.delete_group(&dead)? {
                return Err(has_member(&dead));
            }
            if topic == dead || former(&subscription, topic).is_some() {
                admin.delete_topic(topic)?;
            }
        }
        Ok(())
    })
    .await
}

fn delete_position(
    link: &Link,
    admin: &Admin,
    subscription: &Subscription,
    topics: &[MetadataTopic],
) -> Result<(), BrokerError> {
    let group = group(link.config(), subscription);
    let topic = &subscription.source;
    let is_adopted = link.config().group.is_some();
    if !is_adopted {
        return if admin.delete_group(&group)? { Ok(()) } else { Err(has_member(&group)) };
    }
    if is_read(link, &group, topic)? == Some(true) {
        return Err(has_member(&group));
    }
    let is_deleted = !has_other_offsets(link, &group, subscription, topics)? && admin.delete_group(&group)?;
    if !is_deleted {
        // rdkafka cannot delete one topic's offsets. They keep no records, and expire.
        warn!(
            group,
            topic,
            "the group also reads other topics, so its offsets in this one remain until they expire; to delete them now, run \
             kafka-consumer-groups.sh --delete-offsets --group GROUP --topic TOPIC"
        );
    }
    Ok(())
}

/// Whether the group has an offset outside the subscription's source and tiers.
fn has_other_offsets(
    link: &Link,
    group: &str,
    subscription: &Subscription,
    topics: &[MetadataTopic],
) -> Result<bool, BrokerError> {
    let is_own = |topic: &str| topic == subscription.source || former(subscription, topic).is_some();
    let mut partitions = TopicPartitionList::new();
    for topic in topics.iter().filter(|topic| !is_own(topic.name())) {
        for partition in topic.partitions() {
            partitions.add_partition(topic.name(), partition.id());
        }
    }
    if partitions.count() == 0 {
        return Ok(false);
    }
    let client = group_client(link.config(), group)?;
    let offsets = committed_offsets(&client, &partitions, link.config().request_timeout);
    drop_in_background("kafka retire close", Some(client));
    let failed =
        |error| broker_error(&link.address(), &format!("group {group}"), "read the group's offsets", error);
    let offsets = offsets.map_err(failed)?;
    // A partition whose offset cannot be read may have one.
    Ok(offsets.elements().iter().any(|it| it.error().is_err() || it.offset() != Offset::Invalid))
}

fn has_member(group: &str) -> BrokerError {
    let source = format!("the group {group} has a member; stop it, or wait for its session to time out");
    BrokerError::Backend { product: PRODUCT, action: "delete a group", source: source.into() }
}

//! Measures how far a group is behind its topic, without joining the group.

use std::time::Duration;

use aftercommit_core::{BrokerError, Subscription};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::inspect::{place, require};
use super::{check_names, group};
use crate::client::context::ClientEvents;
use crate::client::link::with_link;
use crate::client::{base, drop_in_background};
use crate::config::Config;
use crate::error::{broker_error, config_error};

/// The offsets between the group's commits and the ends of the partitions. Cancel safe.
pub(crate) async fn lag(config: &Config, subscription: &Subscription) -> Result<u64, BrokerError> {
    check_names(subscription)?;
    let (topic, group) = (subscription.source.clone(), group(config, subscription));
    with_link(config, move |link| {
        let (config, partitions) = (link.config(), require(link, &topic)?.partitions);
        let client = group_client(config, &group)?;
        let lag = measure(&client, &topic, partitions, config.request_timeout);
        drop_in_background("kafka lag close", Some(client));
        lag.map_err(|error| broker_error(&link.address(), &place(&topic), "read the group's lag", error))
    })
    .await
}

/// A client that reads the group's offsets.
pub(super) fn group_client(config: &Config, group: &str) -> Result<BaseConsumer<ClientEvents>, BrokerError> {
    let client: BaseConsumer<_> = base(config)
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .create_with_context(ClientEvents::new(config))
        .map_err(|error| config_error(&error))?;
    client.context().authenticate(|timeout| drop(client.poll(timeout)));
    Ok(client)
}

/// Three requests, whatever the number of partitions.
pub(super) fn measure(
    client: &BaseConsumer<ClientEvents>,
    topic: &str,
    partitions: i32,
    timeout: Duration,
) -> KafkaResult<u64> {
    let all_at = |offset| {
        let mut list = TopicPartitionList::new();
        (0..partitions).try_for_each(|partition| list.add_partition_offset(topic, partition, offset))?;
        KafkaResult::Ok(list)
    };
    let committed = offsets(&client.committed_offsets(all_at(Offset::Invalid)?, timeout)?)?;
    let first = offsets(&client.offsets_for_times(all_at(Offset::Beginning)?, timeout)?)?;
    let end = offsets(&client.offsets_for_times(all_at(Offset::End)?, timeout)?)?;
    let positions = committed.into_iter().zip(first).map(|(committed, first)| committed.max(first));
    Ok(end.into_iter().zip(positions).map(|(end, position)| end.saturating_sub(position)).sum())
}

/// In the order of the list; 0 where there is none.
fn offsets(list: &TopicPartitionList) -> KafkaResult<Vec<u64>> {
    let entries = list.elements().into_iter();
    entries
        .map(|entry| {
            entry.error()?;
            Ok(entry.offset().to_raw().and_then(|offset| u64::try_from(offset).ok()).unwrap_or(0))
        })
        .collect()
}

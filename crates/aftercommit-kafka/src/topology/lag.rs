//! Measures how far a group is behind its topic, without joining the group.

use std::time::Duration;

use aftercommit_core::driver::progress::Position;
use aftercommit_core::history::Partition;
use aftercommit_core::{BrokerError, Subscription};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};

use super::inspect::{describe, place, require};
use super::retries::former;
use super::{check_names, group};
use crate::client::context::ClientEvents;
use crate::client::coordinator::{committed_offsets, group_client};
use crate::client::drop_in_background;
use crate::client::link::with_link;
use crate::config::Config;
use crate::error::broker_error;

/// The offsets between the group's commits and the ends of the partitions. Cancel safe.
pub(crate) async fn lag(config: &Config, subscription: &Subscription) -> Result<u64, BrokerError> {
    Ok(read(config, subscription, false).await?.iter().map(Position::lag).sum())
}

/// The group's commits in the source and in all retry tiers that it reads. Cancel safe.
pub(crate) async fn positions(
    config: &Config,
    subscription: &Subscription,
) -> Result<Vec<Position>, BrokerError> {
    read(config, subscription, true).await
}

async fn read(
    config: &Config,
    subscription: &Subscription,
    with_tiers: bool,
) -> Result<Vec<Position>, BrokerError> {
    check_names(subscription)?;
    let subscription = subscription.clone();
    with_link(config, move |link| {
        let (config, source) = (link.config(), &subscription.source);
        let mut topics = vec![(source.clone(), require(link, source)?.partitions)];
        if with_tiers {
            let metadata = link.metadata(None)?;
            let tiers =
                metadata.topics().iter().filter(|topic| former(&subscription, topic.name()).is_some());
            topics.extend(tiers.map(|tier| (tier.name().to_owned(), describe(tier).partitions)));
        }
        let client = group_client(config, &group(config, &subscription))?;
        let positions = measure(&client, &topics, config.request_timeout);
        drop_in_background("kafka lag close", Some(client));
        positions
            .map_err(|error| broker_error(&link.address(), &place(source), "read the group's lag", error))
    })
    .await
}

pub(super) fn measure(
    client: &BaseConsumer<ClientEvents>,
    topics: &[(String, i32)],
    timeout: Duration,
) -> KafkaResult<Vec<Position>> {
    let partitions = read_partitions(client, topics, timeout)?;
    Ok(partitions.into_iter().map(|it| Position::new(it.name, it.next, it.end)).collect())
}

/// Three requests, whatever the number of partitions.
pub(super) fn read_partitions(
    client: &BaseConsumer<ClientEvents>,
    topics: &[(String, i32)],
    timeout: Duration,
) -> KafkaResult<Vec<Partition>> {
    let partitions =
        || topics.iter().flat_map(|(topic, count)| (0..*count).map(move |number| (topic, number)));
    let all_at = |offset| {
        let mut list = TopicPartitionList::new();
        partitions().try_for_each(|(topic, number)| list.add_partition_offset(topic, number, offset))?;
        KafkaResult::Ok(list)
    };
    let committed = committed_offsets(client, &all_at(Offset::Invalid)?, timeout)?;
    let first = client.offsets_for_times(all_at(Offset::Beginning)?, timeout)?;
    let end = client.offsets_for_times(all_at(Offset::End)?, timeout)?;
    let position = |(topic, number): (&String, i32)| {
        let [committed, first, end] = [&committed, &first, &end].map(|list| offset(list, topic, number));
        let end = end?.ok_or(KafkaError::OffsetFetch(RDKafkaErrorCode::OffsetNotAvailable))?;
        let kept = first?.unwrap_or(0).into()..end.into();
        Ok(Partition::new(format!("{topic}/{number}"), kept, committed?.map(u128::from)))
    };
    partitions().map(position).collect()
}

fn offset(list: &TopicPartitionList, topic: &str, partition: i32) -> KafkaResult<Option<u64>> {
    let Some(entry) = list.find_partition(topic, partition) else { return Ok(None) };
    entry.error()?;
    Ok(entry.offset().to_raw().and_then(|offset| u64::try_from(offset).ok()))
}

//! Reads what a topic keeps, and moves a group within that, without joining the group.

use std::time::Duration;

use aftercommit_core::history::{Log, Partition};
use aftercommit_core::{BrokerError, History, Subscription};
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::{Offset, TopicPartitionList};

use super::admin::Admin;
use super::inspect::{place, require};
use super::lag::read_partitions;
use super::{check_names, group};
use crate::client::coordinator::group_client;
use crate::client::drop_in_background;
use crate::client::link::with_link;
use crate::config::{Config, Start};
use crate::error::{PRODUCT, broker_error};

const MOVE: &str = "move the group's offsets";

/// Cancel safe.
pub(crate) async fn history(config: &Config, subscription: &Subscription) -> Result<History, BrokerError> {
    check_names(subscription)?;
    if config.start == Start::Latest {
        let reason =
            "with start=latest in the URL, a group without offsets starts at the end; remove that setting";
        return Ok(History::Unknown(reason.to_owned()));
    }
    let group = group(config, subscription);
    let topic = subscription.source.clone();
    with_link(config, move |link| {
        let config = link.config();
        let topics = [(topic.clone(), require(link, &topic)?.partitions)];
        let client = group_client(config, &group)?;
        let partitions = read_partitions(&client, &topics, config.request_timeout);
        drop_in_background("kafka history close", Some(client));
        let failed = |error| broker_error(&link.address(), &place(&topic), "read the group's offsets", error);
        let mut log = Log::of_offsets(partitions.map_err(failed)?);
        // Compaction removes records without advancing the first offset.
        let settings = Admin::open(config)?.topic(&topic).unwrap_or_default();
        if settings.is_compacted() {
            log.missing.get_or_insert_with(|| format!("the topic {topic} is compacted"));
            let millis = settings.number("delete.retention.ms");
            log.tombstone_retention = millis.map(|millis| Duration::from_millis(millis.unsigned_abs()));
        } else if !settings.has_policy("delete") {
            let reason = format!("the topic {topic} may be compacted; allow DescribeConfigs on it");
            log.missing.get_or_insert(reason);
        }
        Ok(History::Log(log))
    })
    .await
}

/// The broker accepts the commit only while the group has no member. If the future is dropped, the commit still runs to completion.
pub(crate) async fn seek(
    config: &Config,
    subscription: &Subscription,
    partitions: &[Partition],
) -> Result<(), BrokerError> {
    check_names(subscription)?;
    let group = group(config, subscription);
    let topic = subscription.source.clone();
    let partitions = partitions.to_vec();
    with_link(config, move |link| {
        let client = group_client(link.config(), &group)?;
        let committed = offsets(&topic, &partitions).and_then(|list| client.commit(&list, CommitMode::Sync));
        drop_in_background("kafka seek close", Some(client));
        committed.map_err(|error| match error.rdkafka_error_code() {
            Some(Code::UnknownMemberId | Code::RebalanceInProgress | Code::IllegalGeneration) => {
                let source =
                    format!("the group {group} has a member; stop it, or wait for its session to time out");
                BrokerError::Backend { product: PRODUCT, action: MOVE, source: source.into() }
            }
            _ => broker_error(&link.address(), &place(&topic), MOVE, error),
        })
    })
    .await
}

fn offsets(topic: &str, partitions: &[Partition]) -> Result<TopicPartitionList, KafkaError> {
    let mut list = TopicPartitionList::new();
    for partition in partitions {
        let number = partition.name.rsplit_once('/').and_then(|(_, number)| number.parse().ok());
        let position = number.zip(partition.next.try_into().ok());
        let (number, offset) = position.ok_or(KafkaError::ConsumerCommit(Code::UnknownPartition))?;
        list.add_partition_offset(topic, number, Offset::Offset(offset))?;
    }
    Ok(list)
}

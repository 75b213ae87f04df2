//! Deletes settled dead letters from their topic.
//!
//! The group's committed offset is the only other record that they were discarded or replayed, and the broker drops it once the
//! group has been idle for `offsets.retention.minutes`. They would then all be delivered again.

use aftercommit_core::BrokerError;
use tracing::error;

use super::inspector::{Inspector, Isolation, Probe};
use super::progress::Progress;
use crate::client::link::with_link;
use crate::config::Config;
use crate::topology::Admin;

const RISK: &str = "discarded or replayed dead letters are still stored: they return when the offsets of their consumer group \
    expire (offsets.retention.minutes, 7 days by default) or the group is deleted";

/// Call after the source's last commit. A failure is only logged, because the settlements themselves are committed.
pub(super) async fn settled(config: &Config, topic: &str, partitions: Vec<Progress>) {
    let name = topic.to_owned();
    let purged = with_link(config, move |link| {
        let inspector = Inspector::open(link.config(), &name, Isolation::Committed)?;
        partitions.iter().try_for_each(|progress| partition(link.config(), &inspector, &name, progress))
    });
    if let Err(error) = purged.await {
        error!(topic, %error, "cannot check whether {RISK}. Run `aftercommit dlq list` to check again");
    }
}

fn partition(
    config: &Config,
    inspector: &Inspector,
    topic: &str,
    progress: &Progress,
) -> Result<(), BrokerError> {
    let partition = progress.partition;
    let stored = inspector.stored(partition)?;
    // The committed offset never passes an unsettled record, so everything below it is settled.
    let committed = inspector.committed(partition, &stored)?;
    let Some(committed) = committed.filter(|committed| *committed > stored.start) else { return Ok(()) };
    let command = format!(
        "`kafka-delete-records.sh --bootstrap-server {} --offset-json-file FILE`, where FILE contains \
         {{\"version\":1,\"partitions\":[{{\"topic\":\"{topic}\",\"partition\":{partition},\"offset\":{committed}}}]}}",
        config.bootstrap
    );
    // A reading that settled nothing, such as a listing or a dry run, must not delete anything.
    if progress.first_delivered.is_some_and(|first| first < committed) {
        if let Err(error) =
            Admin::open(config).and_then(|admin| admin.delete_records(topic, partition, committed))
        {
            error!(topic, %error, "{RISK}. Deleting them failed: allow this user Delete on the topic, or run {command}");
        }
    } else if matches!(inspector.probe(partition, stored.start)?, Probe::Record(offset) if offset < committed)
    {
        error!(
            topic,
            "{RISK}. The next discard or replay of a dead letter deletes them, and so does {command}"
        );
    }
    Ok(())
}

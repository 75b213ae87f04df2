//! Refuses a message that its partition would not keep.
//!
//! Pulsar confirms a message for a topic that has neither a subscription nor retention, and then deletes it unread.

use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use super::outcome::Failure;
use crate::config::Config;
use crate::topic::Topic;
use crate::topology::{self, Keeper};

/// How long a slow REST API may delay a partition that kept its messages at the last lookup.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// The last lookup for one partition.
#[derive(Default)]
pub(super) struct RetentionCheck(Option<Lookup>);

#[derive(Clone, Copy)]
struct Lookup {
    started: Instant,
    keeper: Keeper,
}

impl RetentionCheck {
    /// An acceptance lasts for the refresh interval. A refusal applies only to the messages that were submitted before its lookup, so
    /// a batch shares one, and a new subscription takes effect at once.
    pub(super) async fn verify(
        &mut self,
        config: &Config,
        partition: &Topic,
        submitted: Instant,
        deadline: Instant,
    ) -> Result<(), Failure> {
        if config.assume_retention {
            return Ok(());
        }
        let keeper = match self.0 {
            Some(last) if last.started > submitted => last.keeper,
            Some(last) if verdict(last.keeper).is_ok() => self.refreshed(config, partition, last).await,
            _ => {
                let started = Instant::now();
                let found = timeout_at(deadline, topology::keeper(config, partition)).await;
                let keeper = found.map_err(|_| Failure::timed_out(None))?.map_err(Failure::Connect)?;
                self.0.insert(Lookup { started, keeper }).keeper
            }
        };
        verdict(keeper)
    }

    async fn refreshed(&mut self, config: &Config, partition: &Topic, last: Lookup) -> Keeper {
        if last.started.elapsed() < config.partitions_refresh {
            return last.keeper;
        }
        let started = Instant::now();
        let keeper = match timeout(REFRESH_TIMEOUT, topology::keeper(config, partition)).await {
            Ok(Ok(keeper)) => keeper,
            // The last result is probably still correct.
            failure => {
                debug!(?failure, topic = %partition, "failed to refresh the topic's subscriptions");
                last.keeper
            }
        };
        self.0.insert(Lookup { started, keeper }).keeper
    }
}

const fn verdict(keeper: Keeper) -> Result<(), Failure> {
    match keeper {
        Keeper::Found | Keeper::Unknown => Ok(()),
        Keeper::HiddenRetention => Err(Failure::HiddenRetention),
        Keeper::None => Err(Failure::Unroutable),
    }
}

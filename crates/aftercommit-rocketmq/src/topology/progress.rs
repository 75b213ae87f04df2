//! Reads how far a subscription's groups have received their topics.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Progress;
use aftercommit_core::driver::progress::Position;
use aftercommit_core::{BrokerError, Subscription};

use super::unread::redelivery_topic;
use super::{Admin, Names, Subscribed};
use crate::config::Config;
use crate::error::ClientError;

/// Twice the time that a broker takes to notice that a message has become visible.
const REVIVE_TIME: Duration = Duration::from_secs(10);

/// Unless a group is orderly, its offsets advance at delivery, and an unacknowledged message returns through another topic.
pub(crate) async fn progress(
    config: &Arc<Config>,
    subscription: &Subscription,
) -> Result<Progress, BrokerError> {
    let Some(admin) = Admin::new(config) else {
        return Ok(Progress::Unknown(
            "the proxy does not report offsets; add `nameserver` to the broker URL".to_owned(),
        ));
    };
    let Names { source, retry, .. } = Names::new(config, subscription)?;
    let failed = |error: ClientError| error.into_broker_error("read the group's offsets");
    let mut positions = read(&admin, &source).await.map_err(failed)?;
    if positions.is_empty() {
        return Ok(Progress::Unknown(format!(
            "no master broker has topic {}; check the cluster",
            source.topic
        )));
    }
    positions.extend(read(&admin, &retry).await.map_err(failed)?);
    Ok(Progress::Delivered { positions, redelivery_delay: config.invisible_time + REVIVE_TIME })
}

async fn read(admin: &Admin, of: &Subscribed) -> Result<Vec<Position>, ClientError> {
    let mut positions = Vec::new();
    for master in admin.masters(&of.topic).await? {
        positions.extend(admin.progress(&master, of).await?);
        for topic in ['_', '+'].map(|separator| redelivery_topic(of, separator)) {
            positions.extend(admin.redeliveries(&master, &topic, &of.group).await?);
        }
    }
    Ok(positions)
}

//! Finds out whether a client of a subscription's group reads its topic, without joining the group.
//!
//! The broker's list of members is not enough. It omits the clients of a proxy in cluster mode, keeps a killed gRPC client for two
//! minutes, and has only the topics of the member that registered last. A waiting poll or an advancing position proves a reader.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BrokerError, Subscription};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::admin::Master;
use super::{Admin, Names, Subscribed, op};
use crate::client::CLIENT_ID_PREFIX;
use crate::config::Config;
use crate::error::ClientError;

const CONSUMER_NOT_ONLINE: i32 = 206;
/// How long to watch a group without a listed member: longer than the gap between two polls.
const UNLISTED_WATCH: Duration = Duration::from_millis(200);
/// How long to watch a group that lists one, which may be busy.
const LISTED_WATCH: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(100);

/// Cancel safe.
pub(crate) async fn has_readers(
    config: &Arc<Config>,
    subscription: &Subscription,
) -> Result<Option<bool>, BrokerError> {
    let source = Names::new(config, subscription)?.source;
    let Some(admin) = Admin::new(config) else { return Ok(None) };
    match is_read(&admin, &source).await {
        // A consumer may lack the permission to administer brokers.
        Err(error) if error.code().is_some() => Ok(None),
        is_read => is_read.map_err(|error| error.into_broker_error("look up the group's members")),
    }
}

async fn is_read(admin: &Admin, source: &Subscribed) -> Result<Option<bool>, ClientError> {
    let mut masters = Vec::new();
    let mut members = Vec::new();
    for master in admin.masters(&source.topic).await? {
        // Asking for the polls of a missing group would create it.
        if admin.groups(&master).await?[&source.group].is_object() {
            members.extend(listed_members(admin, &master, source).await?);
            masters.push(master);
        }
    }
    if masters.is_empty() {
        return Ok(Some(false));
    }
    // A classic client sends no such polls, and is listed only while it is connected.
    if members.iter().any(|id| !id.starts_with(CLIENT_ID_PREFIX)) {
        return Ok(Some(true));
    }
    let watch = if members.is_empty() { UNLISTED_WATCH } else { LISTED_WATCH };
    if is_active(admin, &masters, source, watch).await? {
        return Ok(Some(true));
    }
    // A listed member that does nothing has either been killed or has no free slot.
    Ok(members.is_empty().then_some(false))
}

/// The client ids of the group, if it subscribes to the topic.
async fn listed_members(admin: &Admin, on: &Master, source: &Subscribed) -> Result<Vec<String>, ClientError> {
    let fields = [("consumerGroup", source.group.as_str())];
    let group = match admin.json(&on.address, op::GET_CONSUMER_CONNECTIONS, &fields).await {
        Err(error) if error.code() == Some(CONSUMER_NOT_ONLINE) => Value::Null,
        group => group?,
    };
    if group["subscriptionTable"][&source.topic].is_null() {
        return Ok(Vec::new());
    }
    let connections = group["connectionSet"].as_array().into_iter().flatten();
    Ok(connections.filter_map(|connection| connection["clientId"].as_str()).map(str::to_owned).collect())
}

async fn is_active(
    admin: &Admin,
    masters: &[Master],
    source: &Subscribed,
    watch: Duration,
) -> Result<bool, ClientError> {
    let before = committed(admin, masters, source).await?;
    let since = Instant::now();
    loop {
        for master in masters {
            if has_waiting_poll(admin, master, source).await? {
                return Ok(true);
            }
        }
        if since.elapsed() >= watch {
            break;
        }
        sleep(INTERVAL).await;
    }
    let after = committed(admin, masters, source).await?;
    // A declaration sets the first position.
    Ok(before.iter().zip(&after).any(|(before, after)| before.is_some() && after > before))
}

async fn has_waiting_poll(admin: &Admin, on: &Master, source: &Subscribed) -> Result<bool, ClientError> {
    // The proxy polls all queues of a broker at once, as queue -1.
    let fields = [("consumerGroup", source.group.as_str()), ("topic", &source.topic), ("queueId", "-1")];
    let header = admin.call(&on.address, op::POLLING_INFO, &fields).await?.header;
    Ok(header["extFields"]["pollingNum"].as_str().is_some_and(|count| count != "0"))
}

async fn committed(
    admin: &Admin,
    masters: &[Master],
    source: &Subscribed,
) -> Result<Vec<Option<u64>>, ClientError> {
    let mut offsets = Vec::new();
    for master in masters {
        for queue in 0..master.queues {
            offsets.push(
                admin.committed(&master.address, &source.topic, &queue.to_string(), &source.group).await?,
            );
        }
    }
    Ok(offsets)
}

//! Creates missing topics and groups, and sets where new groups start.

use std::time::Duration;

use aftercommit_core::driver::source::LossRecorder;
use aftercommit_core::{BrokerError, Finding, Subscription};
use tokio::time::{Instant, sleep, timeout};

use super::admin::{Master, Position};
use super::check::check_topics;
use super::groups::configure_groups;
use super::{Admin, Names, Subscribed, name_server, quoted, topology_error, type_name};
use crate::client::proto::message_type;
use crate::client::{Client, Route};
use crate::config::Config;
use crate::error::{ClientError, PRODUCT};

/// A proxy that was asked for a missing topic remembers that for 20 s.
const VISIBLE_WITHIN: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of queues that can be added to a broker at once; see [`reserve_positions`].
const RESERVED_QUEUES: u64 = 128;
/// How long opening a source waits for the database to record a loss.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Messages that the broker deleted before the group read them.
const DELETED_UNREAD: &str = "aftercommit_deleted_unread_total";

/// Without a name server nothing can be created, and the error lists the commands for whatever is missing.
pub(crate) async fn declare(client: &Client, subscription: &Subscription) -> Result<(), BrokerError> {
    let names = Names::new(&client.config, subscription)?;
    let admin = Admin::new(&client.config);
    if let Some(admin) = &admin {
        create_topics(client, admin, &names).await?;
    }
    // Before the groups: a refused consumer that then opts out of order must not find an orderly one.
    let (_, refusals) = check_topics(client, &names).await.map_err(failed)?;
    if let [first, others @ ..] = &refusals[..] {
        return Err(topology_error(first, others));
    }
    match &admin {
        Some(admin) => create_groups(client, admin, &names).await,
        None => Ok(()),
    }
}

fn failed(error: ClientError) -> BrokerError {
    error.into_broker_error("declare the topology")
}

async fn create_topics(client: &Client, admin: &Admin, names: &Names) -> Result<(), BrokerError> {
    // Retries and dead letters are stored on the source's brokers, and so are as durable as the source.
    let mut masters = admin.masters(&names.source.topic).await.map_err(failed)?;
    if masters.is_empty() {
        masters = admin.masters(&client.config.cluster).await.map_err(failed)?;
    }
    if masters.is_empty() {
        // Retryable, because a starting broker has not registered yet.
        let (cluster, address) = (&client.config.cluster, name_server(&client.config));
        let reason =
            format!("cluster {cluster} has no master broker; start one, or set `cluster` in the URL");
        return Err(failed(ClientError::transport(address, reason)));
    }
    for subscribed in names.used() {
        if admin.masters(&subscribed.topic).await.map_err(failed)?.is_empty() {
            let kind = new_type(&client.config, admin, subscribed, &masters).await.map_err(failed)?;
            for master in &masters {
                admin.create_topic(master, subscribed, kind).await.map_err(failed)?;
            }
            registered(admin, subscribed, masters.len()).await.map_err(failed)?;
        }
        visible(client, subscribed).await.map_err(failed)?;
    }
    Ok(())
}

/// A FIFO topic rejects other producers' messages without a message group. A MIXED one accepts them and orders the rest, but
/// brokers allow that type only with `enableMixedMessageType`.
async fn new_type(
    config: &Config,
    admin: &Admin,
    subscribed: &Subscribed,
    masters: &[Master],
) -> Result<&'static str, ClientError> {
    let own = type_name(subscribed.kind);
    if subscribed.kind != message_type::FIFO || config.fifo == Some(true) {
        return Ok(own);
    }
    for master in masters {
        let allows_mixed = match admin.settings(master).await {
            // The user may create topics, but not read the broker's settings.
            Err(error) if error.code().is_some() => false,
            settings => settings?.get("enableMixedMessageType").is_some_and(|value| value == "true"),
        };
        if !allows_mixed {
            return Ok(own);
        }
    }
    Ok("MIXED")
}

async fn create_groups(client: &Client, admin: &Admin, names: &Names) -> Result<(), BrokerError> {
    match configure_groups(client, admin, names).await {
        // Such a consumer needs only read access. The startup check verifies its group.
        Err(error) if error.code().is_some() && !names.has_failures_at_broker => {}
        configured => configured.map_err(failed)?,
    }
    for subscribed in names.used() {
        // A position below the oldest message stays: it shows a loss that only a consumer can record.
        for position in admin.positions(subscribed).await.map_err(failed)? {
            if position.committed.is_none() {
                admin.start_at_first(subscribed, &position).await.map_err(failed)?;
            }
        }
    }
    Ok(())
}

/// Waits until the name server has a new topic on all its brokers, so that the proxy does not cache a partial route.
async fn registered(admin: &Admin, subscribed: &Subscribed, brokers: usize) -> Result<(), ClientError> {
    let end = Instant::now() + VISIBLE_WITHIN;
    while admin.masters(&subscribed.topic).await?.len() < brokers && Instant::now() < end {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the proxy finds a topic.
async fn visible(client: &Client, subscribed: &Subscribed) -> Result<Route, ClientError> {
    let end = Instant::now() + VISIBLE_WITHIN;
    let mut is_logged = false;
    loop {
        match client.route(&subscribed.topic).await {
            Err(error) if error.is_missing_topic() && Instant::now() < end => {}
            route => return route,
        }
        if !std::mem::replace(&mut is_logged, true) {
            tracing::info!(
                topic = subscribed.topic,
                "waiting up to 20 s for the proxy to find the new topic"
            );
        }
        sleep(10 * POLL_INTERVAL).await;
    }
}

/// Refuses a new consumer if nothing shows that its group has a position. gRPC can neither read nor set one.
pub(crate) fn require_start_position(config: &Config, source: &Subscribed) -> Result<(), BrokerError> {
    if !config.name_servers.is_empty() || config.accept_start_position {
        return Ok(());
    }
    let what = "its position cannot be checked without a name server, and the broker may start a new group at the \
        newest message, skipping all others";
    let fix = format!(
        "add nameserver=HOST:9876 to the URL; or add accept_start_position=true, and for a new group first run \
         `mqadmin resetOffsetByTime -n {} -g {} -t {} -s 0`",
        name_server(config),
        quoted(&source.group),
        quoted(&source.topic)
    );
    Err(topology_error(&Finding::refuse(format!("consumer group {}", source.group), what, fix), &[]))
}

/// Gives the groups their settings and positions on the current brokers and queues, if the URL has a name server.
pub(crate) async fn prepare(
    client: &Client,
    names: &Names,
    recorder: Option<&dyn LossRecorder>,
) -> Result<(), ClientError> {
    let Some(admin) = Admin::new(&client.config) else { return Ok(()) };
    // A consumer may lack the permission to administer brokers. The startup check reports that.
    let if_permitted = |result: Result<(), ClientError>| match result {
        Err(error) if error.code().is_some() => {
            tracing::debug!(%error, "failed to configure the consumer groups");
            Ok(())
        }
        result => result,
    };
    if_permitted(configure_groups(client, &admin, names).await)?;
    for subscribed in names.used() {
        set_positions(&admin, subscribed, recorder).await?;
    }
    if_permitted(reserve_positions(&admin, &names.source).await)
}

/// A poll reads an added queue before any client can know of it. By default it starts at the first message, which is still
/// in the page cache. A broker that would start at the newest needs the position in advance.
async fn reserve_positions(admin: &Admin, source: &Subscribed) -> Result<(), ClientError> {
    for master in admin.masters(&source.topic).await? {
        if admin.settings(&master).await?.get("initPopOffsetByCheckMsgInMem").is_none_or(|it| it != "true") {
            for queue in master.queues..master.queues + RESERVED_QUEUES {
                admin.reserve_position(&master, source, queue).await?;
            }
        }
    }
    Ok(())
}

/// Starts a new group at the oldest stored message, and reports messages that the broker deleted unread.
///
/// By itself, the broker starts a group at the newest message unless the first one is still in its page cache.
pub(crate) async fn set_positions(
    admin: &Admin,
    subscribed: &Subscribed,
    recorder: Option<&dyn LossRecorder>,
) -> Result<(), ClientError> {
    let Subscribed { topic, group, .. } = subscribed;
    // Registered at zero, so that an alert sees its first increase.
    let counter = metrics::counter!(DELETED_UNREAD, "product" => PRODUCT, "group" => group.clone(), "topic" => topic.clone());
    for position in recorded_positions(admin, subscribed, recorder).await? {
        let deleted = position.deleted_unread();
        if deleted > 0 {
            tracing::error!(
                topic,
                group,
                deleted,
                "the broker deleted {deleted} messages before they were read; raise its fileReservedTime"
            );
            counter.increment(deleted);
        }
        if deleted > 0 || position.committed.is_none() {
            admin.start_at_first(subscribed, &position).await?;
        }
    }
    Ok(())
}

/// Returns the group's positions once the losses that they show are recorded.
async fn recorded_positions(
    admin: &Admin,
    subscribed: &Subscribed,
    recorder: Option<&dyn LossRecorder>,
) -> Result<Vec<Position>, ClientError> {
    let mut recorded = Vec::new();
    // They are read again after each wait, in which another instance may have advanced them.
    loop {
        let positions = admin.positions(subscribed).await?;
        let losses = positions.iter().filter_map(|position| position.loss(&subscribed.topic));
        let losses = Vec::from_iter(losses.filter(|loss| !recorded.contains(loss)));
        let Some(recorder) = recorder.filter(|_| !losses.is_empty()) else { return Ok(positions) };
        if timeout(RECORD_TIMEOUT, recorder.record(&losses)).await.is_err() {
            return Err(ClientError::LossNotRecorded { topic: subscribed.topic.clone() });
        }
        recorded.extend(losses);
    }
}

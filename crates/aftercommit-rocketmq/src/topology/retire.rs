//! Deletes a subscription's position and group, and its retry and dead-letter topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::{BrokerError, ConfigError, Subscription};

use super::admin::Master;
use super::unread::redelivery_topic;
use super::{Admin, Names, Subscribed, op};
use crate::config::Config;
use crate::error::ClientError;

/// If cancelled, some of them may remain.
pub(crate) async fn retire(config: &Arc<Config>, subscription: &Subscription) -> Result<(), BrokerError> {
    let names = Names::new(config, subscription)?;
    let Some(admin) = Admin::new(config) else {
        let reason = format!(
            "the proxy cannot delete the consumer group {}; add `nameserver` to the broker URL",
            names.source.group
        );
        return Err(ConfigError::Invalid { what: "the retirement", reason }.into());
    };
    let mut deleted =
        delete_all(config, &admin, &names).await.map_err(|it| it.into_broker_error("delete a subscription"));
    if let Err(BrokerError::Denied { reason, .. }) = &mut deleted {
        *reason = format!(
            "{reason}; allow this user Get, Update and Delete on the consumer's groups and their %RETRY%, %DLQ%, retry and \
             dead-letter topics"
        );
    }
    deleted
}

async fn delete_all(config: &Config, admin: &Admin, names: &Names) -> Result<(), ClientError> {
    let masters = cluster_masters(config, admin, &names.source).await?;
    let source = &names.source;
    delete_redeliveries(admin, &masters, source).await?;
    if reads_other_topics(admin, &masters, source).await? {
        for at in admin.positions(source).await?.iter().filter(|at| at.committed.is_some()) {
            admin.clear_position(source, at).await?;
        }
    } else {
        delete_group(admin, &masters, &source.group).await?;
    }
    for own in [&names.retry, &names.dead] {
        match admin.masters(&own.topic).await {
            Ok(found) if found.is_empty() => continue,
            // Such a consumer usually never had these.
            Err(error) if error.is_forbidden() && !names.has_failures_at_broker => continue,
            found => drop(found?),
        }
        delete_redeliveries(admin, &masters, own).await?;
        delete_group(admin, &masters, &own.group).await?;
        // Last, because a repeated call looks only for the topic.
        admin.delete_topic(&masters, &own.topic).await?;
    }
    Ok(())
}

/// Groups are created on every broker of the topic's clusters. The retry and dead-letter topics can outlive the source.
async fn cluster_masters(
    config: &Config,
    admin: &Admin,
    source: &Subscribed,
) -> Result<Vec<Master>, ClientError> {
    let mut masters = admin.masters(&source.topic).await?;
    let mut clusters = BTreeSet::from([config.cluster.clone()]);
    clusters.extend(masters.iter().map(|master| master.cluster.clone()));
    for cluster in clusters {
        masters.extend(admin.masters(&cluster).await?);
    }
    masters.sort();
    masters.dedup_by(|a, b| a.name == b.name);
    if masters.is_empty() {
        let reason = format!(
            "cluster {} has no master broker; start one, or set `cluster` in the URL",
            config.cluster
        );
        return Err(ClientError::transport(&config.name_servers.join(","), reason));
    }
    Ok(masters)
}

/// Whether the group has a position in the source of another subscription.
async fn reads_other_topics(
    admin: &Admin,
    masters: &[Master],
    source: &Subscribed,
) -> Result<bool, ClientError> {
    let mut topics = BTreeSet::new();
    for master in masters {
        let listed =
            admin.json(&master.address, op::QUERY_TOPICS_BY_CONSUMER, &[("group", &source.group)]).await?;
        let names = listed["topicList"].as_array().into_iter().flatten();
        topics.extend(names.filter_map(|name| name.as_str()).map(str::to_owned));
    }
    topics.retain(|topic| {
        *topic != source.topic && !topic.starts_with("%RETRY%") && !topic.starts_with("%DLQ%")
    });
    for topic in topics {
        // The list still has the topics whose positions were cleared.
        let positions = admin.positions(&Subscribed { topic, ..source.clone() }).await?;
        // A topic without a route may be on an unavailable broker.
        if positions.is_empty() || positions.iter().any(|at| at.committed.is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn delete_redeliveries(admin: &Admin, masters: &[Master], of: &Subscribed) -> Result<(), ClientError> {
    for separator in ['_', '+'] {
        let topic = redelivery_topic(of, separator);
        // The name server may not know the topic yet, but the broker stores a position when it creates it.
        for master in masters {
            if admin.committed(&master.address, &topic, "0", &of.group).await?.is_some() {
                admin.delete_topic(masters, &topic).await?;
                break;
            }
        }
    }
    Ok(())
}

/// Also deletes the topics that the broker has created for the group.
async fn delete_group(admin: &Admin, masters: &[Master], group: &str) -> Result<(), ClientError> {
    for topic in [format!("%RETRY%{group}"), format!("%DLQ%{group}")] {
        if !admin.masters(&topic).await?.is_empty() {
            admin.delete_topic(masters, &topic).await?;
        }
    }
    admin.delete_group(masters, group).await
}

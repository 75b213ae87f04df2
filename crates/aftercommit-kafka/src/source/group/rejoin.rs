//! Replaces an unusable client, in particular that of a fenced static member.
//!
//! The group maps a `group.instance.id` to one member at a time and fences any other. If a second process has the id,
//! the first must stop. But the group's member may also be an orphan: our own join request that was applied late or
//! whose response was lost, or an older member that a killed broker reverted to. The client treats all of these as
//! fatal.
//!
//! So the group is inspected. An orphan expires with its session, and the source then joins as a new member. A member
//! that outlives a session is alive and keeps the id. A fenced source never takes the id back from its holder, so two
//! processes cannot fence each other in turn.

use std::time::{Duration, Instant};

use aftercommit_core::Signal;
use rdkafka::error::KafkaError;
use rdkafka::groups::GroupInfo;
use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::time::sleep;

use super::membership::Membership;
use crate::client::link::with_link;
use crate::error::broker_error;
use crate::source::settings::SourceSettings;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How much later than its timeout a busy broker may expire a session.
const SESSION_MARGIN: Duration = Duration::from_secs(2);

/// The coordinator forms a static member's id by appending `-` and a UUID to the instance id.
const SUFFIX_LEN: usize = 37;

/// Rejoins as soon as the instance id is free, or fails if another process holds it. Cancel safe.
pub(crate) async fn after_fencing(
    old: Membership,
    settings: SourceSettings,
    instance: String,
    signal: Signal,
    reason: String,
) -> Result<Membership, String> {
    old.abandon().await;
    signal.set_down(format!("{reason}; rejoining if the id is not in use"));
    let timeout = settings.config.session_timeout + SESSION_MARGIN;
    let mut held_since = None;
    loop {
        sleep(POLL_INTERVAL).await;
        match instance_id_state(&settings, &instance).await {
            InstanceId::Free => {
                tracing::warn!(
                    topic = settings.topics.source(),
                    instance,
                    "the fenced group.instance.id is not in use; rejoining the group"
                );
                return Ok(join(&settings, &signal).await);
            }
            InstanceId::Taken => {
                let since = *held_since.get_or_insert_with(Instant::now);
                if since.elapsed() > timeout {
                    tracing::error!(
                        topic = settings.topics.source(),
                        instance,
                        "another process uses this group.instance.id; stopping the source"
                    );
                    signal.set_down(reason.clone());
                    return Err(reason);
                }
            }
            // Sessions restart after a rebalance or an outage.
            InstanceId::Unknown => held_since = None,
        }
    }
}

/// Closes a stuck client and joins with a new one. Cancel safe.
pub(crate) async fn replace_client(old: Membership, settings: SourceSettings, signal: Signal) -> Membership {
    if let Err(error) = old.close().await {
        tracing::debug!(%error, "failed to close the replaced client");
    }
    join(&settings, &signal).await
}

/// Joins with a new client, retrying indefinitely because the same settings worked before. Cancel safe.
pub(crate) async fn join(settings: &SourceSettings, signal: &Signal) -> Membership {
    loop {
        let topics = settings.topics.refreshed(&settings.config).await;
        match topics.and_then(|topics| {
            Membership::open(&SourceSettings { topics, ..settings.clone() }, signal.clone())
        }) {
            Ok(membership) => return membership,
            Err(error) => {
                tracing::debug!(%error, "failed to rejoin the group; retrying");
                signal.set_down(format!("failed to rejoin the group: {error}"));
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether a group member holds the instance id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstanceId {
    Free,
    Taken,
    /// The group is rebalancing or did not respond.
    Unknown,
}

async fn instance_id_state(settings: &SourceSettings, instance: &str) -> InstanceId {
    let (group, instance) = (settings.group.clone(), instance.to_owned());
    let timeout = settings.config.request_timeout;
    let result = with_link(&settings.config, move |link| {
        let found = link.client().client().fetch_group_list(Some(&group), timeout);
        match found {
            Ok(found) => {
                Ok(found.groups().first().map_or(InstanceId::Free, |group| inspect(group, &instance)))
            }
            // One broker is unavailable, so its groups are unknown. Rejoining on a guess could fence a live member.
            Err(KafkaError::GroupListFetch(Code::Partial)) => Ok(InstanceId::Taken),
            Err(error) => Err(broker_error(&link.address(), &group, "describe the group", error)),
        }
    });
    result.await.unwrap_or_else(|error| {
        tracing::debug!(%error, "failed to check whether the group.instance.id is in use");
        InstanceId::Unknown
    })
}

fn inspect(group: &GroupInfo, instance: &str) -> InstanceId {
    match (group.members().iter().any(|member| has_instance_id(member.id(), instance)), group.state()) {
        (true, "Stable") => InstanceId::Taken,
        (true, _) => InstanceId::Unknown,
        (false, _) => InstanceId::Free,
    }
}

/// The group description omits instance ids, but member ids are derived from them.
fn has_instance_id(member: &str, instance: &str) -> bool {
    member.strip_prefix(instance).is_some_and(|rest| rest.len() == SUFFIX_LEN && rest.starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_id_matches_only_its_own_member_id() {
        let id = |name: &str| format!("{name}-0b7a6f4e-5d0e-4c53-a9b1-3f1c8f0c5a11");
        assert!(has_instance_id(&id("one"), "one"));
        assert!(has_instance_id(&id("one-two"), "one-two"));
        assert!(!has_instance_id(&id("one-two"), "one"), "another instance id has the same prefix");
        assert!(!has_instance_id(&id("one"), "one-two"));
        assert!(!has_instance_id(&id("someone"), "one"));
        assert!(!has_instance_id("one", "one") && !has_instance_id("", "one"));
    }
}

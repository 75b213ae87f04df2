//! A new client in the place of one that is of no use any more, and first of all what a static member does that was fenced.
//!
//! The group knows a static member's name under one membership at a time, and fences who speaks under another. That is
//! right when a second process has the name, and the first has to end. But the group's newest membership may be one that
//! nobody knows: a request to join of our own, sent before a connection broke, that was carried out late or whose answer
//! was lost; or an older one that a killed broker goes back to. To the client all are one, and it is done for good.
//!
//! So it is looked at who answers to the name. A membership that nobody keeps up ends with its session: then the name is
//! free, and the source joins as a new member. One that outlives a session is kept up by somebody, who then stays. The one
//! that was fenced never takes the name from who has it, so two processes do not fence each other in turn.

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
use crate::topology;

/// Between two looks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What a broker that is at work may add to a session.
const SESSION_MARGIN: Duration = Duration::from_secs(2);

/// A `-` and a UUID: what the group's coordinator writes behind a static member's name.
const SUFFIX_LEN: usize = 37;

/// Joins anew as soon as nobody has the name, or says why that is not to be.
///
/// # Cancel safety
/// A dropped future leaves the group alone.
pub(crate) async fn after_fencing(
    previous: Membership,
    settings: SourceSettings,
    instance: String,
    signal: Signal,
    reason: String,
) -> Result<Membership, String> {
    previous.abandon().await;
    signal.set_down(format!("{reason}; joining again if nobody else has it"));
    let timeout = settings.config.session_timeout + SESSION_MARGIN;
    let mut held_since = None;
    loop {
        sleep(POLL_INTERVAL).await;
        match instance_id_state(&settings, &instance).await {
            InstanceId::Free => {
                tracing::warn!(
                    topic = settings.topics.source(),
                    instance,
                    "fenced by nobody; joining the group again"
                );
                return Ok(join(&settings, &signal).await);
            }
            InstanceId::Taken => {
                let since = *held_since.get_or_insert_with(Instant::now);
                if since.elapsed() > timeout {
                    tracing::error!(
                        topic = settings.topics.source(),
                        instance,
                        "another process has the name: the source ends"
                    );
                    signal.set_down(reason.clone());
                    return Err(reason);
                }
            }
            // The sessions begin anew when this is over.
            InstanceId::Unknown => held_since = None,
        }
    }
}

/// Joins with a new client in the place of one that is stuck.
///
/// # Cancel safety
/// As [`after_fencing`].
pub(crate) async fn replace_client(
    previous: Membership,
    settings: SourceSettings,
    signal: Signal,
) -> Membership {
    if let Err(error) = previous.close().await {
        tracing::debug!(%error, "the client that is replaced did not end well");
    }
    join(&settings, &signal).await
}

/// Joins with a new client. Tries until it can be begun: it could once.
///
/// # Cancel safety
/// As [`after_fencing`].
pub(crate) async fn join(settings: &SourceSettings, signal: &Signal) -> Membership {
    loop {
        // Of the others the check tells. Messages that did not fail need not wait for them.
        let exists = topology::exists(&settings.config, settings.topics.source()).await;
        match exists.and_then(|()| Membership::open(settings, signal.clone())) {
            Ok(membership) => return membership,
            Err(error) => {
                tracing::debug!(%error, "the group is not joined again yet");
                signal.set_down(format!("the group cannot be joined again: {error}"));
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Who has a static member's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstanceId {
    Free,
    Taken,
    /// The group is changing hands, or does not answer.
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
            // A broker of several is away, so its groups are not known. Nobody is fenced on a guess.
            Err(KafkaError::GroupListFetch(Code::Partial)) => Ok(InstanceId::Taken),
            Err(error) => Err(broker_error(&link.address(), &group, "look at the group", error)),
        }
    });
    result.await.unwrap_or_else(|error| {
        tracing::debug!(%error, "it cannot be seen who has the name");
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

/// The answer about a group does not have the members' names, but the coordinator makes their ids of them.
fn has_instance_id(member: &str, instance: &str) -> bool {
    member.strip_prefix(instance).is_some_and(|rest| rest.len() == SUFFIX_LEN && rest.starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_in_the_id_of_its_member_alone() {
        let id = |name: &str| format!("{name}-0b7a6f4e-5d0e-4c53-a9b1-3f1c8f0c5a11");
        assert!(has_instance_id(&id("one"), "one"));
        assert!(has_instance_id(&id("one-two"), "one-two"));
        assert!(!has_instance_id(&id("one-two"), "one"), "another's name begins alike");
        assert!(!has_instance_id(&id("one"), "one-two"));
        assert!(!has_instance_id(&id("someone"), "one"));
        assert!(!has_instance_id("one", "one") && !has_instance_id("", "one"));
    }
}

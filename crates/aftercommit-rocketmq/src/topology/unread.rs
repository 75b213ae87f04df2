//! Finds messages that the broker holds for a subscription's groups in topics that no poll reads.

use aftercommit_core::Finding;
use aftercommit_core::driver::progress::Position;

use super::groups::{Group, switch_to_orderly};
use super::{Admin, Names, Subscribed, group_command, name_server, quoted};
use crate::client::Client;
use crate::config::Config;
use crate::error::ClientError;

const OVERRIDE: &str = "or accept their loss with accept_unread_messages=true in the URL";

/// Returns a finding for each such topic. It is a refusal if consuming would overtake the messages, and unchecked if access is denied.
///
/// `is_orderly` describes the source's group. It is used only if the brokers cannot be queried.
pub(crate) async fn unread(
    client: &Client,
    names: &Names,
    is_orderly: bool,
) -> Result<Vec<Finding>, ClientError> {
    if client.config.accept_unread_messages {
        return Ok(Vec::new());
    }
    let mut findings = Vec::new();
    if let Some(admin) = Admin::new(&client.config) {
        match counted(&client.config, &admin, names).await {
            Err(error) if error.code().is_some() => {
                findings.push(unknown(&format!("consumer group {}", names.source.group), &error));
            }
            result => return result,
        }
    }
    // The proxy reveals only whether a topic exists. The broker creates these when it first stores a message there.
    let dead: Vec<_> = names.used().iter().map(|it| format!("%DLQ%{}", it.group)).collect();
    for topic in dead.into_iter().chain(is_orderly.then(|| redelivery_topic(&names.source, '_'))) {
        match client.route(&topic).await {
            Ok(_) => findings.push(moved(&client.config, &topic, "messages")),
            Err(error) if error.code().is_none() => return Err(error),
            Err(error) if error.is_missing_topic() => {}
            Err(error) => findings.push(unknown(&format!("topic {topic}"), &error)),
        }
    }
    Ok(findings)
}

pub(super) fn unknown(place: &str, error: &ClientError) -> Finding {
    let what =
        format!("it is unknown whether the broker holds messages that aftercommit does not read: {error}");
    Finding::unchecked(
        place,
        what,
        format!("allow access to the group's %DLQ% and %RETRY% topics, {OVERRIDE}"),
    )
}

async fn counted(config: &Config, admin: &Admin, names: &Names) -> Result<Vec<Finding>, ClientError> {
    let (source @ Subscribed { group, .. }, mut findings) = (&names.source, Vec::new());
    // The classic clients, from which the group may be adopted, retry through `%RETRY%GROUP`.
    for (prefix, of) in std::iter::repeat("%DLQ%").zip(names.used()).chain([("%RETRY%", source)]) {
        let held = Subscribed { topic: format!("{prefix}{}", of.group), ..of.clone() };
        if let count @ 1.. = admin.lag(&held).await? {
            findings.push(moved(config, &held.topic, &format!("{count} messages")));
        }
    }
    for master in admin.masters(&source.topic).await? {
        for topic in ['_', '+'].map(|separator| redelivery_topic(source, separator)) {
            let count: u64 =
                admin.redeliveries(&master, &topic, group).await?.iter().map(Position::lag).sum();
            if count > 0 && Group::read(&admin.groups(&master).await?[group]).is_some_and(|it| it.is_orderly)
            {
                let what = format!(
                    "it holds {count} redeliveries, which the group does not read since it became orderly"
                );
                let (revert, switch) =
                    (group_command(config, group, false), switch_to_orderly(config, group));
                let fix = format!("run `{revert}`, {switch}; {OVERRIDE}");
                findings.push(Finding::refuse(format!("topic {topic} on {}", master.name), what, fix));
            }
        }
    }
    Ok(findings)
}

/// The separator is `+` on a broker with `enableRetryTopicV2`.
pub(super) fn redelivery_topic(of: &Subscribed, separator: char) -> String {
    format!("%RETRY%{}{separator}{}", of.group, of.topic)
}

fn moved(config: &Config, topic: &str, messages: &str) -> Finding {
    let what = format!("the broker moved {messages} of the group here, and aftercommit does not read them");
    let fix = format!(
        "list them with `mqadmin printMsg -n {} -t {}`, publish them again and delete this topic, {OVERRIDE}",
        name_server(config),
        quoted(topic)
    );
    Finding::risk(format!("topic {topic}"), what, fix)
}

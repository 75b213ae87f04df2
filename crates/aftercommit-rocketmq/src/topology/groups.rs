//! Keeps the settings of a subscription's groups safe, and the same on every broker.
//!
//! Each broker stores its own settings, and creates a missing group as not orderly, with 16 retries. A proxy in cluster mode
//! reads them from a random broker of the cluster, even from one that does not store the topic.
//!
//! The proxy applies the retry limit before the client sees a message, so a copy could not protect it from crashes. The limit
//! is raised instead.

use aftercommit_core::Finding;
use serde_json::{Value, json};

use super::admin::Master;
use super::{Admin, Names, Subscribed, UNLIMITED_RETRIES, group_command, opt_out};
use crate::client::proto::message_type;
use crate::client::{Client, Route};
use crate::config::Config;
use crate::error::ClientError;

/// RocketMQ's default `retryMaxTimes`.
const DEFAULT_RETRIES: i64 = 16;
/// More restarts than a message is expected to be in flight for.
const SAFE_RETRIES: i64 = 999;
/// The proxy adds one to the limit. At this value that overflows, and it dead-letters every message.
const OVERFLOWING_RETRIES: i64 = i32::MAX as i64;

/// The settings of a group that affect the guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) is_orderly: bool,
    pub(super) retries: i64,
}

impl Group {
    fn has_safe_limit(&self) -> bool {
        (SAFE_RETRIES..OVERFLOWING_RETRIES).contains(&self.retries)
    }

    /// Returns `None` if the group does not exist.
    pub(super) fn read(settings: &Value) -> Option<Self> {
        settings.is_object().then(|| Self {
            is_orderly: settings["consumeMessageOrderly"] == true,
            retries: settings["retryMaxTimes"].as_i64().unwrap_or(DEFAULT_RETRIES),
        })
    }
}

/// The groups of every broker in a subscription's clusters.
pub(super) struct Groups(Vec<(Master, Value)>);

impl Groups {
    pub(super) async fn read(admin: &Admin, names: &Names) -> Result<Self, ClientError> {
        let mut tables = Vec::<(Master, Value)>::new();
        for (master, has_topic) in admin.layout(names).await?.0 {
            if tables.iter().all(|(known, _)| known.name != master.name) {
                match admin.groups(&master).await {
                    Err(error) if !has_topic => {
                        tracing::warn!(%error, "failed to read a broker's consumer groups")
                    }
                    table => tables.push((master, table?)),
                }
            }
        }
        Ok(Self(tables))
    }

    /// A group's settings on each broker that has it.
    pub(super) fn of(&self, group: &str) -> Vec<Group> {
        self.0.iter().filter_map(|(_, table)| Group::read(&table[group])).collect()
    }
}

/// Creates missing groups, raises a low `retryMaxTimes`, and makes a group that is orderly on one broker orderly on all.
///
/// # Errors
/// Fails if the groups cannot be read, or if one cannot be created. The startup check reports a change that failed.
pub(crate) async fn configure_groups(
    client: &Client,
    admin: &Admin,
    names: &Names,
) -> Result<(), ClientError> {
    let groups = Groups::read(admin, names).await?;
    for subscribed @ Subscribed { topic, group, .. } in names.used() {
        let existing = groups.of(group);
        let is_orderly = if existing.is_empty() {
            subscribed.kind == message_type::FIFO || client.route(topic).await?.is_fifo()
        } else {
            existing.iter().any(|it| it.is_orderly)
        };
        for (master, table) in &groups.0 {
            let found = Group::read(&table[group]);
            let kept = found.filter(|it| it.has_safe_limit() || client.config.accept_delivery_limit);
            let retries = kept.map_or(UNLIMITED_RETRIES.into(), |it| it.retries);
            if found == Some(Group { is_orderly, retries }) {
                continue;
            }
            // The request replaces all settings except the attributes, of which it lists only changes.
            let mut settings =
                if found.is_some() { table[group].clone() } else { json!({"groupName": group}) };
            settings["consumeMessageOrderly"] = is_orderly.into();
            settings["retryMaxTimes"] = retries.into();
            settings["attributes"] = json!({});
            let broker = &master.name;
            match (admin.set_group(master, &settings).await, found) {
                (Err(error), _) if existing.is_empty() => return Err(error),
                (Err(error), _) => {
                    tracing::warn!(group, broker, %error, "failed to configure a consumer group")
                }
                (Ok(()), Some(before)) => tracing::warn!(
                    group,
                    broker,
                    ?before,
                    is_orderly,
                    retries,
                    "changed settings of a consumer group that could lose or reorder messages"
                ),
                (Ok(()), None) => {}
            }
        }
    }
    Ok(())
}

/// Checks a group's settings, which are given for each broker.
pub(super) fn check_group(
    config: &Config,
    names: &Names,
    of: &Subscribed,
    route: &Route,
    settings: &[Group],
) -> Vec<Finding> {
    let (group, mut findings) = (&of.group, Vec::new());
    let place = format!("consumer group {group}");
    let is_orderly = settings.iter().any(|it| it.is_orderly);
    let command = group_command(config, group, is_orderly);
    let lowest = settings.iter().filter(|it| !it.has_safe_limit()).map(|it| it.retries).min();
    if let Some(retries) = lowest.filter(|_| !config.accept_delivery_limit) {
        let what = format!(
            "with retryMaxTimes={retries}, consumer restarts can move unprocessed messages to %DLQ%{group}"
        );
        let fix = format!("run `{command}`, or accept the risk with accept_delivery_limit=true in the URL");
        // In an orderly group, later messages would overtake the moved one. A consumer that may read only its source
        // cannot detect the move.
        let finding = if is_orderly
            || !names.has_failures_at_broker
            || !(DEFAULT_RETRIES..SAFE_RETRIES).contains(&retries)
        {
            Finding::refuse
        } else {
            Finding::risk
        };
        findings.push(finding(&place, what, fix));
    }
    let requires_order = of.kind == message_type::FIFO;
    if is_orderly && !settings.iter().all(|it| it.is_orderly) {
        let what = "it is orderly on only some brokers, so it receives messages out of order";
        findings.push(Finding::refuse(&place, what, format!("run `{command}`")));
    } else if !is_orderly && (requires_order || route.is_fifo()) {
        let what = "it is not orderly, so it receives the messages of a key out of order";
        let switch = switch_to_orderly(config, group);
        findings.push(if requires_order {
            Finding::refuse(&place, what, format!("{switch}; {}", opt_out(config)))
        } else {
            Finding::warn(&place, what, switch)
        });
    }
    findings
}

/// An orderly group does not read the redeliveries from before the switch, so there must be none.
pub(super) fn switch_to_orderly(config: &Config, group: &str) -> String {
    format!(
        "pause the producers, consume unordered and without fifo=true until no message is waiting or in flight, and only then run `{}`",
        group_command(config, group, true)
    )
}

#[cfg(test)]
mod tests {
    use aftercommit_core::Severity::{self, Refuse, Warn};
    use aftercommit_core::Subscription;
    use message_type::{FIFO, NORMAL};

    use super::*;

    fn severity(query: &str, kind: i32, settings: &[(bool, i64)]) -> Option<Severity> {
        let config = Config::new(&format!("rocketmq://?{query}")).unwrap();
        let names = Names::new(&config, &Subscription::new("c", "t").unwrap().failures_at_broker()).unwrap();
        let settings: Vec<_> =
            settings.iter().map(|&(is_orderly, retries)| Group { is_orderly, retries }).collect();
        let route = Route { types: vec![kind], brokers: Vec::new() };
        check_group(&config, &names, &names.source, &route, &settings)
            .iter()
            .map(|found| found.severity)
            .max()
    }

    #[test]
    fn lowest_delivery_limit_of_any_broker_is_reported() {
        let of = |is_orderly, retries| severity("", NORMAL, &[(is_orderly, 5000), (is_orderly, retries)]);
        assert_eq!([15, 16, 999].map(|retries| of(false, retries)), [Some(Refuse), Some(Warn), None]);
        assert_eq!(of(false, i32::MAX.into()), Some(Refuse));
        assert_eq!([998, 999].map(|retries| of(true, retries)), [Some(Refuse), None]);
        assert_eq!(severity("accept_delivery_limit=true", FIFO, &[(true, 0)]), None);
    }

    #[test]
    fn default_delivery_limit_is_refused_with_failures_in_the_database() {
        let config = Config::new("rocketmq://").unwrap();
        let names = Names::new(&config, &Subscription::new("c", "t").unwrap().unordered()).unwrap();
        let route = Route { types: vec![NORMAL], brokers: Vec::new() };
        let group = Group { is_orderly: false, retries: DEFAULT_RETRIES };
        assert_eq!(check_group(&config, &names, &names.source, &route, &[group])[0].severity, Refuse);
    }

    #[test]
    fn non_orderly_group_of_a_default_subscription_is_refused_with_both_choices() {
        let config = Config::new("rocketmq://").unwrap();
        let names = Names::new(&config, &Subscription::new("c", "t").unwrap()).unwrap();
        let route = Route { types: vec![FIFO], brokers: Vec::new() };
        let group = Group { is_orderly: false, retries: SAFE_RETRIES };
        let findings = check_group(&config, &names, &names.source, &route, &[group]);
        let [finding] = &findings[..] else { panic!("{findings:?}") };
        assert_eq!(finding.severity, Refuse);
        assert!(finding.fix().contains("-o true") && finding.fix().contains("unordered = true"), "{finding}");
    }

    #[test]
    fn non_orderly_group_is_refused_if_order_was_requested() {
        assert_eq!(severity("", FIFO, &[(false, 999)]), Some(Warn));
        assert_eq!(severity("fifo=true", FIFO, &[(false, 999)]), Some(Refuse));
        assert_eq!(severity("", FIFO, &[(true, 999), (false, 999)]), Some(Refuse));
    }
}

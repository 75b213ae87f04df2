//! The second step of a start, which compares a subscription with its record and completes that.

use std::sync::Arc;

use aftercommit_core::driver::chain;
use aftercommit_core::history::{Log, Partition};
use aftercommit_core::{
    Broker, BrokerError, ConfigError, ConsumerName, History, IdPolicy, IdSource, KeyOrder, MissingId,
    RouteSummary, Subscription,
};

use super::announce::{Announcement, Extent};
use super::replacement::replaced_queues;
use super::{Deployment, Stage, changes};
use crate::consumer::AnyConsumer;
use crate::control::ConsumerControl;
use crate::dead_letters::stored::retry_conflicts;
use crate::environment;
use crate::error::ConsumerError;
use crate::retention::Pruning;
use crate::settings::Settings;

/// The records of one call of [`Consumer::start_all`](crate::Consumer::start_all).
pub(crate) struct Startup {
    control: Arc<dyn ConsumerControl>,
    announcement: Announcement,
    /// Those that differ from the stored ones.
    changed: Vec<Deployment>,
}

/// What a consumer adds to the record of its subscription.
pub(crate) struct Details<'a> {
    pub(crate) routes: &'a [RouteSummary],
    /// Whether the inbox shows a message that it has handled.
    pub(crate) has_inbox: bool,
    pub(crate) settings: &'a Settings,
    pub(crate) retention: Option<std::time::Duration>,
}

impl Startup {
    pub(crate) async fn begin(
        consumer: &AnyConsumer,
        broker: &dyn Broker,
        subscriptions: &[Subscription],
    ) -> Result<Self, ConsumerError> {
        let announcement = Announcement::of(&*consumer.store, broker, subscriptions, Extent::Some).await?;
        replaced_queues(&announcement.records, subscriptions, &broker.identity(), None)?;
        Ok(Self { control: consumer.store.consumer_control(), announcement, changed: Vec::new() })
    }

    /// Returns the new name of a renamed consumer, if that has an inbox of its own because it was first deployed as a new consumer.
    pub(crate) fn second_inbox(&self, subscription: &Subscription) -> Option<ConsumerName> {
        let consumer = subscription.consumer.as_str();
        let records = &self.announcement.records;
        // The record has the new name after a rollback too.
        let is_new_name = |name: &str| {
            name == subscription.name().as_str()
                || records.iter().any(|it| it.consumer == consumer && it.has_name(name))
        };
        let mut successors =
            records.iter().filter(|it| it.has_run() && it.possible_originals.contains(consumer));
        let name = &successors.find(|record| is_new_name(&record.consumer))?.consumer;
        tracing::warn!(
            "{name} has also run with an inbox of its own, so a message in either inbox counts as handled; once {consumer}'s backlog \
             is drained, run `aftercommit consumer retire` for {name}"
        );
        ConsumerName::new(name).ok()
    }

    /// Returns the name of the first queue that the subscription's source has replaced.
    pub(crate) fn original_source(&self, subscription: &Subscription, broker: &dyn Broker) -> Option<String> {
        let records = &self.announcement.records;
        records.iter().find(|it| it.is_of(subscription, broker.product()))?.original_source.clone()
    }

    /// Refuses or logs what has changed, and gives a new consumer its start position. `index` is the subscription's in [`begin`](Self::begin).
    pub(crate) async fn compare(
        &mut self,
        broker: &dyn Broker,
        (index, subscription): (usize, &Subscription),
        details: Details<'_>,
    ) -> Result<(), ConsumerError> {
        let Announcement { records, histories } = &mut self.announcement;
        let before = records.iter().find(|record| record.is_of(subscription, broker.product()));
        // A late instance must not restore the record that another has retired.
        let Some(before) = before.filter(|_| !subscription.is_draining) else { return Ok(()) };
        let Settings { former_ids, former_id_function, .. } = details.settings;
        let former_ids = former_ids
            .as_ref()
            .map(|policy| former_id_function.clone().unwrap_or_else(|| describe_ids(policy)));
        let mut now = started(before, broker, subscription, &details);
        let name = subscription.name().as_str();
        if details.has_inbox {
            changes::check_ids(name, before, &now, former_ids.as_deref())?;
            changes::check_types(name, before, &now, details.routes)?;
        }
        let same_inbox = records.iter().filter(|record| record.consumer == now.consumer && record.has_run());
        let sources = Vec::from_iter(same_inbox.chain([before]).map(Deployment::describe_source));
        now.consumer_sources.extend(sources);
        if before.stage == Stage::Announced {
            let history = match histories[index].take() {
                Some(history) => Ok(history),
                None => broker.history(subscription).await,
            };
            now.is_queue = history.as_ref().ok().map(|history| matches!(history, History::None));
            now.skips_history &= subscription.starts_at_new_messages;
            begin(&*self.control, broker, subscription, history, &mut now).await?;
        }
        let is_looked_up = |ids: &String| *ids == now.ids || Some(ids) == former_ids.as_ref();
        if !now.earlier_ids.iter().all(is_looked_up) {
            let reason =
                "its id policy has changed, so its inbox does not show which messages it has handled";
            now.rebuild_obstacle.get_or_insert_with(|| reason.to_owned());
        }
        if now.has_second_inbox {
            let reason =
                "it has also run with another inbox, so its own does not show which messages it has handled";
            now.rebuild_obstacle.get_or_insert_with(|| reason.to_owned());
        }
        for warning in changes::warnings(name, before, &now) {
            tracing::warn!("{warning}");
        }
        if now != *before {
            self.changed.push(now);
        }
        Ok(())
    }

    /// Stores the records. It must precede the first message, because a consumer that stayed announced would skip to the end again.
    pub(crate) async fn finish(self) -> Result<(), ConsumerError> {
        if self.changed.is_empty() {
            return Ok(());
        }
        // Read again, because running instances change the wiring while a source is being opened.
        let latest = self.control.deployments().await?;
        for mut record in self.changed {
            let has_same_key = |it: &&Deployment| {
                it.consumer == record.consumer && it.broker == record.broker && it.source == record.source
            };
            if let Some(before) = latest.iter().find(has_same_key) {
                record.wiring = before.wiring.clone();
                record.wiring.dropped_bindings.extend(before.bindings.iter().cloned());
                record.wiring.dropped_bindings.retain(|binding| !record.bindings.contains(binding));
            }
            retry_conflicts(|| self.control.replace_deployment(&record)).await?;
        }
        Ok(())
    }
}

/// Returns the record of this start. What concerns the consumer's past carries over.
fn started(
    before: &Deployment,
    broker: &dyn Broker,
    subscription: &Subscription,
    details: &Details<'_>,
) -> Deployment {
    let functions = details.routes.iter().flat_map(|route| &route.functions);
    let mut now = Deployment {
        stage: Stage::Started,
        names: before.names.clone(),
        possible_originals: before.possible_originals.clone(),
        is_confirmed_new: subscription.is_confirmed_new,
        handler_id: subscription.handler_id.clone(),
        wiring: before.wiring.clone(),
        lacks_heartbeats: !details.settings.operator_control,
        skips_history: before.skips_history,
        first_messages: before.first_messages.clone(),
        earlier_ids: before.earlier_ids.clone(),
        replaced_ids: before.replaced_ids.clone(),
        type_rules: before.type_rules.iter().chain(&details.settings.type_rule).cloned().collect(),
        source_id: before.source_id.clone(),
        is_queue: before.is_queue,
        original_source: before.original_source.clone(),
        consumer_sources: before.consumer_sources.clone(),
        retention: details.retention,
        rebuild_obstacle: details.settings.rebuild_obstacle.clone(),
        stores_failures: !subscription.has_failures_at_broker(),
        is_ordered: subscription.requires_order,
        is_ordered_by_key: subscription.order() == KeyOrder::ByKey,
        orders_keyless: details.settings.orders_keyless(),
        prunes: details.settings.pruning != Pruning::Disabled,
        has_strict_defaults: true,
        allowed_settings: subscription.allowed_settings.clone(),
        blocks_keys: subscription.retry.blocks_keys(),
        retry_tiers: subscription.retry.tiers(),
        prefetch: subscription.prefetch,
        checks_broker_retention: subscription.inbox_retention.is_some(),
        ids: details.settings.id_function.clone().unwrap_or_else(|| describe_ids(&details.settings.ids)),
        has_second_inbox: before.has_second_inbox || details.settings.second_inbox.is_some(),
        crates: functions.filter_map(|path| path.split("::").next()).map(str::to_owned).collect(),
        ..Deployment::announced(subscription, &broker.identity())
    };
    if *subscription.name() != subscription.consumer {
        now.names.insert(subscription.name().to_string());
    }
    if subscription.is_confirmed_new {
        now.possible_originals.clear();
    }
    if before.stage == Stage::Started && before.ids != now.ids {
        now.earlier_ids.insert(before.ids.clone());
        let replaced_at = environment::now_utc().unix_timestamp();
        now.replaced_ids = details.has_inbox.then(|| (before.ids.clone(), replaced_at));
    }
    now
}

/// Databases store the result, so it must not change.
fn describe_ids(policy: &IdPolicy) -> String {
    match &policy.source {
        IdSource::Native => "their native ids".to_owned(),
        IdSource::CloudEvents => "their CloudEvents ids".to_owned(),
        IdSource::Position => "their positions".to_owned(),
        IdSource::Fields(fields) => format!("the fields {fields:?}"),
        _ => "a function".to_owned(),
    }
}

/// Why a consumer with these settings must not be rebuilt.
pub(crate) fn rebuild_obstacle(consumer: &AnyConsumer) -> Option<String> {
    let settings = &consumer.settings;
    let reason = if consumer.mode.is_leased() {
        "it has a lease handler, whose calls would be repeated"
    } else if settings.ids.missing == MissingId::GENERATE {
        "it generates ids, so its inbox does not show which messages it has handled"
    } else if !settings.operator_control {
        "operators cannot pause it; enable Consumer::operator_control"
    } else {
        return settings.rebuild_obstacle.clone();
    };
    Some(reason.to_owned())
}

/// The first start of a subscription: says whether it gets the source's history, and skips that if it should.
async fn begin(
    control: &dyn ConsumerControl,
    broker: &dyn Broker,
    subscription: &Subscription,
    history: Result<History, BrokerError>,
    record: &mut Deployment,
) -> Result<(), ConsumerError> {
    let name = subscription.name();
    let source = &subscription.source;
    let history = match history {
        Err(error) if !record.skips_history => History::Unknown(chain(&error)),
        history => history?,
    };
    match history {
        History::None => {
            record.skips_history = false;
            tracing::info!(
                "{name} is new on {source}, a queue without history: it gets only what was published since the queue was declared"
            );
        }
        History::Log(log) if record.skips_history => skip_history(control, broker, subscription, log).await?,
        History::Log(log) => {
            record.first_messages = log.partitions.iter().map(|it| (it.name.clone(), it.first)).collect();
            // After a change of broker, the consumer is not new: it continues where its queue ended.
            if record.original_source.is_none() {
                log_history(subscription, &log);
            }
        }
        History::Unknown(reason) if !record.skips_history => {
            tracing::info!(
                "{name} is new on {source}, and it is unknown whether it gets that source's history: {reason}"
            );
        }
        History::Unknown(reason) => return Err(cannot_skip(reason)),
        other => return Err(cannot_skip(format!("the source's history is {other:?}"))),
    }
    Ok(())
}

fn cannot_skip(reason: String) -> ConsumerError {
    ConfigError::Invalid { what: "the start at new messages", reason }.into()
}

fn log_history(subscription: &Subscription, log: &Log) {
    let name = subscription.name();
    let source = &subscription.source;
    let has_position = log.partitions.iter().any(|partition| partition.next > partition.first);
    let start = if has_position {
        "continues at the position that the broker has for it"
    } else {
        "gets the history that the broker keeps, from the oldest message"
    };
    if subscription.starts_at_new_messages {
        tracing::warn!(
            "{name} is new on {source}, and {start}; start_at_new_messages applies only to a consumer that has never run"
        );
    } else {
        tracing::info!(
            "{name} is new on {source}, and {start}; start_at_new_messages would have skipped that"
        );
    }
}

/// The ends were read before this second reading of the record. While that is still only announced, no instance has handled a message,
/// so the ends precede the consumer's first start however late they are applied.
async fn skip_history(
    control: &dyn ConsumerControl,
    broker: &dyn Broker,
    subscription: &Subscription,
    log: Log,
) -> Result<(), ConsumerError> {
    let has_started = async || {
        let records = control.deployments().await?;
        Ok::<_, ConsumerError>(
            records.iter().any(|it| it.is_of(subscription, broker.product()) && it.has_run()),
        )
    };
    let at_end = |mut partition: Partition| {
        partition.next = partition.end;
        partition
    };
    let behind = log.partitions.into_iter().filter(|partition| partition.next < partition.end);
    let ends = Vec::from_iter(behind.map(at_end));
    if !ends.is_empty() && !has_started().await? {
        match broker.seek(subscription, &ends).await {
            // A broker may refuse because another instance has started meanwhile.
            Err(error) if !has_started().await? => return Err(error.into()),
            _ => {}
        }
    }
    tracing::info!(
        "{} is new on {}, and starts at new messages without its history",
        subscription.name(),
        subscription.source
    );
    Ok(())
}

//! Decides whether a rebuild would reproduce a consumer's work, and nothing else.

use aftercommit_core::history::Log;
use aftercommit_core::{Broker, BrokerError, History, Subscription};
use aftercommit_inbox::driver::deployment::{Deployment, Stage};

use super::{Rebuild, RebuildError};
use crate::Admin;

/// A consumer's sources, each of which still has its first message.
pub(super) struct Plan {
    pub(super) sources: Vec<(Subscription, Log)>,
}

impl Plan {
    pub(super) async fn new(
        admin: &Admin,
        broker: &dyn Broker,
        rebuild: &Rebuild,
    ) -> Result<Self, RebuildError> {
        let mut records = admin.control.deployments().await?;
        records.retain(|record| record.consumer == rebuild.consumer.as_str() && record.has_run());
        if rebuild.tables.is_empty() {
            return Err(refused(
                "no table is named, so every effect would be applied twice; name those that it writes",
            ));
        }
        if records.is_empty() {
            return Err(refused(
                "the database has no record of its deployment; start it once with this release",
            ));
        }
        let mut sources = Vec::new();
        for record in &records {
            if let Some(reason) = obstacle(record, &records, broker) {
                return Err(RebuildError::Refused(reason));
            }
            let subscription = record.subscription().map_err(BrokerError::from)?;
            let log =
                whole_log(record, broker.history(&subscription).await?).map_err(RebuildError::Refused)?;
            sources.push((subscription, log));
        }
        if admin.failure_admin.pruned_through(&rebuild.consumer).await?.is_some() {
            return Err(refused(
                "its inbox has been pruned, so it does not show which messages have appended events",
            ));
        }
        Ok(Self { sources })
    }

    /// The maximum number of messages that the sources keep.
    pub(super) fn messages(&self) -> u64 {
        self.sources.iter().map(|(_, log)| log.messages.unwrap_or(u64::MAX)).fold(0, u64::saturating_add)
    }
}

/// The outbox skips only the events that a handler appends through it.
pub(super) async fn check_triggers(admin: &Admin, rebuild: &Rebuild) -> Result<(), RebuildError> {
    if rebuild.allows_triggers {
        return Ok(());
    }
    let reasons = admin.control.appending_triggers(&rebuild.tables).await?;
    if reasons.is_empty() {
        return Ok(());
    }
    Err(RebuildError::Refused(format!(
        "{}; append such events in the handler instead or, if repeating them is harmless, confirm the rebuild with --allow-triggers \
         (in Rust, Rebuild::allows_triggers)",
        reasons.join("; ")
    )))
}

fn refused(reason: &str) -> RebuildError {
    RebuildError::Refused(reason.to_owned())
}

fn obstacle(record: &Deployment, all: &[Deployment], broker: &dyn Broker) -> Option<String> {
    let source = &record.source;
    if record.stage != Stage::Started {
        return Some(format!("its deployment on {source} is not recorded; start it once with this release"));
    }
    if let Some(reason) = &record.rebuild_obstacle {
        return Some(reason.clone());
    }
    if record.broker_identity().differs_from(&broker.identity()) {
        return Some(format!(
            "it reads {source} on {}; use the URL of that broker",
            record.broker_identity()
        ));
    }
    if record.skips_history {
        return Some(format!(
            "it started at new messages, so it would now handle the earlier ones of {source} too"
        ));
    }
    let is_current = |source: &&String| all.iter().any(|other| other.describe_source() == **source);
    let retired = record.consumer_sources.iter().find(|source| !is_current(source))?;
    Some(format!(
        "it has also read {retired}, which is retired, so the effects of those messages would be lost"
    ))
}

/// Returns the log if it has its first message, and otherwise the reason.
fn whole_log(record: &Deployment, history: History) -> Result<Log, String> {
    let source = &record.source;
    let log = match history {
        History::Log(log) => log,
        History::Unknown(reason) => return Err(format!("the history of {source} is unknown: {reason}")),
        _ => return Err(format!("{source} is a queue, which deletes each message once it is acknowledged")),
    };
    if let Some(reason) = &log.missing {
        return Err(format!("{source} may no longer have its first message: {reason}"));
    }
    // Where numbers do not start at 0, only the record shows what the first one was.
    let first_known = |name| record.first_messages.get(name).copied().unwrap_or(0);
    match log.partitions.iter().find(|partition| partition.first > first_known(&partition.name)) {
        Some(partition) => Err(format!(
            "{source} may no longer have its first message: {} does not begin where it did at the consumer's first start",
            partition.name
        )),
        None => Ok(log),
    }
}

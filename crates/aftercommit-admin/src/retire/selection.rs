//! Selects the recorded deployments that a retirement means.

use std::collections::BTreeSet;

use aftercommit_core::{BrokerError, BrokerIdentity};
use aftercommit_inbox::driver::deployment::Deployment;

use super::{Retire, RetireError};

/// Returns at least one of `all`, and only records of this broker.
pub(super) fn select<'a>(
    all: &'a [Deployment],
    retire: &Retire,
    broker: &BrokerIdentity,
) -> Result<Vec<&'a Deployment>, RetireError> {
    let consumer = retire.consumer.as_str();
    let mut records = Vec::from_iter(all.iter().filter(|it| it.consumer == consumer));
    if records.is_empty() {
        return Err(RetireError::Unknown(unknown_consumer(all, consumer)));
    }
    if let Some(source) = &retire.source {
        records = of_source(&records, source)?;
    }
    let (here, elsewhere): (Vec<_>, Vec<_>) =
        records.into_iter().partition(|it| !it.broker_identity().differs_from(broker));
    match elsewhere.first() {
        Some(record) if here.is_empty() => Err(RetireError::Refused(format!(
            "it reads {} on {}, not on {broker}; use the URL of that broker or, if that is gone, run `aftercommit inbox forget`",
            record.source,
            record.broker_identity()
        ))),
        _ => Ok(here),
    }
}

/// Returns the topics that are bound to a source, or else the source itself.
pub(super) fn topics(record: &Deployment) -> Result<BTreeSet<String>, BrokerError> {
    let bindings = record.subscription()?.bindings.into_iter();
    let mut topics = BTreeSet::from_iter(bindings.map(|binding| binding.from));
    if topics.is_empty() {
        topics.insert(record.source.clone());
    }
    Ok(topics)
}

/// A new name does not select the original. A deployment under that name alone has its own record, and once that is retired, the same
/// command would retire the original too.
fn unknown_consumer(all: &[Deployment], name: &str) -> String {
    if let Some(original) = all.iter().find(|it| it.has_name(name)) {
        return format!("{name} is stored under its original name, {}; use that name", original.consumer);
    }
    let others = BTreeSet::from_iter(all.iter().map(|it| it.consumer.as_str()));
    let others = if others.is_empty() { "none".to_owned() } else { Vec::from_iter(others).join(", ") };
    format!(
        "{name} has no recorded source, so it is retired already or has another name; recorded consumers: {others}"
    )
}

fn of_source<'a>(records: &[&'a Deployment], name: &str) -> Result<Vec<&'a Deployment>, RetireError> {
    // A topic selects the queue that is bound to it, unless the name is also that of a source, even a retired one.
    let is_source = records.iter().any(|it| it.source == name || it.has_read(name));
    let is_selected = |it: &&Deployment| if is_source { it.source == name } else { it.reads(name) };
    let selected = Vec::from_iter(records.iter().copied().filter(is_selected));
    if selected.is_empty() {
        let sources = Vec::from_iter(records.iter().map(|it| it.source.as_str())).join(", ");
        return Err(RetireError::Unknown(format!(
            "{name} is no recorded source of this consumer, so it is retired already or has another name; its sources: {sources}"
        )));
    }
    for record in selected.iter().filter(|_| !is_source) {
        if let Some(other) = topics(record)?.into_iter().find(|topic| topic != name) {
            return Err(RetireError::Refused(format!(
                "its queue {} receives {other} too; name that queue to retire both, or remove the binding from the program",
                record.source
            )));
        }
    }
    Ok(selected)
}

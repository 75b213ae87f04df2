//! Reports, pauses and resumes consumers.

use std::collections::{BTreeMap, BTreeSet};

use aftercommit_core::{ConsumerName, FailureStorage, Fault, StoreError};
use aftercommit_inbox::driver::control::facts::Unreadable;
use aftercommit_inbox::driver::control::{Activity, Instance, InstanceState, Pause};

use crate::Admin;
use crate::recording::Recording;
use crate::status::Reports;

/// A consumer's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerReport {
    /// Its name.
    pub name: String,
    /// An operator's pause.
    pub pause: Option<Pause>,
    /// Its instances.
    pub instances: Vec<Instance>,
    /// Its last recorded minutes, sorted by source and time.
    pub activity: Vec<Activity>,
    /// Why its activity is unknown, for example because its table is locked.
    pub activity_error: Option<String>,
}

impl ConsumerReport {
    /// Reports the consumers that have these names or appear in the `reports`, sorted by name.
    ///
    /// # Errors
    /// [`Fault::Schema`] if the instances or the pauses are unknown.
    pub fn all(reports: &Reports, names: Vec<String>) -> Result<Vec<Self>, StoreError> {
        let unknown = |table: &Unreadable| StoreError::new(Fault::Schema, &table.reason);
        let (instances, pauses) =
            (reports.instances.as_ref().map_err(unknown)?, reports.pauses.as_ref().map_err(unknown)?);
        let (activity, mut names) =
            (reports.activity.as_deref().unwrap_or_default(), BTreeSet::from_iter(names));
        names.extend(instances.iter().map(|it| it.consumer.clone()));
        names.extend(pauses.iter().map(|it| it.consumer.clone()));
        names.extend(activity.iter().map(|it| it.consumer.clone()));
        names.extend(reports.sources.iter().flatten().map(|it| it.consumer.clone()));
        let report = |name: String| Self {
            pause: pauses.iter().find(|it| it.consumer == name).cloned(),
            instances: instances.iter().filter(|it| it.consumer == name).cloned().collect(),
            activity: activity.iter().filter(|it| it.consumer == name).cloned().collect(),
            activity_error: reports.activity.as_ref().err().map(|it| it.reason.clone()),
            name,
        };
        Ok(names.into_iter().map(report).collect())
    }

    /// Its instances whose heartbeat is not overdue.
    pub fn responsive_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.iter().filter(|it| it.state != InstanceState::Unresponsive)
    }

    /// The lag of all its sources together, if a responsive instance knows each.
    #[must_use]
    pub fn lag(&self) -> Option<u64> {
        let mut sources = BTreeMap::new();
        for instance in self.responsive_instances() {
            let lag: &mut Option<u64> = sources.entry(&instance.source).or_default();
            *lag = instance.lag.max(*lag);
        }
        sources.into_values().reduce(|sum, lag| Some(sum? + lag?))?
    }

    /// Where each source last kept its retries and dead letters. Empty if no instance has recorded that.
    #[must_use]
    pub fn storages(&self) -> BTreeMap<&str, FailureStorage> {
        self.activity.iter().map(|minute| (minute.source.as_str(), minute.failures)).collect()
    }
}

impl Admin {
    /// Reports every known consumer, sorted by name, in a time that does not depend on the number of messages.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn consumers(&self) -> Result<Vec<ConsumerReport>, StoreError> {
        let (reports, names) = tokio::join!(self.reports(), self.inbox.consumers());
        ConsumerReport::all(&reports?, names?)
    }

    /// [Pauses](aftercommit_inbox::driver::control::ConsumerControl::pause) a consumer, and completes the recording.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails.
    ///
    /// # Cancel safety
    /// As [`Recording::run`].
    pub async fn pause(
        &self,
        consumer: &ConsumerName,
        reason: &str,
        recording: Recording,
    ) -> Result<(), StoreError> {
        recording
            .run(async { self.control.pause(consumer, reason).await.map(|()| recording.set_changed(1)) })
            .await
    }

    /// Resumes a consumer, and completes the recording. Returns `false` if it was not paused.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails.
    ///
    /// # Cancel safety
    /// As [`Recording::run`].
    pub async fn resume(&self, consumer: &ConsumerName, recording: Recording) -> Result<bool, StoreError> {
        let count = |was_paused: &bool| recording.set_changed((*was_paused).into());
        recording.run(async { self.control.resume(consumer).await.inspect(count) }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(instances: &[(&str, InstanceState, Option<u64>)]) -> Option<u64> {
        let instance = |(source, state, lag): &(&str, _, _)| {
            let mut instance = Instance::default();
            (instance.source, instance.state, instance.lag) = ((*source).to_owned(), *state, *lag);
            instance
        };
        ConsumerReport { instances: instances.iter().map(instance).collect(), ..ConsumerReport::default() }
            .lag()
    }

    #[test]
    fn lag_counts_each_source_once_and_is_unknown_rather_than_partial() {
        use InstanceState::{Running, Unresponsive};
        assert_eq!(lag(&[("a", Running, Some(5)), ("a", Running, None), ("b", Running, Some(2))]), Some(7));
        assert_eq!(lag(&[("a", Running, Some(5)), ("a", Unresponsive, Some(900))]), Some(5));
        assert_eq!(lag(&[("a", Running, Some(5)), ("b", Running, None)]), None);
        assert_eq!(lag(&[]), None);
    }
}

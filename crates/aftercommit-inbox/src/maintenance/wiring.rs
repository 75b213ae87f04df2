//! Keeps the record of a subscription's types and bindings current, and removes the bindings that no instance has.
//!
//! An instance that removes a binding marks it in the record first, and lists the instances again afterwards. One that starts is
//! listed first, and reads the record afterwards. So at least one of them notices the other, and declares the binding again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Binding, StoreError};
use tokio::time::Instant;

use super::{Maintenance, SHORT_INTERVAL};
use crate::control::{Instance, InstanceState};
use crate::dead_letters::stored::retry_conflicts;
use crate::deployment::wiring::StoredBinding;
use crate::deployment::{Deployment, Stage};
use crate::error::ConsumerError;

/// How long a binding of the latest start stays without an instance, because that deployment may only be restarting.
const GRACE: Duration = Duration::from_mins(1);

/// The subscription's record, and its other instances.
struct Snapshot {
    record: Deployment,
    others: Vec<Instance>,
}

impl Maintenance {
    /// Follows the instance's first heartbeat. Returns whether a running instance lacks one of its types.
    pub(crate) async fn record_first_wiring(&self) -> Result<bool, ConsumerError> {
        let Some(mut snapshot) = self.read_wiring().await? else { return Ok(false) };
        self.record_own_wiring(&mut snapshot).await?;
        if let Err(error) = self.remove_unused_bindings(&snapshot, false).await {
            tracing::debug!(error = %inert(chain(&error)), "failed to remove a binding at startup");
        }
        let mut running = snapshot.others.iter().filter(|it| it.state != InstanceState::Unresponsive);
        Ok(running.any(|other| !self.wiring.types.is_subset(&other.wiring.types)))
    }

    /// Runs until it is cancelled, or the subscription has ended.
    pub(super) async fn maintain_wiring(self: Arc<Self>) {
        let usual = self.settings.check_every;
        let mut interval = usual.min(SHORT_INTERVAL);
        let mut unused_since = None;
        let mut has_warned = false;
        while self.tick(interval).await {
            let has_foreign_bindings = match self.check_wiring(&mut unused_since).await {
                Ok(has_foreign_bindings) => has_foreign_bindings,
                // The lanes and the source report an unavailable server.
                Err(error) if error.is_retryable() || has_warned => false,
                Err(error) => {
                    has_warned = true;
                    tracing::warn!(error = %inert(chain(&error)), "failed to remove or restore a binding; retrying");
                    false
                }
            };
            interval = if has_foreign_bindings { usual.min(SHORT_INTERVAL) } else { usual };
        }
    }

    /// Returns whether the source has bindings that this instance lacks. `unused_since` concerns those of the latest start.
    async fn check_wiring(&self, unused_since: &mut Option<Instant>) -> Result<bool, ConsumerError> {
        let Some(mut snapshot) = self.read_wiring().await? else { return Ok(false) };
        self.record_own_wiring(&mut snapshot).await?;
        let Snapshot { record, others } = &snapshot;
        if record.bindings.iter().all(|binding| self.is_used(binding, others)) {
            *unused_since = None;
        } else {
            unused_since.get_or_insert_with(Instant::now);
        }
        let is_overdue = unused_since.is_some_and(|since| since.elapsed() >= GRACE);
        self.remove_unused_bindings(&snapshot, is_overdue).await?;
        let mut all = record.bindings.iter().chain(&record.wiring.dropped_bindings);
        Ok(self.removes_bindings() && all.any(|binding| !self.wiring.bindings.contains(binding)))
    }

    /// Returns `None` if there is nothing to maintain.
    async fn read_wiring(&self) -> Result<Option<Snapshot>, StoreError> {
        let has_wiring = !self.wiring.types.is_empty()
            || !self.wiring.bindings.is_empty()
            || !self.ignored_types.is_empty();
        if self.subscription.is_draining || !has_wiring {
            return Ok(None);
        }
        let Some(record) = self.record().await?.filter(|it| it.stage == Stage::Started) else {
            return Ok(None);
        };
        Ok(Some(Snapshot { record, others: self.other_instances().await? }))
    }

    /// Includes the unresponsive ones, which may only have lost the database.
    async fn other_instances(&self) -> Result<Vec<Instance>, StoreError> {
        let mut instances = self.control.instances(Some(&self.subscription.consumer)).await?;
        instances.retain(|it| it.source == self.subscription.source && it.id != self.instance);
        Ok(instances)
    }

    async fn record_own_wiring(&self, snapshot: &mut Snapshot) -> Result<(), ConsumerError> {
        let Snapshot { record, others } = snapshot;
        let own = &self.wiring;
        let mut history = record.wiring.clone();
        let is_retired = |name: &String| {
            self.ignored_types.contains(name) && !others.iter().any(|other| other.wiring.types.contains(name))
        };
        history.types.retain(|name| !is_retired(name));
        history.types.extend(own.types.iter().cloned());
        history.starting_types.retain(|name, _| !is_retired(name) && !own.types.contains(name));
        let has_removed = !history.removed_bindings.is_disjoint(&own.bindings);
        if has_removed && self.settings.declares() {
            self.broker.declare(&self.subscription).await?;
        }
        history.removed_bindings.retain(|binding| !own.bindings.contains(binding));
        history
            .dropped_bindings
            .extend(own.bindings.iter().filter(|it| !record.bindings.contains(it)).cloned());
        if history != record.wiring {
            record.wiring = history;
            retry_conflicts(|| self.control.replace_deployment(record)).await?;
        }
        Ok(())
    }

    /// A subscription without bindings leaves them to an operator, and without heartbeats it is unknown which ones are in use.
    fn removes_bindings(&self) -> bool {
        self.settings.declares() && self.settings.operator_control && !self.wiring.bindings.is_empty()
    }

    fn is_used(&self, binding: &StoredBinding, others: &[Instance]) -> bool {
        self.wiring.bindings.contains(binding)
            || others.iter().any(|other| other.wiring.bindings.contains(binding))
    }

    async fn remove_unused_bindings(
        &self,
        snapshot: &Snapshot,
        with_latest: bool,
    ) -> Result<(), ConsumerError> {
        let Snapshot { record, others } = snapshot;
        let latest = record.bindings.iter().filter(|_| with_latest);
        let candidates = record.wiring.dropped_bindings.iter().chain(latest);
        let unused = BTreeSet::from_iter(candidates.filter(|it| !self.is_used(it, others)).cloned());
        if unused.is_empty() || !self.removes_bindings() {
            return Ok(());
        }
        let mut record = record.clone();
        // The relays then neither require these bindings, nor keep the events that only they would have routed.
        record.bindings.retain(|binding| !unused.contains(binding));
        record.wiring.dropped_bindings.extend(unused.iter().cloned());
        record.wiring.removed_bindings.extend(unused.iter().cloned());
        retry_conflicts(|| self.control.replace_deployment(&record)).await?;
        for (from, key) in &unused {
            let binding = Binding::new(from, key);
            self.broker.unbind(&self.subscription, &binding).await?;
            tracing::info!(
                "removed the binding {} of {}, which no instance has",
                inert(binding),
                record.source
            );
        }
        let others = self.other_instances().await?;
        let needed = Vec::from_iter(unused.iter().filter(|binding| self.is_used(binding, &others)));
        if !needed.is_empty() {
            let mut subscription = self.subscription.clone();
            subscription.bindings.extend(needed.iter().map(|(from, key)| Binding::new(from, key)));
            self.broker.declare(&subscription).await?;
        }
        let Some(mut record) = self.record().await? else { return Ok(()) };
        record
            .wiring
            .dropped_bindings
            .retain(|binding| !unused.contains(binding) || needed.contains(&binding));
        Ok(retry_conflicts(|| self.control.replace_deployment(&record)).await?)
    }
}

//! Decides whether a source is quiet, and which stored messages run again by themselves. docs/guides/outages.md states the rules.
//!
//! On a quiet source, a failure spends an attempt although no success confirms it. That attempt is provisional: its row gets
//! [`Trigger::Traffic`], and repeats the attempt when traffic returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::driver::inert;
use aftercommit_core::{StoreError, Subscription};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::other_routes::OtherRoutes;
use super::poller::MAX_LEASE;
use super::queued_keys::QueuedKeys;
use super::{
    FailureStore, KeyId, LeaseRequest, MissingRoute, PendingReplay, RouteWait, Scope, State, Trigger,
    Unfinished,
};
use crate::consumer::AnyConsumer;
use crate::control::ConsumerControl;
use crate::dead_letters::objection::Objection;
use crate::dead_letters::{DEFAULT_RETENTION, StoredFailures};

/// Bounds a query. Fewer rows than the circuit breaker's threshold wait for traffic, and the next review reads further refused ones.
const MAX_PROVISIONAL: usize = 1000;

/// How many rows one transaction sets aside or restores.
const TOGGLE_ROWS: usize = 200;

pub(crate) struct AutoReplays {
    store: Arc<dyn FailureStore>,
    scope: Scope,
    /// The total of the retry delays.
    retry_time: Duration,
    admin: StoredFailures,
    control: Arc<dyn ConsumerControl>,
    other_routes: Arc<OtherRoutes>,
    /// The rows that wait for traffic, as last read or stored by this instance.
    provisional: Mutex<BTreeMap<i64, (KeyId, State)>>,
    pub(crate) queued_keys: QueuedKeys,
    /// Whether a lane has stored a refused message since the last review.
    has_new_refusal: AtomicBool,
    /// Notified when a lane has stored a row that waits for traffic, or a refused message while the circuit breaker is open.
    pub(crate) stored: Notify,
}

/// A row whose failure no success has confirmed.
pub(super) struct Provisional {
    pub(super) row: PendingReplay,
    /// `None` if it failed before this machine's clock began, and so before any success that the instance knows of.
    pub(super) failed_at: Option<Instant>,
}

/// The rows whose trigger may have occurred.
#[derive(Default)]
pub(super) struct Triggered {
    pub(super) provisional: Vec<Provisional>,
    pub(super) refused: Vec<Provisional>,
    /// The missing routes that this instance has.
    pub(super) routes: Vec<Trigger>,
    /// Those that it lacks too.
    pub(super) other_routes: Vec<Trigger>,
}

impl AutoReplays {
    pub(super) fn new(
        consumer: &AnyConsumer,
        store: &Arc<dyn FailureStore>,
        scope: &Scope,
        subscription: &Subscription,
        other_routes: &Arc<OtherRoutes>,
    ) -> Self {
        let retention = consumer.retention_age().unwrap_or(DEFAULT_RETENTION);
        Self {
            store: Arc::clone(store),
            scope: scope.clone(),
            retry_time: subscription.retry.longest(),
            admin: StoredFailures::of(consumer.store.failure_admin()).retention(retention),
            control: consumer.store.consumer_control(),
            other_routes: Arc::clone(other_routes),
            provisional: Mutex::default(),
            queued_keys: QueuedKeys::default(),
            has_new_refusal: AtomicBool::new(false),
            stored: Notify::new(),
        }
    }

    /// When the latest successful call of any instance began. `own` is the one that this instance knows.
    pub(super) async fn last_success(&self, own: Option<Instant>) -> Option<Instant> {
        let asked_at = Instant::now();
        // The circuit breaker warns if the table cannot be read.
        let age =
            self.control.last_success(&self.scope.consumer, &self.scope.source).await.unwrap_or_default();
        own.max(age.and_then(|age| asked_at.checked_sub(age)))
    }

    /// Whether the source's only unfinished rows are fewer than `threshold` failing ones, and nothing has succeeded since the previous
    /// failure of `row`.
    pub(crate) async fn is_quiet(
        &self,
        row: i64,
        threshold: usize,
        own_success: Option<Instant>,
    ) -> Result<bool, StoreError> {
        let Some(unfinished) = self.few_failing(threshold).await? else { return Ok(false) };
        let read_at = Instant::now();
        let Some(failed_ago) = unfinished.iter().find(|it| it.id == row).and_then(|it| it.failed_ago) else {
            return Ok(false);
        };
        let success = self.last_success(own_success).await;
        Ok(success.is_none_or(|began| began + failed_ago < read_at))
    }

    /// Whether the source is not quiet, and some instance runs one of its rows or is about to.
    pub(crate) async fn is_retrying(&self, threshold: usize) -> Result<bool, StoreError> {
        // A leased key is due when its lease ends.
        let is_due = self.store.pending(&self.scope).await?.next_due.is_some_and(|due| due <= MAX_LEASE);
        Ok(is_due && self.few_failing(threshold).await?.is_none())
    }

    /// Returns the unfinished rows, if all of them are failing, and fewer than `threshold` messages are.
    async fn few_failing(&self, threshold: usize) -> Result<Option<Vec<Unfinished>>, StoreError> {
        let unfinished = self.store.unfinished(&self.scope, threshold).await?;
        let mut failing = BTreeSet::from_iter(unfinished.iter().map(|it| it.id));
        let provisional = self.provisional.lock().clone();
        failing.extend(provisional.iter().filter(|(_, (_, state))| *state == State::Dead).map(|(id, _)| id));
        let has_other_work = unfinished.iter().any(|it| it.state != State::Retrying);
        Ok((!has_other_work && failing.len() < threshold).then_some(unfinished))
    }

    /// Records what a lane has just committed.
    pub(crate) fn record_stored(&self, row: i64, key: KeyId, state: State, trigger: Option<&Trigger>) {
        let mut provisional = self.provisional.lock();
        if trigger == Some(&Trigger::Traffic) {
            provisional.insert(row, (key, state));
            self.stored.notify_one();
        } else {
            provisional.remove(&row);
        }
    }

    /// The keys of the rows that wait for traffic.
    pub(crate) fn provisional_keys(&self) -> BTreeSet<KeyId> {
        self.provisional.lock().values().map(|(key, _)| *key).collect()
    }

    pub(super) fn has_provisional(&self) -> bool {
        !self.provisional.lock().is_empty()
    }

    /// Ensures that the next review reads the rows.
    pub(crate) fn record_refusal(&self) {
        self.has_new_refusal.store(true, Ordering::Release);
    }

    /// Whether this instance knows of rows that the source's last count may have missed.
    pub(super) fn take_expects_rows(&self) -> bool {
        self.has_new_refusal.swap(false, Ordering::AcqRel)
            || self.has_provisional()
            || !self.queued_keys.is_empty()
    }

    /// Reads the triggers. It first sets the rows aside whose route has no running instance, and restores those whose route this
    /// instance has. Cancel safe.
    pub(super) async fn read(&self) -> Result<Triggered, StoreError> {
        let mut triggered = Triggered::default();
        for trigger in self.store.triggers(&self.scope).await? {
            match &trigger {
                Trigger::Traffic => {
                    triggered.provisional = self.read_unconfirmed(trigger, MAX_PROVISIONAL).await?
                }
                Trigger::Refusals => {
                    triggered.refused = self.read_unconfirmed(trigger, MAX_PROVISIONAL).await?
                }
                Trigger::Repair => {}
                Trigger::Route(route) if self.other_routes.has(route) => {
                    let restored = self.restore(route).await?;
                    if !triggered.routes.contains(&restored) {
                        triggered.routes.push(restored);
                    }
                }
                Trigger::Route(route) if route.wait == RouteWait::Rejected => {
                    triggered.other_routes.push(trigger);
                }
                Trigger::Route(route) => self.set_aside_if_withdrawn(route).await?,
            }
        }
        if !self.scope.blocks_keys {
            self.queued_keys.refresh(&*self.store, &self.scope).await?;
        }
        let rows =
            triggered.provisional.iter().map(|Provisional { row, .. }| (row.id, (row.key_id, row.state)));
        *self.provisional.lock() = rows.collect();
        Ok(triggered)
    }

    /// Returns the trigger that the route's rows have once none is set aside.
    async fn restore(&self, route: &MissingRoute) -> Result<Trigger, StoreError> {
        if route.wait != RouteWait::SetAside {
            return Ok(Trigger::Route(route.clone()));
        }
        self.toggle_all(route).await?;
        Ok(Trigger::Route(MissingRoute { wait: RouteWait::Left, ..route.clone() }))
    }

    async fn set_aside_if_withdrawn(&self, route: &MissingRoute) -> Result<(), StoreError> {
        let Some(event_type) = route.event_type.as_deref().filter(|_| route.wait == RouteWait::Left) else {
            return Ok(());
        };
        self.other_routes.refresh().await?;
        if self.other_routes.wait_of(event_type) == Some(RouteWait::Left) {
            return Ok(());
        }
        self.toggle_all(route).await
    }

    async fn toggle_all(&self, route: &MissingRoute) -> Result<(), StoreError> {
        let triggers = [Trigger::Route(route.clone())];
        let mut from = 0;
        loop {
            let rows = self.store.pending_replays(&self.scope, &triggers, from, TOGGLE_ROWS).await?;
            let Some(last) = rows.last() else { return Ok(()) };
            from = last.id + 1;
            self.store.toggle_set_aside(&rows).await?;
        }
    }

    /// Precedes a run, whose first message may have the key of a row that waits for traffic or is set aside. Cancel safe.
    pub(crate) async fn refresh(&self) -> Result<(), StoreError> {
        self.read().await.map(drop)
    }

    pub(super) async fn read_unconfirmed(
        &self,
        trigger: Trigger,
        limit: usize,
    ) -> Result<Vec<Provisional>, StoreError> {
        let rows = self.store.pending_replays(&self.scope, &[trigger], 0, limit).await?;
        let read_at = Instant::now();
        let with_time = |mut row: PendingReplay| {
            // Otherwise traffic would shorten the retry policy. After its total time, messages of the key that never succeed must not
            // keep a retry from ending.
            row.repeats_attempt = row.state == State::Dead || row.stored_ago < self.retry_time;
            Provisional { failed_at: read_at.checked_sub(row.failed_ago), row }
        };
        Ok(rows.into_iter().map(with_time).collect())
    }

    /// Makes the rows of these keys that wait for traffic due, so that the keys' new messages can be stored behind them.
    pub(crate) async fn run_first(&self, keys: &BTreeSet<KeyId>) -> Result<(), StoreError> {
        let rows =
            self.read_unconfirmed(Trigger::Traffic, MAX_PROVISIONAL).await?.into_iter().map(|it| it.row);
        let rows = rows.filter(|row| keys.contains(&row.key_id)).collect();
        let rows = self.remove_kept(rows, &mut BTreeSet::new()).await?;
        if rows.is_empty() {
            return Ok(());
        }
        self.store.replay(&self.scope, &rows, &LeaseRequest::default()).await.map(drop)
    }

    /// Whether this many stored messages are refused, and not yet confirmed as dead letters.
    pub(crate) async fn has_series(&self, threshold: usize) -> Result<bool, StoreError> {
        let triggers = [Trigger::Refusals, Trigger::Repair];
        Ok(self.store.pending_replays(&self.scope, &triggers, 0, threshold).await?.len() >= threshold)
    }

    /// Leaves the dead letters that `dlq replay` would keep to the operator, and returns the other rows. `blocked`
    /// collects the keys of the kept ones, whose later dead letters are kept too.
    pub(super) async fn remove_kept(
        &self,
        mut rows: Vec<PendingReplay>,
        blocked: &mut BTreeSet<KeyId>,
    ) -> Result<Vec<PendingReplay>, StoreError> {
        let dead = Vec::from_iter(rows.iter().filter(|row| row.state == State::Dead).map(|row| row.id));
        if dead.is_empty() {
            return Ok(rows);
        }
        // Those dead letters then have an objection.
        let keep_order = Vec::from_iter(rows.iter().filter(|row| !row.was_left()).cloned());
        let changed = self.store.keep_changed_keys(&self.scope, &keep_order).await?;
        let objections = self.admin.objections(dead).await?;
        let mut kept = Vec::new();
        rows.retain(|row| {
            let is_of_order = |it: &Objection| {
                matches!(it, Objection::Overtaken | Objection::MaybeOvertaken | Objection::Blocked)
            };
            let objection = objections.get(&row.id).filter(|it| !(row.was_left() && is_of_order(it)));
            if objection.is_some_and(|objection| objection.blocks_key()) {
                blocked.insert(row.key_id);
            }
            let is_kept = objection.is_some() || blocked.contains(&row.key_id);
            kept.extend(is_kept.then_some(row.id));
            !is_kept
        });
        let with_trigger = Vec::from_iter(kept.iter().copied().filter(|id| !changed.contains(id)));
        if !with_trigger.is_empty() {
            self.store.remove_triggers(&with_trigger).await?;
        }
        self.report_kept(&kept);
        Ok(rows)
    }

    /// Leaves the dead letters to the operator whose ordering key this instance has changed.
    pub(super) async fn keep_changed_keys(&self, rows: &[PendingReplay]) -> Result<(), StoreError> {
        self.report_kept(&self.store.keep_changed_keys(&self.scope, rows).await?);
        Ok(())
    }

    fn report_kept(&self, kept: &[i64]) {
        let Some(first_position) = kept.first() else { return };
        let Scope { consumer, source, .. } = &self.scope;
        tracing::warn!(
            %consumer, source = %inert(source), dead_letters = kept.len(), first_position,
            "dead letters will not run again by themselves, because a newer message of their key or a copy of them may have been handled; \
             `aftercommit dlq replay --consumer {consumer} --all --dry-run` gives the reasons, and the option that overrides each"
        );
    }
}

//! Leases due keys, passes their rows to the lanes, and renews and releases the leases.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{BoxFuture, Fault, Signal, StoreError};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::TaskTracker;

use super::delivery::{KeyLease, Loaded};
use super::schedule::{IDLE_INTERVAL, MAX_INTERVAL, MIN_INTERVAL};
use super::window::Window;
use super::{KeyId, LeaseRequest, Leased, Limits, Pending, Storage};
use crate::lane::context::Context;
use crate::lease::new_token;
use crate::settings::Sizes;

/// The longest time for which finished keys are collected while the lanes have enough rows.
const MAX_LINGER: Duration = Duration::from_millis(100);

/// How long a frozen instance delays its keys. An early takeover repeats no effect, so this can be shorter than a message's lease.
pub(crate) const MAX_LEASE: Duration = Duration::from_secs(10);

/// The minimum interval of the searches for closed gaps and for ended instances, as a multiple of their duration, which grows with the
/// number of keys.
const SEARCH_IDLE_FACTOR: u32 = 10;

/// The minimum interval of the search for ended instances. It is below [`MAX_INTERVAL`], so that no regular poll skips it.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(400);

/// How often a subscription with failures at the broker checks for its first row.
const INACTIVE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Poller {
    storage: Arc<Storage>,
    context: Arc<Context>,
    /// Down while the table cannot be used.
    pub(crate) health: Signal,
    /// Down while the database does not respond to a poll, which is the only sign of an outage for an idle consumer.
    pub(crate) database: Signal,
    has_missed_poll: bool,
    window: Window,
    loaded: Arc<Loaded>,
    leases: BTreeMap<KeyId, Weak<KeyLease>>,
    /// Keeps what is to be released until a call has succeeded.
    request: LeaseRequest,
    renew_at: Instant,
    early_interval: Duration,
    early_not_before: Instant,
    takeover_not_before: Instant,
}

impl Poller {
    pub(crate) fn new(storage: Arc<Storage>, context: &Arc<Context>, sizes: Sizes) -> Self {
        let health = Signal::up("stored failures");
        Self {
            storage,
            context: Arc::clone(context),
            health,
            database: Signal::up("database"),
            has_missed_poll: false,
            window: Window::new(sizes.lanes, context.settings.max_batch, sizes.prefetch.into()),
            loaded: Arc::default(),
            leases: BTreeMap::new(),
            request: LeaseRequest {
                owner: new_token(),
                duration: context.settings.lease.clamp(MAX_LINGER, MAX_LEASE),
                limits: Limits { is_serial: sizes.lanes == 1, ..Limits::default() },
                ..LeaseRequest::default()
            },
            renew_at: Instant::now(),
            early_interval: MIN_INTERVAL,
            early_not_before: Instant::now(),
            takeover_not_before: Instant::now(),
        }
    }

    /// Loads rows until the run stops. Keeps the leases until the lanes have ended, and then releases them.
    pub(crate) fn run(mut self, lanes: TaskTracker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if self.context.stop.clone().run_until_cancelled(self.wait_for_first_row()).await.is_none() {
                return;
            }
            let mut has_failed = false;
            while !lanes.is_empty() {
                self.storage.schedule.next.send_replace(None);
                let result = self.poll(self.context.stop.is_cancelled()).await;
                match &result {
                    Ok(()) => self.health.set_up(),
                    // One dead connection or conflict is not yet an outage.
                    Err(error) if has_failed => self.report(error),
                    Err(_) => {}
                }
                has_failed = result.is_err();
                self.storage.schedule.poll_by(self.next_regular_poll(has_failed));
                tokio::select! {
                    biased;
                    () = self.wait() => {}
                    () = lanes.wait() => {}
                }
            }
            self.collect_finished();
            self.request.release.extend(std::mem::take(&mut self.leases).into_keys());
            if !self.request.release.is_empty()
                && let Err(error) = self.lease(self.no_room()).await
            {
                self.report(&error);
            }
        })
    }

    fn next_regular_poll(&self, has_failed: bool) -> Instant {
        let settings = &self.context.settings;
        let now = Instant::now();
        let next = if self.leases.is_empty() {
            settings.ticks.next(if has_failed { MAX_INTERVAL } else { IDLE_INTERVAL })
        } else {
            now + (self.request.duration / 3).min(MAX_INTERVAL)
        };
        now + (next - now).min(settings.max_poll_interval).max(MIN_INTERVAL)
    }

    /// Apart from an outage, it ignores errors, which the lanes report if they affect a message.
    async fn wait_for_first_row(&mut self) {
        while !self.storage.expects_rows && !self.pending().await.is_ok_and(|it| it.next_due.is_some()) {
            sleep_until(self.context.settings.ticks.next(INACTIVE_INTERVAL)).await;
        }
    }

    async fn pending(&mut self) -> Result<Pending, StoreError> {
        let pending = self.storage.store.pending(&self.storage.scope).await;
        let outage = pending.as_ref().err().filter(|error| error.fault() == Fault::Unavailable);
        match outage {
            // One dead connection is not yet an outage.
            Some(error) if self.has_missed_poll => self.database.set_down(chain(error)),
            Some(_) => {}
            None => self.database.set_up(),
        }
        self.has_missed_poll = outage.is_some();
        pending
    }

    fn report(&self, error: &StoreError) {
        let reason = chain(error);
        if self.health.is_up() {
            tracing::warn!(consumer = %self.storage.scope.consumer, error = %inert(&reason), "failed to lease stored messages; they are delayed");
        }
        self.health.set_down(reason);
    }

    async fn wait(&self) {
        let mut next = self.storage.schedule.next.subscribe();
        loop {
            let Some(at) = *next.borrow_and_update() else { return };
            tokio::select! {
                biased;
                () = sleep_until(at) => return,
                _ = next.changed() => {}
                () = self.loaded.changed.notified() => {
                    // Leasing many keys costs little more than leasing one.
                    if self.room().rows > 0 && self.window.is_low(self.loaded.rows.load(Ordering::Acquire), self.unfinished_keys()) {
                        return;
                    }
                    self.storage.schedule.poll_within(MAX_LINGER);
                }
            }
        }
    }

    async fn poll(&mut self, is_stopping: bool) -> Result<(), StoreError> {
        let storage = Arc::clone(&self.storage);
        let pending = self.pending().await?;
        let is_woken = pending.has_early && self.wake_early().await?;
        // A leased key is due when its lease ends.
        let may_have_leases = !is_stopping && pending.next_due.is_some_and(|due| due <= MAX_LEASE);
        let is_released = may_have_leases && self.release_abandoned().await;
        let is_due = is_woken || is_released || pending.next_due.is_some_and(|due| due.is_zero());
        self.window.record(self.loaded.settled.swap(0, Ordering::AcqRel));
        // An automatic replay follows the release of the finished keys, and gets the room before a backlog does.
        let has_replay = !is_stopping && storage.schedule.replay.lock().is_some();
        let limits = if is_stopping || has_replay { self.no_room() } else { self.room() };
        self.collect_finished();
        self.request.renew = !self.leases.is_empty() && Instant::now() >= self.renew_at;
        let mut next_due = pending.next_due;
        let may_load = is_due && limits.rows > 0;
        let must_update_leases = self.request.renew || !self.request.release.is_empty();
        if may_load || must_update_leases {
            self.lease(limits).await?;
            // A released key may be due at any time.
            next_due = Some(Duration::ZERO);
        }
        if has_replay {
            self.replay().await?;
        }
        let is_busy = is_stopping || !self.leases.is_empty();
        if let Some(next_due) = next_due {
            storage.schedule.poll_within(if is_busy { next_due.max(MAX_LINGER) } else { next_due });
        }
        Ok(())
    }

    /// Loads the rows that the [review](super::review) has found, once there is room.
    async fn replay(&mut self) -> Result<(), StoreError> {
        let storage = Arc::clone(&self.storage);
        let limits = self.room();
        let room = limits.rows.min(limits.keys);
        let wanted = storage.schedule.replay.lock().take_if(|_| room > 0);
        let Some(mut wanted) = wanted else { return Ok(()) };
        let mut bytes = 0;
        let fitting = wanted.rows.iter().take(room).take_while(|row| {
            let has_room = bytes < limits.bytes;
            bytes += row.size;
            has_room
        });
        let count = fitting.count();
        wanted.rows.truncate(count);
        let request = LeaseRequest {
            owner: self.request.owner.clone(),
            duration: self.request.duration,
            limits: Limits {
                keys: count,
                rows: count,
                rows_per_key: count,
                bytes: usize::MAX,
                is_serial: false,
            },
            ..LeaseRequest::default()
        };
        let began = Instant::now();
        let mut leased = storage.store.replay(&storage.scope, &wanted.rows, &request).await?;
        if self.leases.is_empty() {
            self.renew_at = began + self.request.duration / 3;
        }
        for row in &mut leased.rows {
            row.follows_success = wanted.rows.iter().any(|it| it.id == row.id && it.follows_success);
        }
        let loaded = leased.rows.len();
        self.deliver(leased).await?;
        // The review has ended if the run is stopping.
        let _ = wanted.loaded.send(loaded);
        Ok(())
    }

    async fn wake_early(&mut self) -> Result<bool, StoreError> {
        let (Storage { store, scope, schedule, .. }, began) = (&*self.storage, Instant::now());
        let mut is_woken = false;
        if began >= self.early_not_before {
            is_woken = store.wake_early(scope).await?;
            self.early_not_before = began + (began.elapsed() * SEARCH_IDLE_FACTOR).min(MAX_LEASE);
            let is_active = schedule.has_new_gap.swap(false, Ordering::AcqRel) || is_woken;
            self.early_interval =
                if is_active { MIN_INTERVAL } else { (self.early_interval * 2).min(MAX_INTERVAL) };
        }
        schedule.poll_within(self.early_interval.max(self.early_not_before - Instant::now()));
        Ok(is_woken)
    }

    /// Returns whether keys of an instance that has ended are due now.
    async fn release_abandoned(&mut self) -> bool {
        let began = Instant::now();
        if began < self.takeover_not_before {
            return false;
        }
        let released = self.storage.store.release_abandoned(&self.storage.scope, MAX_LEASE).await;
        self.takeover_not_before =
            began + (began.elapsed() * SEARCH_IDLE_FACTOR).clamp(TAKEOVER_INTERVAL, MAX_LEASE);
        // The other calls report an unavailable database, and the leases expire in any case.
        released.unwrap_or_else(|error| {
            tracing::debug!(error = %inert(chain(&error)), "failed to look for instances that have ended");
            false
        })
    }

    fn room(&self) -> Limits {
        let rows = self.loaded.rows.load(Ordering::Acquire);
        let bytes = self.loaded.bytes.load(Ordering::Acquire);
        let keys = self.unfinished_keys();
        let is_serial = self.request.limits.is_serial;
        let is_full = bytes >= self.storage.max_bytes || keys >= self.window.keys();
        // One lane keeps the order across keys, so all keys must be released before the next rows are chosen.
        let awaits_release = is_serial && keys > 0;
        if is_full || awaits_release {
            return self.no_room();
        }
        let rows = self.window.room(rows, keys);
        Limits {
            // One lane's rows may all belong to different keys, which must be known to order them.
            keys: if is_serial { rows } else { rows.min(self.window.keys() - keys) },
            rows,
            rows_per_key: self.window.rows_per_key(),
            bytes: self.storage.max_bytes - bytes,
            is_serial,
        }
    }

    fn unfinished_keys(&self) -> usize {
        self.leases.len().saturating_sub(self.loaded.finished.lock().keys.len())
    }

    const fn no_room(&self) -> Limits {
        Limits { keys: 0, rows: 0, ..self.request.limits }
    }

    fn collect_finished(&mut self) {
        let mut finished = std::mem::take(&mut *self.loaded.finished.lock());
        for key in &finished.keys {
            self.leases.remove(key);
        }
        self.request.release.append(&mut finished.keys);
        self.request.handled.append(&mut finished.handled);
    }

    async fn lease(&mut self, limits: Limits) -> Result<(), StoreError> {
        self.request.keep = self.leases.keys().copied().collect();
        self.request.limits = limits;
        let began = Instant::now();
        let leased = self.storage.store.lease(&self.storage.scope, &self.request).await?;
        if self.request.renew || self.leases.is_empty() {
            self.renew_at = began + self.request.duration / 3;
        }
        self.request.release.clear();
        self.request.handled.clear();
        if let Some(last) = leased.keys.last() {
            self.request.last_partition = last.partition;
        }
        leased.lost.iter().filter_map(|key| self.leases.get(key)?.upgrade()).for_each(|lease| lease.lose());
        self.deliver(leased).await
    }

    async fn deliver(&mut self, leased: Leased) -> Result<(), StoreError> {
        let acquired: BTreeMap<_, _> =
            leased.keys.iter().map(|key| (key.id, KeyLease::new(*key, Arc::clone(&self.loaded)))).collect();
        self.leases.extend(acquired.iter().map(|(key, lease)| (*key, Arc::downgrade(lease))));
        let deliveries = Vec::from_iter(
            leased.rows.into_iter().filter_map(|row| Some(acquired.get(&row.key_id)?.deliver(row))),
        );
        if !deliveries.is_empty()
            && let Err(reason) = self.context.settings.hooks.load(&deliveries).await
        {
            // Dropping the deliveries releases their keys, which are then leased again at once.
            tokio::time::sleep(MAX_INTERVAL).await;
            return Err(StoreError::new(Fault::Unavailable, reason));
        }
        deliveries.iter().for_each(|delivery| self.context.metrics.received(delivery));
        self.context.dispatch.push(deliveries);
        Ok(())
    }
}

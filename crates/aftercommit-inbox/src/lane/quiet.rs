//! A lane's steps for the messages that fail on a quiet source; see [`auto_replays`](crate::failures::auto_replays).

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_core::Delivery;
use aftercommit_core::driver::{chain, inert};
use tokio::time::Instant;

use super::Lane;
use super::rows::{is_new, unhandled_record};
use crate::failures::auto_replays::AutoReplays;
use crate::failures::{KeyId, Storage, stored_rows};
use crate::job::Job;
use crate::scheduler::holds::Until;
use crate::scheduler::key_of;
use crate::settle::action::Action;

/// How long a key's new messages wait after a database error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Lane {
    /// Whether a failure that no success confirms spends an attempt all the same. A message's first failure never does, because it has
    /// no row yet, so a source with traffic is not taken for a quiet one between two messages.
    pub(super) async fn is_source_quiet(&mut self, job: &Job) -> bool {
        let context = &*self.context;
        let Some((auto_replays, row)) = context.auto_replays().zip(stored_rows(&job.deliveries).next())
        else {
            return false;
        };
        let has_new_messages = context.dispatch.lock().has_new_messages();
        // Nothing is known about the backlog of a source that is not connected.
        let is_unknown = !context.source_health.is_up();
        // An open breaker counts no failure, so it would keep the message from ending.
        let is_confirmed =
            job.admission.is_some_and(|it| it.follows_success) && !context.dispatch.lock().is_breaker_open();
        if has_new_messages || is_unknown || is_confirmed {
            return false;
        }
        let threshold = context.settings.breaker.threshold as usize;
        let own_success = context.dispatch.lock().last_success();
        // The query needs a connection of its own.
        self.connection.release_for_call().await;
        // After an error the failure is uncounted, and storing it reports the database.
        auto_replays.is_quiet(row.id, threshold, own_success).await.unwrap_or(false)
    }

    /// Where keys do not block, runs a row that waits for traffic before the new messages of its key, which are stored behind it. It may
    /// be hours older than they are, and would otherwise overwrite their effects.
    pub(super) async fn store_behind_provisional(
        &mut self,
        storage: &Storage,
        deliveries: &mut Vec<Delivery>,
    ) {
        let Some(auto_replays) = &storage.auto_replays else { return };
        let mut waiting = auto_replays.provisional_keys();
        if waiting.is_empty() && auto_replays.queued_keys.is_empty() {
            return;
        }
        let key_id = |delivery: &Delivery| key_of(delivery).map(|key| storage.scope.key_id(key));
        let new_keys = BTreeSet::from_iter(deliveries.iter().filter(|it| is_new(it)).filter_map(key_id));
        waiting.extend(self.still_queued(storage, auto_replays, &new_keys).await);
        if waiting.is_disjoint(&new_keys) {
            return;
        }
        let is_behind = |it: &mut Delivery| is_new(it) && key_id(it).is_some_and(|id| waiting.contains(&id));
        let behind = Vec::from_iter(deliveries.extract_if(.., is_behind));
        let keys = BTreeSet::from_iter(behind.iter().filter_map(key_id));
        let settings = &self.context.settings;
        let records = Vec::from_iter(behind.iter().map(|it| unhandled_record(&storage.scope, it, settings)));
        self.connection.release_for_call().await;
        let stored = async {
            auto_replays.run_first(&keys).await?;
            storage.store.enqueue(&storage.scope, &records).await
        };
        let stored = stored.await;
        // After an error they may be stored too.
        auto_replays.queued_keys.add(keys);
        if let Err(error) = stored {
            // The poller's health reports an unavailable database.
            tracing::debug!(error = %inert(chain(&error)), "failed to store messages behind a retry of their key");
            return self.hold_keys(behind, deliveries);
        }
        storage.schedule.poll_within(Duration::ZERO);
        self.context.settler.submit(behind.into_iter().map(|it| (it, Action::Stored)).collect());
    }

    /// Returns those of `keys` whose messages were stored behind a row and have not all run. That row stops waiting for traffic once it
    /// is due, and a later message would then overtake them all.
    async fn still_queued(
        &mut self,
        storage: &Storage,
        auto_replays: &AutoReplays,
        keys: &BTreeSet<KeyId>,
    ) -> Vec<KeyId> {
        let queued = auto_replays.queued_keys.among(keys);
        if queued.is_empty() {
            return queued;
        }
        let arguments = (&storage.scope, &queued);
        let with_rows = self.connection.call(&arguments, |session, _, (scope, keys)| {
            Box::pin(async { session.failures().blocked(scope, keys).await })
        });
        let Some(with_rows) = with_rows.await else { return queued };
        auto_replays.queued_keys.remove(queued.iter().filter(|key| !with_rows.contains(key)));
        with_rows
    }

    /// Holds these deliveries, and with them the `others` of their keys.
    fn hold_keys(&self, mut waiting: Vec<Delivery>, others: &mut Vec<Delivery>) {
        while let Some(key) = waiting.first().and_then(Delivery::ordering_key).cloned() {
            let has_key = |delivery: &mut Delivery| delivery.ordering_key() == Some(&key);
            let held = others.extract_if(.., has_key).chain(waiting.extract_if(.., has_key)).collect();
            let until = Until::Due(Instant::now() + RETRY_DELAY);
            self.context.dispatch.lock().hold(self.index, Some(&key), until, held);
        }
    }
}

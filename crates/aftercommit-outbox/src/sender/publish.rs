//! Publishes events and waits for the broker's confirmations.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::driver::trace;
use aftercommit_core::{Outgoing, PublishError};
use futures_util::future::join_all;
use tokio::task::unconstrained;
use tokio::time::Instant;

use crate::lane::lease::Lease;
use crate::sender::Sender;
use crate::sender::ordering::Run;
use crate::sender::outcome::{Progress, PublishOutcome};
use crate::store::{Claimed, MAX_METADATA};

impl Sender {
    /// Publishes a run and pushes each outcome to `progress`. An event is not sent if an earlier one blocks it or the
    /// lease has expired.
    pub(crate) async fn publish_run(
        &self,
        run: &Run,
        events: &[Claimed],
        lease: &Lease,
        progress: &Progress,
    ) {
        let is_aborted = AtomicBool::new(false);
        // Calls `release_rest` once, as soon as it is known that the later events will not be sent now.
        let send = async |index: usize, release_rest: &(dyn Fn() + Sync)| {
            let (result, is_slow) =
                self.publish(&events[index], lease, &is_aborted, progress, release_rest).await;
            let is_published = matches!(result, Some(Ok(())));
            progress.push(PublishOutcome { index, result });
            if !is_published && !is_slow {
                release_rest();
            }
            is_published && !is_slow
        };
        // Most runs have one event, and joining would move its large future to the heap.
        if !run.one_by_one
            && let [index] = run.events[..]
        {
            unconstrained(pin!(send(index, &|| {}))).await;
            return;
        }
        if !run.one_by_one {
            // The publishes must queue for slots in order. If tokio's cooperative budget ran out midway, polling would
            // resume with the last one.
            unconstrained(join_all(run.events.iter().map(|index| send(*index, &|| {})))).await;
            return;
        }
        let mut rest = &run.events[..];
        while let [index, behind @ ..] = rest {
            let release_rest =
                || behind.iter().for_each(|index| progress.push(PublishOutcome::not_sent(*index)));
            if !send(*index, &release_rest).await {
                return;
            }
            rest = behind;
        }
    }

    fn needs_no_subscriber(&self, event: &Claimed) -> bool {
        self.allowed_unroutable.covers(event)
            || self.removed_bindings.explain(&event.destination.clone().with_topic_prefix(&self.topic_prefix))
    }

    /// Publishes one event once a slot is free. Returns the result, and whether it was slow and `on_slow` was called.
    ///
    /// Skipping an event aborts its run, so that a later lease renewal cannot let the next event overtake it.
    pub(super) async fn publish(
        &self,
        event: &Claimed,
        lease: &Lease,
        is_aborted: &AtomicBool,
        progress: &Progress,
        on_slow: &(dyn Fn() + Sync),
    ) -> (Option<Result<(), PublishError>>, bool) {
        progress.queued.fetch_add(1, Ordering::Relaxed);
        let window = if progress.is_retry { &self.retry_window } else { &self.window };
        let slot = window.acquire().await;
        progress.queued.fetch_sub(1, Ordering::Relaxed);
        // The event was claimed along with its aggregate, or the destination stalled after the claim.
        let is_stalled = !self.is_for_stalled && self.stalled.contains(&event.destination);
        let must_isolate = !progress.is_isolated && self.isolation.lock().remaining > 0;
        let is_late = progress.stop.is_cancelled() || lease.has_expired();
        if is_aborted.load(Ordering::Relaxed) || is_stalled || must_isolate || is_late {
            is_aborted.store(true, Ordering::Relaxed);
            return (None, false);
        }
        if event.is_oversized {
            return (Some(Err(self.too_large(event))), false);
        }
        // The deadline gets a timer only once the publish is slow, which saves one for each event.
        let deadline = Instant::now() + self.publish_timeout;
        let mut publishing = pin!(trace::publish(self.system, &*self.publisher, self.outgoing(event)));
        let early = tokio::time::timeout(self.slow_after, &mut publishing).await;
        let is_slow = early.is_err();
        let result = if let Ok(result) = early {
            Ok(result)
        } else {
            let waiting = self.stalled.wait_for(&event.destination);
            // Do not make other events wait for this one.
            on_slow();
            drop(slot);
            let result = tokio::time::timeout_at(deadline, publishing).await;
            waiting.end(matches!(result, Ok(Ok(_))));
            result
        };
        let result = match result {
            Ok(Err(PublishError::Unroutable { .. })) if self.needs_no_subscriber(event) => {
                self.unroutable.increment(1);
                Ok(())
            }
            Ok(Err(
                error @ (PublishError::Unroutable { .. } | PublishError::Refused { later: true, .. }),
            )) => {
                self.stalled.refused(&event.destination);
                Err(error)
            }
            Ok(result) => result.map(drop),
            Err(_) => Err(PublishError::Unknown {
                destination: event.destination.clone(),
                reason: format!("timed out after {:?}", self.publish_timeout),
                source: None,
            }),
        };
        (Some(result), is_slow)
    }

    fn too_large(&self, event: &Claimed) -> PublishError {
        let of_broker = self.publisher.max_message_size();
        let of_broker = of_broker.map(|max| format!("the broker accepts a message of {max} bytes, and "));
        let reason = format!(
            "the event has {} bytes; {}the relay accepts {MAX_METADATA} bytes besides the payload",
            event.size,
            of_broker.unwrap_or_default()
        );
        PublishError::TooLarge { destination: event.destination.clone(), reason }
    }

    fn outgoing(&self, event: &Claimed) -> Outgoing {
        let mut outgoing = event.outgoing();
        if !self.topic_prefix.is_empty() {
            outgoing.destination = outgoing.destination.with_topic_prefix(&self.topic_prefix);
        }
        outgoing
    }
}

//! Events that are ahead of their [sequence](crate::sequenced), for a consumer whose failures are at the broker.
//!
//! They wait [in the scheduler](crate::scheduler::early), unacknowledged and without blocking their key, while one query polls all
//! their aggregates.

pub(crate) mod event;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use tokio::time::{sleep, timeout};

use crate::lane::context::Context;
use crate::scheduler::Scheduler;

const MIN_POLL: Duration = Duration::from_millis(5);
const MAX_POLL: Duration = Duration::from_secs(1);

/// Runs until the run stops.
pub(crate) async fn poll_sequences(context: Arc<Context>) {
    let Context { dispatch, settler, early_event, stop, .. } = &*context;
    let mut interval = MIN_POLL;
    loop {
        let limit = if dispatch.lock().early().is_empty() { Duration::MAX } else { interval - MIN_POLL };
        match stop.run_until_cancelled(timeout(limit, early_event.notified())).await {
            Some(Ok(())) => interval = MIN_POLL,
            Some(Err(_)) => {}
            None => return,
        }
        sleep(MIN_POLL).await;
        let aggregates = dispatch.lock().early().aggregates();
        let Some(last_applied) = context.last_applied.get().filter(|_| !aggregates.is_empty()) else {
            continue;
        };
        // The lanes report an unavailable database.
        let numbers = last_applied(aggregates.clone()).await.inspect_err(|error| {
            tracing::debug!(error = %inert(chain(error)), "failed to read the sequences of early events");
        });
        let applied = numbers.as_deref().unwrap_or_default();
        let has_ready =
            dispatch.update(|scheduler, now| scheduler.record_sequences(&aggregates, applied, now));
        interval = if has_ready { MIN_POLL } else { (interval * 2).min(MAX_POLL) };
        if numbers.is_ok() {
            settler.submit(dispatch.update(Scheduler::take_surplus));
        }
    }
}

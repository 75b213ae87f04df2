//! Events that are ahead of their [sequence](crate::sequenced), for a consumer whose failures are at the broker.
//!
//! They wait [in the scheduler](crate::scheduler::early), unacknowledged and without blocking their key, while one query polls all
//! their aggregates.

pub(crate) mod event;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{chain, inert};
use tokio::time::{sleep, timeout};

use crate::lane::context::Context;

const MIN_POLL: Duration = Duration::from_millis(5);
const MAX_POLL: Duration = Duration::from_secs(1);

/// Runs until the run stops.
pub(crate) async fn poll_sequences(context: Arc<Context>) {
    let Context { dispatch, settler, metrics, early_event, stop, .. } = &*context;
    let mut interval = MIN_POLL;
    loop {
        let limit = if dispatch.lock().early.is_empty() { Duration::MAX } else { interval - MIN_POLL };
        match stop.run_until_cancelled(timeout(limit, early_event.notified())).await {
            Some(Ok(())) => interval = MIN_POLL,
            Some(Err(_)) => {}
            None => return,
        }
        sleep(MIN_POLL).await;
        let aggregates = dispatch.lock().early.aggregates();
        let Some(last_applied) = context.last_applied.get().filter(|_| !aggregates.is_empty()) else {
            continue;
        };
        // The lanes report an unavailable database.
        let numbers = last_applied(aggregates.clone()).await.inspect_err(|error| {
            tracing::debug!(error = %inert(chain(error)), "failed to read the sequences of early events");
        });
        settler.submit(dispatch.update(|scheduler, now| {
            let events = &mut scheduler.early;
            events.advance(aggregates.iter().map(String::as_str).zip(numbers.iter().flatten().copied()), now);
            metrics.lost(events.drop_lost());
            let ready = events.take_ready(now);
            let surplus = if numbers.is_ok() { events.take_surplus(now) } else { Vec::new() };
            interval = if ready.is_empty() { (interval * 2).min(MAX_POLL) } else { MIN_POLL };
            scheduler.put_back(ready, now);
            surplus
        }));
    }
}

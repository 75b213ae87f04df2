//! Exchanges the time of a source's last success with the other instances, for the [circuit breaker](crate::scheduler::breaker).

use std::sync::Arc;

use aftercommit_core::StoreError;
use tokio::time::{Instant, sleep};

use super::error_log::ErrorLog;
use crate::control::ConsumerControl;
use crate::lane::context::Context;
use crate::scheduler::Scheduler;
use crate::scheduler::breaker::SHARE_INTERVAL;

/// Runs until the run stops. It writes only after a success, and reads only while messages fail.
pub(super) async fn share(context: Arc<Context>, control: Arc<dyn ConsumerControl>) {
    let Context { dispatch, breaker_result, stop, .. } = &*context;
    let mut errors = ErrorLog::default();
    while stop.run_until_cancelled(breaker_result.notified()).await.is_some() {
        let is_failing = dispatch.update(Scheduler::check_breaker);
        if is_failing {
            breaker_result.notify_one();
        }
        let exchanged = exchange(&context, &*control, is_failing).await;
        // Until the next exchange, the circuit breaker sees only this instance's successes.
        let _ = errors.observe("share successes with the other instances", exchanged);
        if is_failing && is_retrying(&context).await {
            dispatch.update(Scheduler::record_retrying);
        }
        stop.run_until_cancelled(sleep(SHARE_INTERVAL)).await;
    }
}

/// Whether stored messages are still failing, although another instance may be the one that runs them now.
async fn is_retrying(context: &Context) -> bool {
    let Some(auto_replays) = context.auto_replays() else { return false };
    // An unavailable database is no sign that the outage has ended.
    auto_replays.is_retrying(context.settings.breaker.threshold as usize).await.unwrap_or(true)
}

async fn exchange(
    context: &Context,
    store: &dyn ConsumerControl,
    is_failing: bool,
) -> Result<(), StoreError> {
    let consumer = &context.consumer;
    let source = &context.subscription.source;
    let unshared = context.dispatch.lock().take_unshared_success();
    if let Some(began) = unshared {
        // The statement's own delay must not make a success from before an outage look like one after its first failures.
        store.record_success(consumer, source, began.elapsed() + SHARE_INTERVAL).await?;
    }
    let asked_at = Instant::now();
    if is_failing
        && let Some(began) =
            store.last_success(consumer, source).await?.and_then(|age| asked_at.checked_sub(age))
    {
        context.dispatch.update(|scheduler, now| scheduler.record_success(began, true, now));
    }
    Ok(())
}

//! Reports the relay's state to operators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Signal;
use aftercommit_core::driver::facts::{Condition, ConditionKind, HEARTBEAT_INTERVAL, RelayHeartbeat};
use aftercommit_core::driver::target::RelayTarget;
use aftercommit_core::driver::{chain, inert};
use parking_lot::Mutex;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::relay::other_relays::OtherRelays;
use crate::store::erased::AnyOutbox;

/// How soon a change is reported.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the last heartbeat may delay a shutdown. Without it, the relay is listed as unresponsive.
const SHUTDOWN_DELAY: Duration = Duration::from_millis(500);

/// The parts of the readiness check, and those that the application adds.
pub(crate) type ReportedSignals = Arc<Mutex<Vec<Signal>>>;

pub(crate) struct Heartbeats {
    pub(crate) store: Arc<dyn AnyOutbox>,
    pub(crate) id: String,
    pub(crate) target: RelayTarget,
    pub(crate) signals: ReportedSignals,
    /// Down while a consumer keeps the relay from pruning.
    pub(crate) pruning: Signal,
    pub(crate) recurring: BTreeMap<String, String>,
    pub(crate) stop: CancellationToken,
}

impl Heartbeats {
    pub(crate) async fn run(self, others: OtherRelays) {
        let stop = self.stop.clone();
        let task = tokio::spawn(self.send(others));
        stop.cancelled().await;
        // A timeout detaches the task, so its statement is not cancelled.
        let _ = timeout(SHUTDOWN_DELAY, task).await;
    }

    async fn send(self, others: OtherRelays) {
        let mut sent = RelayHeartbeat::default();
        let mut due = Instant::now();
        let mut has_warned = false;
        while !sent.has_stopped {
            let current = self.describe(&sent);
            if current != sent || Instant::now() >= due {
                sent = current;
                sent.number += 1;
                due = Instant::now() + HEARTBEAT_INTERVAL;
                match self.store.record_heartbeat(&sent).await {
                    Ok(()) if sent.has_stopped => {}
                    Ok(()) => {
                        has_warned = false;
                        others.compare(&*self.store, &self.target).await;
                    }
                    Err(error) if !error.is_retryable() && !has_warned => {
                        has_warned = true;
                        tracing::warn!(error = %inert(chain(&error)), "failed to record a heartbeat; retrying");
                    }
                    // The lanes report an unavailable database.
                    Err(error) => {
                        tracing::debug!(error = %inert(chain(&error)), "failed to record a heartbeat")
                    }
                }
            }
            self.stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await;
        }
    }

    fn describe(&self, previous: &RelayHeartbeat) -> RelayHeartbeat {
        let signals = self.signals.lock();
        let not_ready = signals.iter().find_map(|it| Some(format!("{}: {}", it.part(), it.reason()?)));
        let mut heartbeat = RelayHeartbeat::default();
        heartbeat.id = self.id.clone();
        heartbeat.has_stopped = self.stop.is_cancelled();
        heartbeat.target = Some(self.target.clone());
        heartbeat.recurring = self.recurring.clone();
        heartbeat.number = previous.number;
        let reasons =
            [(ConditionKind::NotReady, not_ready), (ConditionKind::RetentionBlocked, self.pruning.reason())];
        for (kind, reason) in reasons {
            let condition = reason.map(|reason| Condition::new(kind, &reason, OffsetDateTime::now_utc()));
            heartbeat.conditions.extend(condition.map(|it| it.continuing(&previous.conditions)));
        }
        heartbeat
    }
}

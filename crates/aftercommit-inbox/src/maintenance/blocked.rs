//! Reports the messages that wait behind a failed one of their key, in the database or in the client.

use std::time::Duration;

use aftercommit_core::Subscription;
use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit_core::driver::facts::{Condition, ConditionKind};
use aftercommit_core::driver::{DeliveryId, chain, inert};
use tokio::time::Instant;

use crate::environment;
use crate::failures::{BLOCKED_AFTER, Storage};
use crate::scheduler::holds::HeldBehind;

/// How often the log repeats that messages are still blocked.
const REPEAT_INTERVAL: Duration = Duration::from_mins(5);

/// A held message leaves its hold for each call, which does not end the wait of those behind it.
const MAX_CALL: Duration = Duration::from_secs(10);

/// Limits the warnings about one kind of wait.
#[derive(Default)]
pub(super) struct BlockedLog {
    logged_at: Option<Instant>,
}

impl BlockedLog {
    fn is_due(&self) -> bool {
        self.logged_at.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL)
    }

    /// Warns of the stored messages that are blocked.
    pub(super) async fn check(&mut self, Storage { store, scope, .. }: &Storage, has_waiting: bool) {
        if !has_waiting {
            self.logged_at = None;
        }
        if !has_waiting || !self.is_due() {
            return;
        }
        let blockage = store.blockage(scope).await.unwrap_or_else(|error| {
            tracing::debug!(error = %inert(chain(&error)), "failed to count the blocked messages");
            None
        });
        let Some(blockage) = blockage.filter(|it| it.waited >= BLOCKED_AFTER) else { return };
        self.logged_at = Some(Instant::now());
        let blocker = &blockage.blocker;
        tracing::warn!(
            consumer = %scope.consumer, source = %inert(&scope.source), messages = blockage.messages,
            error = %inert(blocker.error.as_deref().unwrap_or_default()),
            "messages are blocked behind {}; {}: `aftercommit {}`",
            inert(blockage.behind()), blocker.fix(), blocker.command()
        );
    }
}

/// Follows the deliveries that wait in the client, with failures at the broker.
#[derive(Default)]
pub(super) struct HeldWatch {
    current: Option<Held>,
    log: BlockedLog,
}

struct Held {
    behind: HeldBehind,
    since: Instant,
    seen_at: Instant,
}

impl HeldWatch {
    /// Returns the condition to report, if the same message has blocked others for long enough.
    pub(super) fn observe(
        &mut self,
        subscription: &Subscription,
        seen: Option<HeldBehind>,
    ) -> Option<Condition> {
        let now = Instant::now();
        self.current.take_if(|held| now - held.seen_at > MAX_CALL);
        if let Some(behind) = seen {
            let since = self.since(behind.blocker).unwrap_or(now);
            self.current = Some(Held { behind, since, seen_at: now });
        }
        let Some(Held { behind, since, .. }) = &self.current else {
            self.log = BlockedLog::default();
            return None;
        };
        let waited = Some(now - *since).filter(|waited| *waited >= BLOCKED_AFTER)?;
        let id = behind.message.id.as_deref().map(|id| readable(&String::from_utf8_lossy(id), MAX_FIELD));
        let blocker =
            id.map_or_else(|| "a failing message".to_owned(), |id| format!("the failing message {id:?}"));
        let reason = format!("{} unacknowledged in the client, first behind {blocker}", behind.messages);
        if self.log.is_due() {
            self.log.logged_at = Some(now);
            tracing::warn!(
                consumer = %subscription.consumer, source = %inert(&subscription.source), messages = behind.messages,
                "messages are blocked behind {}; fix the cause of its failures, and they continue after its next retry",
                inert(&blocker)
            );
        }
        let kind = if behind.is_keyless { ConditionKind::SourceBlocked } else { ConditionKind::KeysBlocked };
        Some(Condition::new(kind, &reason, environment::now_utc() - waited))
    }

    fn since(&self, blocker: DeliveryId) -> Option<Instant> {
        self.current.as_ref().filter(|held| held.behind.blocker == blocker).map(|held| held.since)
    }
}

//! Decides what follows when a message is not applied. The decision is a pure function, and the lane carries it out.

use std::time::Duration;

use aftercommit_core::driver::Next;
use aftercommit_core::{Capabilities, Delay, Order, RetryPolicy};

use crate::job::{Failed, Recorded};
use crate::scheduler::breaker::probe_delay;
use crate::scheduler::early::MAX_STALL;
use crate::store::Failures;

/// The delay of a message that conflicted too often.
const BUSY_DELAY: Duration = Duration::from_secs(1);
/// The longest retry tier in which a message waits for the end of an outage. Without one, it returns to the end of the queue.
const MAX_PROBE_TIER: Duration = Duration::from_secs(30);

/// Where a message is while no lane has it. docs/internals/architecture.md has the diagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// In the scheduler, until a lane is free.
    Queued,
    /// In the scheduler, for this long.
    Held {
        delay: Duration,
        blocks_key: bool,
    },
    /// In the scheduler, until its predecessor in the sequence is applied.
    Early,
    /// In the failure table, for this long.
    Stored(Duration),
    /// A copy at the broker. If the tier is shorter than the delay, the copy records when it is due.
    RetryTier {
        tier: Duration,
        delay: Duration,
    },
    /// The source redelivers it after this long.
    Released(Duration),
    DeadLetter {
        is_stored: bool,
    },
    /// The inbox has its record.
    Acknowledged,
}

/// Why a message leaves its lane without being applied.
#[derive(Debug)]
pub(crate) enum Reason {
    /// A pause or the shutdown has begun, or its deliveries are lost.
    Stopped,
    /// Its transaction conflicted too often.
    Busy,
    /// Another instance has its claim or lease, which is checked again after this time.
    InFlight(Duration),
    /// It has returned from a retry tier this long before the end of its delay.
    NotDue(Duration),
    /// The circuit breaker is open, and the scheduler has no room for it.
    Surplus,
    /// It is ahead of its sequence, and may wait this long for its predecessor.
    Early(Failed, Duration),
    /// It failed, possibly because of an outage.
    Uncounted(Failed),
    /// It failed and spent an attempt.
    Attempt(Failed, Failures, Recorded),
}

impl Reason {
    pub(crate) const fn failed(&self) -> Option<&Failed> {
        match self {
            Self::Early(failed, _) | Self::Uncounted(failed) | Self::Attempt(failed, ..) => Some(failed),
            _ => None,
        }
    }
}

/// The subscription's settings, and what its broker can do.
pub(crate) struct Policy {
    pub(crate) retry: RetryPolicy,
    pub(crate) capabilities: Capabilities,
    pub(crate) has_tiers: bool,
    pub(crate) max_retry_after: Duration,
    /// Replaces the delay of every message in the failure table, so that only a [test](crate::test_mode) makes one due.
    pub(crate) stored_retry_delay: Option<Duration>,
}

/// What the decision needs to know about one message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts {
    /// Whether it waits in the failure table instead of at the broker.
    pub(crate) is_stored: bool,
    /// Whether later messages of its key have to wait for it.
    pub(crate) blocks_key: bool,
    /// Whether it is a retry copy.
    pub(crate) is_copy: bool,
    /// See [`Scheduler::has_room`](crate::scheduler::Scheduler::has_room).
    pub(crate) has_room: bool,
    /// Shortens a retry delay in the client, so that messages that failed together are not retried together.
    pub(crate) jitter: f64,
}

pub(crate) fn decide(reason: &Reason, policy: &Policy, facts: Facts) -> State {
    let Policy { retry, capabilities, .. } = policy;
    let named = reason.failed().and_then(|failed| policy.named_delay(failed));
    let dead_letter = State::DeadLetter { is_stored: facts.is_stored };
    let delay = match reason {
        Reason::Stopped => return State::Queued,
        // These have not failed, so they keep their place in their key's order under any retry policy.
        Reason::Busy => return State::Held { delay: BUSY_DELAY, blocks_key: true },
        Reason::InFlight(delay) => return State::Held { delay: *delay, blocks_key: true },
        // Another instance applied it while this transaction failed.
        Reason::Attempt(failed, _, Recorded::Yes) if !failed.broke_transaction => return State::Acknowledged,
        // A retry would skip it as a duplicate, and hide what its handler left undone.
        Reason::Attempt(_, _, Recorded::Yes | Recorded::Partly) => return dead_letter,
        Reason::Attempt(failed, failures, Recorded::No) => match retry.next(failed.class, failures.count) {
            Next::After(delay) if !failed.is_final => named.unwrap_or(delay),
            _ => return dead_letter,
        },
        Reason::Uncounted(_) | Reason::Surplus => named.unwrap_or_else(|| probe_delay(retry)),
        Reason::NotDue(delay) | Reason::Early(_, delay) => *delay,
    };
    if facts.is_stored {
        return State::Stored(policy.stored_retry_delay.unwrap_or(delay));
    }
    let tiers = if policy.has_tiers { retry.tiers() } else { Vec::new() };
    let longest = capabilities.delay.longest();
    let in_client = |delay, blocks_key| {
        if blocks_key { State::Held { delay, blocks_key } } else { State::Released(delay.min(longest)) }
    };
    let uses_prefetch = policy.has_tiers && matches!(capabilities.delay, Delay::Held { .. });
    match (reason, named) {
        (Reason::Early(..), _) => State::Early,
        (Reason::Attempt(..), None) if tiers.contains(&delay) => State::RetryTier { tier: delay, delay },
        // The missing event must be able to arrive, so an early one neither keeps its prefetch slot nor blocks its key.
        (Reason::Attempt(Failed { early: Some(_), .. }, ..), _) if uses_prefetch && delay > MAX_STALL => {
            State::RetryTier { tier: Duration::ZERO, delay }
        }
        (Reason::Attempt(failed, ..), None) => {
            in_client(delay.min(longest).mul_f64(facts.jitter), facts.blocks_key && failed.early.is_none())
        }
        _ if facts.blocks_key => in_client(delay, true),
        (Reason::Uncounted(_), None)
            if facts.has_room && (facts.is_copy || capabilities.order != Order::PerKey) =>
        {
            State::Held { delay, blocks_key: false }
        }
        // A source that orders by key may deliver nothing of the key until the original is acknowledged, so its copy is held instead.
        (Reason::Uncounted(_), None) if facts.has_room && uses_prefetch => {
            State::RetryTier { tier: Duration::ZERO, delay: Duration::ZERO }
        }
        // Bad messages must not fill the prefetch, because only a good one shows that they are bad.
        (Reason::Uncounted(_) | Reason::Surplus, None) if policy.has_tiers => {
            let tier = tiers.first().copied().filter(|tier| *tier <= MAX_PROBE_TIER).unwrap_or_default();
            State::RetryTier { tier, delay: tier }
        }
        // Any other delay is spent in the longest tiers that fit, and the rest of it in the client.
        _ => match tiers.into_iter().rfind(|tier| *tier <= delay) {
            Some(tier) => State::RetryTier { tier, delay },
            None if named > Some(longest) => State::RetryTier { tier: Duration::ZERO, delay },
            None => in_client(delay, false),
        },
    }
}

impl Policy {
    /// The delay that a failure names with [`retry_after`](aftercommit_core::Failure::retry_after).
    pub(crate) fn named_delay(&self, failed: &Failed) -> Option<Duration> {
        let delay = failed.returned.as_ref().filter(|_| failed.early.is_none())?.retry_delay()?;
        Some(delay.min(self.max_retry_after).max(Duration::from_millis(1)))
    }
}

#[cfg(test)]
mod tests;

//! Decides which [refused](crate::lease::Refused) messages turn out to have met an outage.
//!
//! Such a message is dead-lettered at once, with [`Trigger::Refusals`](super::Trigger::Refusals). If another message succeeds next, the
//! fault was its own. If enough others are refused instead, they are a series: it runs again, and waits for the repair with them.

use std::time::Duration;

use tokio::time::Instant;

use super::auto_replays::Provisional;
use super::{PendingReplay, State};

/// Only the start of a successful call is recorded. A message that is refused within this time may have run beside that call.
const CONCURRENT: Duration = Duration::from_secs(2);

pub(super) struct Decision {
    pub(super) replay: Vec<PendingReplay>,
    /// The ids of the dead letters that a success has confirmed.
    pub(super) confirm: Vec<i64>,
}

/// `refused` has the rows with either trigger. `success` is when the latest successful call of any instance began.
pub(super) fn decide(refused: Vec<Provisional>, success: Option<Instant>, threshold: usize) -> Decision {
    let is_dead = |it: &Provisional| it.row.state == State::Dead;
    let (confirmed, others): (Vec<_>, Vec<_>) = refused.into_iter().partition(|it| success > it.failed_at);
    // A retry shows that some circuit breaker has opened, so no success was concurrent.
    let has_retry = !others.iter().all(is_dead);
    let concurrent_until = success.filter(|_| !has_retry).map(|began| began + CONCURRENT);
    let is_series = others.iter().filter(|it| it.failed_at >= concurrent_until).count() >= threshold;
    Decision {
        replay: others.into_iter().filter(|it| is_series && is_dead(it)).map(|it| it.row).collect(),
        confirm: confirmed.into_iter().filter(is_dead).map(|it| it.row.id).collect(),
    }
}

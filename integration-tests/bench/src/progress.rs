//! Times a backlog from inside the handler, for consumers whose start and end are not representative.
//!
//! The clock runs from 10% to 80% of the messages. A run that is unfinished after 15 s reports its average so far.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::{Failure, Message};
use aftercommit_inbox::Handled;
use parking_lot::Mutex;
use sqlx::PgConnection;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::{app, payload};

/// A consumer that is starved would need many minutes for its backlog.
const TIME_LIMIT: Duration = Duration::from_secs(15);

/// The handler calls of one run, across all its instances.
pub(crate) struct Progress {
    messages: usize,
    /// The time and message number of each completed call.
    calls: Mutex<Vec<(Instant, u32)>>,
    started: CancellationToken,
    done: CancellationToken,
}

impl Progress {
    pub(crate) fn new(messages: u32) -> Arc<Self> {
        let (started, done) = (CancellationToken::new(), CancellationToken::new());
        Arc::new(Self { messages: messages as usize, calls: Mutex::default(), started, done })
    }

    /// Inserts one row after `delay`. It waits for [`Self::measure`], so that a running consumer can be given a backlog.
    pub(crate) async fn handle(
        self: Arc<Self>,
        db: &mut PgConnection,
        message: &Message,
        delay: Duration,
    ) -> Result<Handled, Failure> {
        self.started.cancelled().await;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let number = payload::number(app::text(message)).ok_or_else(|| Failure::poison("unknown id"))?;
        let handled = app::apply(db, message).await?;
        let mut calls = self.calls.lock();
        calls.push((Instant::now(), number));
        if calls.len() == self.messages {
            self.done.cancel();
        }
        Ok(handled)
    }

    /// Releases the handlers, and returns the messages per second once all are handled or the time limit has passed.
    pub(crate) async fn measure(&self) -> Result<f64> {
        self.started.cancel();
        let is_complete = timeout(TIME_LIMIT, self.done.cancelled()).await.is_ok();
        let times: Vec<_> = self.calls.lock().iter().map(|(time, _)| *time).collect();
        if is_complete {
            return steady_rate(&times);
        }
        if times.is_empty() {
            return Err(Error::new(format!("no message was handled in {TIME_LIMIT:?}")));
        }
        eprintln!("stopped after {TIME_LIMIT:?} at {} of {}", times.len(), self.messages);
        Ok(f64::from(u32::try_from(times.len())?) / TIME_LIMIT.as_secs_f64())
    }

    /// The numbers of the handled messages, in the order of their calls.
    pub(crate) fn numbers(&self) -> Vec<u32> {
        self.calls.lock().iter().map(|(_, number)| *number).collect()
    }
}

/// The rate from 10% to 80% of the calls. Earlier, statements are being prepared; later, some partitions are empty.
fn steady_rate(times: &[Instant]) -> Result<f64> {
    match times.get(times.len() / 10..times.len() * 8 / 10) {
        Some([first, between @ .., last]) => {
            Ok(f64::from(u32::try_from(between.len() + 1)?) / last.duration_since(*first).as_secs_f64())
        }
        _ => Err(Error::new("too few messages to measure a rate")),
    }
}

/// Checks that the positions of each key are 0, 1, 2 and so on.
pub(crate) fn check_order<K>(positions: impl IntoIterator<Item = (K, i64)>) -> Result<()>
where
    K: Clone + Eq + Hash + std::fmt::Display,
{
    let mut next = HashMap::new();
    for (key, position) in positions {
        let expected = next.entry(key.clone()).or_insert(0);
        if position != *expected {
            return Err(Error::new(format!(
                "key {key} is out of order: expected position {expected}, found {position}"
            )));
        }
        *expected += 1;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_rate_ignores_a_slow_start_and_end() {
        let start = Instant::now();
        let millis =
            (0..100).map(|n| n * 10 + if n >= 5 { 1000 } else { 0 } + if n >= 90 { 5000 } else { 0 });
        let times: Vec<_> = millis.map(|millis| start + Duration::from_millis(millis)).collect();
        assert!((steady_rate(&times).unwrap() - 100.0).abs() < 1e-6);
        assert!(steady_rate(&times[..2]).is_err());
    }

    #[test]
    fn check_order_rejects_a_swap_within_a_key() {
        assert!(check_order([("a", 0), ("b", 0), ("a", 1)]).is_ok());
        assert!(check_order([("a", 1), ("b", 0), ("a", 0)]).is_err());
    }
}

//! Times one run, in the same way for aftercommit and the baseline.
//!
//! A message counts when its acknowledgement is written (RabbitMQ, whose protocol has no reply), when the offset commit
//! that covers it returns (Kafka), when a later request on the same connection returns (Pulsar), or when the request with
//! its acknowledgement returns (RocketMQ). A staged acknowledgement does not count yet.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::process::{ThreadClock, cpu};
use crate::rounds::STALLED;

/// Measures from the first delivery or publish to the last confirmation.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    messages: usize,
    first: OnceLock<Reading>,
    last: OnceLock<Reading>,
    excluded: OnceLock<ThreadClock>,
    confirmed: AtomicUsize,
    moments: Option<Mutex<Vec<(u64, Instant)>>>,
    done: CancellationToken,
}

#[derive(Debug)]
struct Reading {
    at: Instant,
    cpu: Duration,
}

impl Reading {
    fn now(excluded: Option<&ThreadClock>) -> Self {
        let at = Instant::now();
        let excluded = excluded.map_or(Duration::ZERO, |thread| thread.cpu().unwrap_or_default());
        Self { at, cpu: cpu().unwrap_or_default().saturating_sub(excluded) }
    }
}

impl Meter {
    /// A meter for this many messages.
    pub(crate) fn new(messages: u32) -> Arc<Self> {
        Arc::new(Self { messages: messages as usize, ..Self::default() })
    }

    /// A meter that also records when each message was confirmed.
    pub(crate) fn with_moments(messages: u32) -> Arc<Self> {
        let messages = messages as usize;
        Arc::new(Self {
            messages,
            moments: Some(Mutex::new(Vec::with_capacity(messages))),
            ..Self::default()
        })
    }

    /// Leaves one thread out of the CPU time. Call it once, before the first delivery.
    pub(crate) fn exclude(&self, thread: ThreadClock) {
        self.excluded.get_or_init(|| thread);
    }

    /// Records a delivery or the start of a publish.
    pub(crate) fn received(&self) {
        self.first.get_or_init(|| Reading::now(self.excluded.get()));
    }

    /// Records an acknowledgement or a publish confirm. `sent_at` is the timestamp in the message's body.
    pub(crate) fn confirmed(&self, sent_at: u64) {
        if let Some(moments) = &self.moments {
            let now = Instant::now();
            moments.lock().push((sent_at, now));
        }
        if self.confirmed.fetch_add(1, Ordering::AcqRel) + 1 == self.messages {
            self.last.get_or_init(|| Reading::now(self.excluded.get()));
            self.done.cancel();
        }
    }

    /// Cancelled once the last message is confirmed.
    #[must_use]
    pub(crate) const fn done(&self) -> &CancellationToken {
        &self.done
    }

    /// Waits for the last confirmation, and fails if the run stalls.
    pub(crate) async fn finished(&self) -> Result<()> {
        timeout(STALLED, self.done.cancelled()).await.map_err(|_| self.stalled())
    }

    /// Like [`Self::finished`], and returns the messages per second.
    pub(crate) async fn rate(&self) -> Result<f64> {
        self.finished().await?;
        let (took, _) = self.took().ok_or_else(|| self.stalled())?;
        Ok(f64::from(u32::try_from(self.messages)?) / took.as_secs_f64())
    }

    pub(crate) fn stalled(&self) -> Error {
        Error::new(format!("stalled with {} of {} messages confirmed", self.count(), self.messages))
    }

    pub(crate) fn count(&self) -> usize {
        self.confirmed.load(Ordering::Acquire)
    }

    /// The elapsed time and CPU time of the run; `None` until it has finished.
    pub(crate) fn took(&self) -> Option<(Duration, Duration)> {
        let (first, last) = (self.first.get()?, self.last.get()?);
        Some((last.at.duration_since(first.at), last.cpu.saturating_sub(first.cpu)))
    }

    /// Time since the first delivery; zero before it.
    pub(crate) fn elapsed(&self) -> Duration {
        self.first.get().map_or(Duration::ZERO, |first| first.at.elapsed())
    }

    pub(crate) fn moments(&self) -> Vec<(u64, Instant)> {
        self.moments.as_ref().map(|moments| moments.lock().clone()).unwrap_or_default()
    }
}

//! Times one run, in the same way for aftercommit and the baseline.
//!
//! A message counts when its acknowledgement is written (RabbitMQ, whose protocol has no reply), when the offset commit
//! that covers it returns (Kafka), when a later request on the same connection returns (Pulsar), or when the request with
//! its acknowledgement returns (RocketMQ). A staged acknowledgement does not count yet.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::process::cpu;

/// Measures from the first delivery or publish to the last confirmation.
#[derive(Debug)]
pub(crate) struct Meter {
    messages: usize,
    first: OnceLock<Reading>,
    last: OnceLock<Reading>,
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
    fn now() -> Self {
        Self { at: Instant::now(), cpu: cpu().unwrap_or_default() }
    }
}

impl Meter {
    /// A meter for this many messages.
    #[must_use]
    pub(crate) fn new(messages: usize) -> Self {
        Self {
            messages,
            first: OnceLock::new(),
            last: OnceLock::new(),
            confirmed: AtomicUsize::new(0),
            moments: None,
            done: CancellationToken::new(),
        }
    }

    /// A meter that also records when each message was confirmed.
    #[must_use]
    pub(crate) fn with_moments(messages: usize) -> Self {
        Self { moments: Some(Mutex::new(Vec::with_capacity(messages))), ..Self::new(messages) }
    }

    /// Records a delivery or the start of a publish.
    pub(crate) fn received(&self) {
        self.first.get_or_init(Reading::now);
    }

    /// Records an acknowledgement or a publish confirm. `sent_at` is the timestamp in the message's body.
    pub(crate) fn confirmed(&self, sent_at: u64) {
        if let Some(moments) = &self.moments {
            let now = Instant::now();
            moments.lock().push((sent_at, now));
        }
        if self.confirmed.fetch_add(1, Ordering::AcqRel) + 1 == self.messages {
            self.last.get_or_init(Reading::now);
            self.done.cancel();
        }
    }

    /// Cancelled once the last message is confirmed.
    #[must_use]
    pub(crate) const fn done(&self) -> &CancellationToken {
        &self.done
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

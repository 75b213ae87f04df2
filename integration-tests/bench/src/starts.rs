//! Records when the handler of each message starts.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::payload;
use crate::rounds::STALLED;

/// The handler calls of one run.
pub(crate) struct Starts {
    expected: usize,
    calls: Mutex<Vec<(u32, Instant)>>,
    done: CancellationToken,
}

impl Starts {
    pub(crate) fn new(expected: u32) -> Arc<Self> {
        let expected = expected as usize;
        let calls = Mutex::new(Vec::with_capacity(expected));
        Arc::new(Self { expected, calls, done: CancellationToken::new() })
    }

    /// Records a call with the messages that have these ids.
    pub(crate) fn record<'a>(&self, ids: impl IntoIterator<Item = &'a str>) {
        let mut calls = self.calls.lock();
        let now = Instant::now();
        calls.extend(ids.into_iter().filter_map(payload::number).map(|number| (number, now)));
        if calls.len() >= self.expected {
            self.done.cancel();
        }
    }

    /// Waits for the expected number of messages, and returns the times of the first and the last.
    pub(crate) async fn wait(&self) -> Result<[Instant; 2]> {
        let _ = timeout(STALLED, self.done.cancelled()).await;
        let calls = self.calls.lock();
        match calls.get(..self.expected) {
            Some([(_, first), .., (_, last)]) => Ok([*first, *last]),
            _ => {
                Err(Error::new(format!("stalled with {} of {} messages handled", calls.len(), self.expected)))
            }
        }
    }

    /// The number and the time of each message so far.
    pub(crate) fn all(&self) -> Vec<(u32, Instant)> {
        self.calls.lock().clone()
    }
}

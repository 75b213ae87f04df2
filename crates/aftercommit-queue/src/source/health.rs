//! A source's health. Reads and writes are tracked separately: a readable table may still be unwritable.

use aftercommit_core::driver::chain;
use aftercommit_core::{BoxError, Signal};
use parking_lot::Mutex;

use super::fetch::Fetched;

pub(super) struct SourceHealth {
    queue: String,
    signal: Signal,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reading: Option<String>,
    writing: Option<String>,
    ended: bool,
}

impl SourceHealth {
    /// Starts as up, because the queue was read just before the source was opened.
    pub(super) fn new(queue: &str) -> Self {
        let signal = Signal::up("source");
        Self { queue: queue.to_owned(), signal, state: Mutex::default() }
    }

    pub(super) fn signal(&self) -> Signal {
        self.signal.clone()
    }

    /// Records the result of a fetch. An empty fetch does not show whether writes work.
    pub(super) fn observe(&self, fetched: &Fetched) {
        match fetched {
            Fetched::Claimed(held) if held.is_empty() => self.read(&Ok(true)),
            Fetched::Claimed(_) => self.update(|state| (state.reading, state.writing) = (None, None)),
            Fetched::Lost => {}
            Fetched::Missing => self.read(&Ok(false)),
            Fetched::NotRead(error) => self.update(|state| state.reading = Some(chain(&**error))),
            Fetched::NotClaimed(error) => self.update(|state| state.writing = Some(chain(&**error))),
        }
    }

    /// Records the result of a read: whether the queue exists, or the error.
    pub(super) fn read(&self, found: &Result<bool, BoxError>) {
        let reading = match found {
            Ok(true) => None,
            Ok(false) => Some(format!("queue {} does not exist; declare the subscription", self.queue)),
            Err(error) => Some(chain(&**error)),
        };
        self.update(|state| state.reading = reading);
    }

    pub(super) fn wrote<T>(&self, result: &Result<T, BoxError>) {
        let writing = result.as_ref().err().map(|error| chain(&**error));
        self.update(|state| state.writing = writing);
    }

    /// Whether the last write failed.
    pub(super) fn cannot_write(&self) -> bool {
        self.state.lock().writing.is_some()
    }

    pub(super) fn end(&self) {
        self.update(|state| state.ended = true);
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let reason = match &*state {
            State { ended: true, .. } => Some("closed".to_owned()),
            State { reading, writing, .. } => reading.clone().or_else(|| writing.clone()),
        };
        match (self.signal.is_up(), reason) {
            (was_up, Some(reason)) => {
                if was_up && !state.ended {
                    tracing::warn!(queue = self.queue, reason, "the source is unavailable");
                }
                self.signal.set_down(reason);
            }
            (false, None) => {
                tracing::info!(queue = self.queue, "the source is available again");
                self.signal.set_up();
            }
            (true, None) => {}
        }
    }
}

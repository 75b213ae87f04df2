//! Lets the calls of one process with the same id run one at a time.

use std::collections::HashMap;

use aftercommit_core::MessageId;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// Each id's token is cancelled when its call has ended.
#[derive(Default)]
pub(super) struct InFlight(Mutex<HashMap<MessageId, CancellationToken>>);

pub(super) struct Turn<'a> {
    in_flight: &'a InFlight,
    id: &'a MessageId,
}

impl InFlight {
    /// Cancel safe.
    pub(super) async fn enter<'a>(&'a self, id: &'a MessageId) -> Turn<'a> {
        while let Some(ended) = self.try_enter(id) {
            ended.cancelled().await;
        }
        Turn { in_flight: self, id }
    }

    /// Returns the token of the call that has the id, if there is one.
    fn try_enter(&self, id: &MessageId) -> Option<CancellationToken> {
        let mut calls = self.0.lock();
        if let Some(ended) = calls.get(id) {
            return Some(ended.clone());
        }
        calls.insert(id.clone(), CancellationToken::new());
        None
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let ended = self.in_flight.0.lock().remove(self.id);
        ended.inspect(CancellationToken::cancel);
    }
}

//! Sends the messages of one key in the order of their calls. The proxy handles concurrent requests in any order.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

type Turn = tokio::sync::Mutex<()>;

/// One lock for each topic and key with a publish in flight.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<HashMap<(String, Bytes), Weak<Turn>>>);

impl Turns {
    /// Waits until every earlier caller with this topic and key has dropped its guard. Cancel safe.
    pub(super) async fn wait(&self, topic: &str, key: &Bytes) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.0.lock();
            // Only before the map would grow, so that the cost per call is constant.
            if turns.len() == turns.capacity() {
                turns.retain(|_, turn| turn.strong_count() > 0);
            }
            let known = turns.entry((topic.to_owned(), key.clone())).or_default();
            let turn = known.upgrade().unwrap_or_default();
            *known = Arc::downgrade(&turn);
            turn
        };
        // A task that has used up its budget would otherwise yield before it has a place in the queue.
        tokio::task::unconstrained(turn.lock_owned()).await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn only_the_same_topic_and_key_waits_and_finished_keys_are_forgotten() {
        let (turns, key) = (Turns::default(), Bytes::from("k"));
        let first = turns.wait("a", &key).await;
        for number in 0..1000 {
            assert!(turns.wait("b", &number.to_string().into()).now_or_never().is_some());
        }
        assert!(turns.0.lock().len() < 16);
        assert!(
            turns.wait("b", &key).now_or_never().is_some() && turns.wait("a", &key).now_or_never().is_none()
        );
        drop(first);
        assert!(turns.wait("a", &key).now_or_never().is_some());
    }
}

//! Assigns keys to lanes as they become free.
//!
//! All deliveries enter the shared queue. The lane that takes a key's first delivery owns the key while it has any delivery of
//! it, and later ones move to that lane when they reach the front.

use std::collections::HashMap;
use std::sync::Arc;

use super::State;

#[derive(Debug)]
pub(super) struct Owners {
    lanes: HashMap<Arc<[u8]>, usize>,
    keys: Vec<Vec<Arc<[u8]>>>,
}

impl Owners {
    pub(super) fn new(lanes: usize) -> Self {
        Self { lanes: HashMap::new(), keys: vec![Vec::new(); lanes] }
    }
}

impl State {
    /// For a lane between two messages: frees the keys that it has finished, and gives it the next one if it has no other work.
    /// Returns the lanes to wake.
    pub(super) fn assign_keys(&mut self, lane: usize) -> Vec<usize> {
        let Some(mut owners) = self.owners.take() else { return Vec::new() };
        let is_pending = |key: &[u8]| {
            self.blocked[lane].has_key(key)
                || self.keyed[lane].iter().any(|(_, queued)| queued.message.key.as_deref() == Some(key))
        };
        for key in owners.keys[lane].extract_if(.., |key| !is_pending(key)) {
            owners.lanes.remove(&key);
        }
        let mut woken = Vec::new();
        while self.keyed[lane].is_empty()
            && let Some(key) = self.shared.front().and_then(|(_, next)| next.message.key.clone())
            && let Some((at, delivery)) = self.shared.pop_front()
        {
            let owner = *owners.lanes.entry(key[..].into()).or_insert_with_key(|key| {
                owners.keys[lane].push(Arc::clone(key));
                lane
            });
            self.lost += self.push_keyed(owner, at, delivery);
            woken.extend(self.wake(|idle| idle.lane == owner && owner != lane));
        }
        self.owners = Some(owners);
        woken
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use aftercommit_core::ConsumerName;
    use futures_util::FutureExt as _;
    use tokio::time::Instant;

    use crate::dispatch::Dispatch;
    use crate::dispatch::blocked::{Blocked, Until};
    use crate::metrics::Metrics;
    use crate::testing::{delivery, ids};

    fn take(dispatch: &Dispatch, lane: usize) -> Option<String> {
        ids(&dispatch.take(lane, 1, Duration::ZERO).now_or_never()??).pop()
    }

    #[tokio::test]
    async fn a_busy_lane_delays_only_its_own_key() {
        let dispatch = Dispatch::with_free_lanes(2);
        dispatch.push([delivery("a1", Some("a")), delivery("a2", Some("a")), delivery("plain", None)]);
        dispatch.push((0..20).map(|n| delivery(&n.to_string(), Some(&n.to_string()))));
        assert_eq!(take(&dispatch, 0).unwrap(), "a1");
        let others: Vec<_> = std::iter::from_fn(|| take(&dispatch, 1)).collect();
        assert_eq!(
            others,
            Vec::from_iter(["plain".to_owned()].into_iter().chain((0..20).map(|n| n.to_string())))
        );
        assert_eq!(take(&dispatch, 0).unwrap(), "a2");

        dispatch.push([delivery("a3", Some("a"))]);
        assert_eq!(take(&dispatch, 1), None, "a2 is still running");
        assert_eq!(take(&dispatch, 0).unwrap(), "a3");
        assert_eq!(take(&dispatch, 0), None);
        dispatch.push([delivery("a4", Some("a"))]);
        assert_eq!(take(&dispatch, 1).unwrap(), "a4", "the key is free again");
        assert_eq!(dispatch.lock().owners.as_ref().unwrap().lanes.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocked_key_keeps_its_order_while_its_lane_handles_others() {
        let (dispatch, second) = (Dispatch::with_free_lanes(2), Duration::from_secs(1));
        dispatch.push([delivery("a1", Some("a")), delivery("b1", Some("b")), delivery("a2", Some("a"))]);
        let first = dispatch.take(0, 1, Duration::ZERO).await.unwrap();
        let (mut blocked_keys, metrics) =
            (Blocked::default(), Metrics::new(&ConsumerName::new("c").unwrap(), "any"));
        blocked_keys.block(b"a", Until::Due(Instant::now() + second), first, &metrics);
        dispatch.block(0, &mut blocked_keys);
        assert_eq!((take(&dispatch, 0).unwrap(), take(&dispatch, 1)), ("b1".to_owned(), None));
        tokio::time::advance(second).await;
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| take(&dispatch, 0))), ["a1", "a2"]);
    }
}

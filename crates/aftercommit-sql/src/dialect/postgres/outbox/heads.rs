//! Remembers the heads of the queues that have a backlog.
//!
//! While an old snapshot stops vacuum, a *full lookup* of a head reads past every event that its queue has published since. So a
//! claim resumes at an earlier head, the *anchor*, and takes only events that were committed and due at the last full lookup and were never
//! claimed. That lookup's claim could have taken them too, had its limit been higher, so no new order becomes possible.
//!
//! A newer event needs a full lookup, and so does a head that has an expired lease, or was put back or republished. The anchor is
//! the last head but one, because that has left the queue, so republishing everything since some time includes it. A full lookup also
//! runs if the window has an event before the anchor, and after [`MAX_AGE`].
//!
//! An anchor is a sequence or a position. In a queue that has both kinds of event, the other kind always gets a full lookup.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use time::OffsetDateTime;

/// How long a full lookup is relied on, and how long a queue without claims is remembered.
pub(super) const MAX_AGE: Duration = Duration::from_secs(30);

/// A head with a lower key has too few predecessors to matter.
pub(super) const MIN_KEY: i64 = 32;

/// Every claim sends them all to the server.
const MAX_QUEUES: usize = 2_000;

/// The search for other queues also reads past published events. The time that a statement with a search takes beyond
/// `FAST_SEARCH` may be one part in this many of the elapsed time.
const SEARCH_RATIO: u32 = 20;
const FAST_SEARCH: Duration = Duration::from_millis(50);

/// The aggregate and the destination.
pub(super) type Queue = (String, String);

/// A head that a claim has locked.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) key: i64,
    /// Whether the key is the sequence instead of the position.
    pub(super) by_sequence: bool,
    /// The database's time of the queue's last full lookup.
    pub(super) verified_at: OffsetDateTime,
    /// Every transaction with a lower id had ended then. A later commit may also have added an event before the anchor.
    pub(super) horizon: i64,
}

/// The columns of `remembered` in `claim.sql`.
pub(super) type Columns =
    (Vec<String>, Vec<String>, Vec<bool>, Vec<i64>, Vec<i64>, Vec<OffsetDateTime>, Vec<i64>);

#[derive(Default)]
pub(super) struct Heads(Mutex<State>);

#[derive(Default)]
struct State {
    queues: HashMap<Queue, Entry>,
    next_search: Option<Instant>,
}

struct Entry {
    anchor: Option<i64>,
    head: Head,
    claimed_at: Instant,
}

impl Heads {
    /// Returns the queues that have an anchor, the most recently claimed first.
    pub(super) fn columns(&self, now: Instant) -> Columns {
        let mut state = self.0.lock();
        state.queues.retain(|_, entry| now < entry.claimed_at + MAX_AGE);
        let mut anchored = Vec::from_iter(
            state.queues.iter().filter_map(|(queue, entry)| Some((queue, entry.anchor?, entry))),
        );
        anchored.sort_unstable_by_key(|(.., entry)| Reverse(entry.claimed_at));
        let rows = anchored.into_iter().map(|((aggregate, destination), anchor, Entry { head, .. })| {
            (
                aggregate.clone(),
                destination.clone(),
                head.by_sequence,
                anchor,
                head.key,
                head.verified_at,
                head.horizon,
            )
        });
        rows.collect()
    }

    /// Only a claim that `is_full` has left a backlog, and adds queues.
    pub(super) fn record(&self, heads: Vec<(Queue, Head)>, is_full: bool, now: Instant) {
        let queues = &mut self.0.lock().queues;
        for (queue, head) in heads {
            let previous = queues.remove(&queue).map(|entry| entry.head);
            let may_add = is_full && queues.len() < MAX_QUEUES;
            if previous.is_some() || may_add {
                let is_earlier =
                    |previous: &Head| previous.by_sequence == head.by_sequence && previous.key < head.key;
                let anchor = previous.filter(is_earlier).map(|previous| previous.key);
                queues.insert(queue, Entry { anchor, head, claimed_at: now });
            }
        }
    }

    /// Follows the end of a backlog. The anchors would only slow down the claims of new events.
    pub(super) fn forget(&self) {
        self.0.lock().queues.clear();
    }

    /// Whether a claim may search the index for other queues. Otherwise it uses the remembered ones.
    pub(super) fn may_search(&self, now: Instant) -> bool {
        let state = self.0.lock();
        state.queues.is_empty() || state.next_search.is_none_or(|at| at <= now)
    }

    pub(super) fn record_search(&self, started: Instant, took: Duration) {
        self.0.lock().next_search =
            Some(started + (took.saturating_sub(FAST_SEARCH) * SEARCH_RATIO).min(MAX_AGE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(key: i64) -> Vec<(Queue, Head)> {
        vec![(
            Queue::default(),
            Head { key, by_sequence: true, verified_at: OffsetDateTime::UNIX_EPOCH, horizon: 0 },
        )]
    }

    #[test]
    fn anchor_is_the_last_head_but_one_of_an_advancing_queue() {
        let heads = Heads::default();
        let now = Instant::now();
        let claims = [(40, false), (50, true), (60, true), (70, false), (5, false), (80, true)];
        let anchors = claims.map(|(key, is_full)| {
            heads.record(head(key), is_full, now);
            heads.columns(now).3.pop()
        });
        assert_eq!(anchors, [None, None, Some(50), Some(60), None, Some(5)]);
        assert_eq!(heads.columns(now + MAX_AGE), Columns::default());
    }

    #[test]
    fn only_a_slow_search_postpones_the_next() {
        let heads = Heads::default();
        let now = Instant::now();
        heads.record_search(now, MAX_AGE);
        assert!(heads.may_search(now), "no queue is remembered");
        heads.record(head(40), true, now);
        assert!(!heads.may_search(now) && heads.may_search(now + MAX_AGE));
        heads.record_search(now, FAST_SEARCH);
        assert!(heads.may_search(now));
    }
}

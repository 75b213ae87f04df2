//! Group commit of acquisitions.
//!
//! The first lane that needs a lease leads a group, and others join while the previous group commits. So groups grow with the load,
//! and an idle consumer waits for nothing.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc::{self, error::SendError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Acquisition, LeaseKey};
use crate::panic::lock;

/// The longest wait for the previous group, which may itself wait for a row lock.
const MAX_WAIT: Duration = Duration::from_millis(50);

/// How much longer a group stays open under load. Planning and committing cost far more than another member.
const LINGER: Duration = Duration::from_millis(2);

/// How often a group may [linger again](Group::grow).
const MAX_LINGERS: usize = 8;

/// When the lease was requested, and the result.
pub(crate) type Reply = (Instant, Acquisition);

type Request = (Arc<LeaseKey>, oneshot::Sender<Reply>);

#[derive(Default)]
pub(crate) struct Groups {
    /// The group that lanes can join.
    open: Mutex<Option<mpsc::UnboundedSender<Request>>>,
    committing: tokio::sync::Mutex<()>,
}

/// A leader's group. Dropping it fails the replies of all members.
pub(crate) struct Group {
    requests: Vec<Request>,
    joined: mpsc::UnboundedReceiver<Request>,
    lingers: usize,
}

impl Groups {
    /// Joins the open group, or returns a new one that the caller must lead.
    pub(crate) fn join(&self, key: Arc<LeaseKey>) -> (Option<Group>, oneshot::Receiver<Reply>) {
        let (sender, reply) = oneshot::channel();
        let mut open = lock(&self.open);
        let sent = match &*open {
            Some(group) => group.send((key, sender)),
            None => Err(SendError((key, sender))),
        };
        let group = sent.err().map(|SendError(request)| {
            let (group, joined) = mpsc::unbounded_channel();
            *open = Some(group);
            Group { requests: vec![request], joined, lingers: 0 }
        });
        (group, reply)
    }

    /// Waits for the previous group. The next one waits until the result is dropped.
    pub(crate) async fn turn(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        if let Ok(turn) = self.committing.try_lock() {
            return Some(turn);
        }
        let turn = tokio::time::timeout(MAX_WAIT, self.committing.lock()).await.ok();
        tokio::time::sleep(LINGER).await;
        turn
    }
}

impl Group {
    /// Waits briefly for more members, and returns whether they arrive fast enough to do so again. This is for when lanes wait for
    /// connections: an earlier lease would only lengthen that queue.
    pub(crate) async fn grow(&mut self) -> bool {
        tokio::time::sleep(LINGER).await;
        self.lingers += 1;
        self.lingers < MAX_LINGERS && self.joined.len() >= self.lingers
    }

    /// Admits no more members, and returns their keys.
    pub(crate) fn close(&mut self) -> Vec<&LeaseKey> {
        self.joined.close();
        while let Ok(request) = self.joined.try_recv() {
            self.requests.push(request);
        }
        self.requests.iter().map(|(key, _)| &**key).collect()
    }

    pub(crate) fn reply(self, requested_at: Instant, results: Vec<Acquisition>) {
        for ((_, member), result) in self.requests.into_iter().zip(results) {
            // The lease of a lane that has ended expires.
            let _ = member.send((requested_at, result));
        }
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::{ConsumerName, MessageId};

    use super::*;

    fn key(id: &str) -> Arc<LeaseKey> {
        Arc::new(LeaseKey::new(ConsumerName::new("sms").unwrap(), MessageId::new(id).unwrap()))
    }

    #[tokio::test]
    async fn members_join_until_the_group_closes_and_get_their_own_results() {
        let groups = Groups::default();
        let ((first, a), (second, b)) = (groups.join(key("a")), groups.join(key("b")));
        let mut group = first.unwrap();
        assert!(second.is_none());
        assert_eq!(Vec::from_iter(group.close().iter().map(|key| key.id.as_str())), ["a", "b"]);
        assert!(groups.join(key("c")).0.is_some());

        let granted = Acquisition::Granted { attempt: 1, taken_from: None };
        group.reply(Instant::now(), vec![Acquisition::Done, granted.clone()]);
        assert_eq!([a.await.unwrap().1, b.await.unwrap().1], [Acquisition::Done, granted]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_consumer_waits_and_a_blocked_group_does_not_stop_the_next() {
        let groups = Groups::default();
        let start = Instant::now();
        let blocked = groups.turn().await;
        assert!(blocked.is_some() && start.elapsed().is_zero());
        assert!(groups.turn().await.is_none());
        assert_eq!(start.elapsed(), MAX_WAIT + LINGER);
    }

    #[tokio::test(start_paused = true)]
    async fn group_grows_only_while_members_arrive_and_for_a_limited_time() {
        for (members, millis) in [(0, 2), (3, 8), (100, 16)] {
            let groups = Groups::default();
            let start = Instant::now();
            let mut group = groups.join(key("leader")).0.unwrap();
            (0..members).for_each(|number| drop(groups.join(key(&number.to_string()))));
            while group.grow().await {}
            assert_eq!((start.elapsed().as_millis(), group.close().len()), (millis, members + 1));
        }
    }

    #[tokio::test]
    async fn leader_that_fails_leaves_no_member_waiting() {
        let groups = Groups::default();
        let ((group, a), (_, b)) = (groups.join(key("a")), groups.join(key("b")));
        drop(group);
        assert!(a.await.is_err() && b.await.is_err());
        assert!(groups.join(key("c")).0.is_some());
    }
}

//! Group commit of acquisitions, completions and lookups.
//!
//! The first lane with a request leads a group, and others join while the previous group commits. So groups grow with the load,
//! and an idle consumer waits for nothing.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc::{self, error::SendError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Acquisition, LeaseKey};

/// The longest wait for the previous group, which may itself wait for a row lock.
const MAX_WAIT: Duration = Duration::from_millis(50);

/// How much longer a group stays open while connections are scarce. Planning and committing cost far more than another member.
const LINGER: Duration = Duration::from_millis(2);

/// How often a group may [linger](Group::grow).
const MAX_LINGERS: usize = 8;

/// When the lease was requested, and the result.
pub(crate) type Reply = (Instant, Acquisition);

pub(crate) type Acquisitions = Groups<Arc<LeaseKey>, Reply>;

type Member<Q, R> = (Q, oneshot::Sender<R>);

/// The groups of requests `Q` with replies `R`.
pub(crate) struct Groups<Q, R> {
    /// The group that lanes can join.
    open: Mutex<Option<mpsc::UnboundedSender<Member<Q, R>>>>,
    committing: tokio::sync::Mutex<()>,
}

/// A leader's group. Dropping it fails the replies of all members.
pub(crate) struct Group<Q, R> {
    members: Vec<Member<Q, R>>,
    joined: mpsc::UnboundedReceiver<Member<Q, R>>,
    lingers: usize,
}

impl<Q, R> Default for Groups<Q, R> {
    fn default() -> Self {
        Self { open: Mutex::default(), committing: tokio::sync::Mutex::default() }
    }
}

impl<Q, R> Groups<Q, R> {
    /// Joins the open group, or returns a new one that the caller must lead.
    pub(crate) fn join(&self, request: Q) -> (Option<Group<Q, R>>, oneshot::Receiver<R>) {
        let (sender, reply) = oneshot::channel();
        let mut open = self.open.lock();
        let sent = match &*open {
            Some(group) => group.send((request, sender)),
            None => Err(SendError((request, sender))),
        };
        let group = sent.err().map(|SendError(member)| {
            let (group, joined) = mpsc::unbounded_channel();
            *open = Some(group);
            Group { members: vec![member], joined, lingers: 0 }
        });
        (group, reply)
    }

    /// Waits for the previous group. The next one waits until the result is dropped.
    pub(crate) async fn turn(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        tokio::time::timeout(MAX_WAIT, self.committing.lock()).await.ok()
    }
}

impl<Q, R> Group<Q, R> {
    /// Waits briefly for more members, and returns whether they arrive fast enough to do so again. This is for when lanes wait for
    /// connections: an earlier lease would only lengthen that queue.
    pub(crate) async fn grow(&mut self) -> bool {
        tokio::time::sleep(LINGER).await;
        self.lingers += 1;
        self.lingers < MAX_LINGERS && self.joined.len() >= self.lingers
    }

    /// Admits no more members, and returns their requests.
    pub(crate) fn close(&mut self) -> Vec<&Q> {
        self.joined.close();
        while let Ok(member) = self.joined.try_recv() {
            self.members.push(member);
        }
        self.members.iter().map(|(request, _)| request).collect()
    }

    /// `replies` are in the order of the requests.
    pub(crate) fn reply(self, replies: impl IntoIterator<Item = R>) {
        for ((_, member), reply) in self.members.into_iter().zip(replies) {
            // The lane may have ended. Its lease then expires, or its message is found to be a duplicate.
            let _ = member.send(reply);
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
        let groups = Acquisitions::default();
        let ((first, a), (second, b)) = (groups.join(key("a")), groups.join(key("b")));
        let mut group = first.unwrap();
        assert!(second.is_none());
        assert_eq!(Vec::from_iter(group.close().iter().map(|key| key.id.as_str())), ["a", "b"]);
        assert!(groups.join(key("c")).0.is_some());

        let granted = Acquisition::Granted { attempt: 1, taken_from: None, has_bare_key: false };
        group.reply([Acquisition::Done, granted.clone()].map(|result| (Instant::now(), result)));
        assert_eq!([a.await.unwrap().1, b.await.unwrap().1], [Acquisition::Done, granted]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_consumer_waits_and_a_blocked_group_does_not_stop_the_next() {
        let groups = Acquisitions::default();
        let start = Instant::now();
        let blocked = groups.turn().await;
        assert!(blocked.is_some() && start.elapsed().is_zero());
        assert!(groups.turn().await.is_none());
        assert_eq!(start.elapsed(), MAX_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn group_grows_only_while_members_arrive_and_for_a_limited_time() {
        for (members, millis) in [(0, 2), (3, 8), (100, 16)] {
            let groups = Acquisitions::default();
            let start = Instant::now();
            let mut group = groups.join(key("leader")).0.unwrap();
            (0..members).for_each(|number| drop(groups.join(key(&number.to_string()))));
            while group.grow().await {}
            assert_eq!((start.elapsed().as_millis(), group.close().len()), (millis, members + 1));
        }
    }

    #[tokio::test]
    async fn leader_that_fails_leaves_no_member_waiting() {
        let groups = Acquisitions::default();
        let ((group, a), (_, b)) = (groups.join(key("a")), groups.join(key("b")));
        drop(group);
        assert!(a.await.is_err() && b.await.is_err());
        assert!(groups.join(key("c")).0.is_some());
    }
}

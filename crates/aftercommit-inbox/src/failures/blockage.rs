//! The stored messages that wait behind a failed one.

use std::time::Duration;

/// How long messages wait behind a failed one before that is reported. With the delays of heartbeats and scrapes, it makes a minute.
pub const BLOCKED_AFTER: Duration = Duration::from_secs(30);

/// The messages of one subscription that wait behind retries or dead letters of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Blockage {
    /// The consumer.
    pub consumer: String,
    /// The queue or topic.
    pub source: String,
    /// The number of messages that wait.
    pub messages: u64,
    /// The number of their keys.
    pub keys: u64,
    /// The longest wait.
    pub waited: Duration,
    /// The failed message behind which the most wait.
    pub blocker: Blocker,
}

/// A failed message that blocks its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Blocker {
    /// Its row's id.
    pub position: i64,
    /// Its id, if it has one.
    pub message_id: Option<String>,
    /// Its last error.
    pub error: Option<String>,
    /// The number of messages behind it.
    pub messages: u64,
    /// Whether it is a dead letter instead of a retry.
    pub is_dead: bool,
    /// Whether its handler has no route for it.
    pub lacks_route: bool,
    /// Whether it has no key, so that it blocks all messages of its queue or partition that have none.
    pub is_keyless: bool,
}

impl Blockage {
    /// Names what the messages wait behind, such as `the dead letter "evt-17"`.
    #[must_use]
    pub fn behind(&self) -> String {
        let Blocker { position, message_id, messages, is_dead, .. } = &self.blocker;
        let kind = if *is_dead { "dead letter" } else { "failing message" };
        let blocker = match message_id {
            Some(id) => format!("the {kind} {id:?}"),
            None => format!("the {kind} at position {position}"),
        };
        if self.keys > 1 {
            format!("failed messages of {} keys, {messages} of them behind {blocker}", self.keys)
        } else {
            blocker
        }
    }
}

impl Blocker {
    /// What frees the messages behind it, and when to run the [`command`](Self::command).
    #[must_use]
    pub const fn fix(&self) -> &'static str {
        if self.lacks_route {
            "deploy a handler that routes or ignores its type, which runs it again by itself; to lose it instead, write discard in place of show"
        } else {
            "fix its cause and replay it, or skip it by writing discard in place of replay"
        }
    }

    /// The arguments of the `aftercommit` command that frees them, or shows the message if only a deploy can. They need no quoting.
    #[must_use]
    pub fn command(&self) -> String {
        let action = if self.lacks_route { "show" } else { "replay" };
        let state = if self.is_dead { "" } else { " --state retrying" };
        format!("dlq {action}{state} --position {}", self.position)
    }
}

//! The stored messages that run again by themselves.

use std::time::Duration;

use super::record::{KeyId, State};

/// What a stored message waits for, apart from its delay or a replay. Any later failure or replay removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trigger {
    /// Another message's success, or a new message of its key. No success has confirmed its last attempt, so an outage may have spent it.
    Traffic,
    /// Further [refusals](crate::lease::Refused), which would make this dead letter's part of a series. Another message's success removes
    /// this trigger.
    Refusals,
    /// The repair that ends its series of refusals. It is retried meanwhile, and the trigger only marks it as part of that series.
    Repair,
    /// A deployment with this route.
    Route(MissingRoute),
}

/// What a dead letter's handler had no route for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingRoute {
    /// The event type.
    pub event_type: Option<String>,
    /// The schema version.
    pub version: Option<String>,
    /// How its row waits.
    pub wait: RouteWait,
}

impl MissingRoute {
    /// Creates a missing route.
    #[must_use]
    pub const fn new(event_type: Option<String>, version: Option<String>, wait: RouteWait) -> Self {
        Self { event_type, version, wait }
    }
}

/// How a dead letter waits for its route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteWait {
    /// The handler rejects its type. It waits like any dead letter, and does not run by itself once it may be overtaken.
    Rejected,
    /// The handler would have taken it as one of all other types, but a running instance has a route for it. It waits like any
    /// dead letter.
    Left,
    /// The same, but no running instance has that route. Its row has the [set-aside id](KeyId::set_aside) of its key, and so blocks
    /// no message.
    SetAside,
}

impl RouteWait {
    /// The name under which it is stored.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Rejected => "route",
            Self::Left => "left",
            Self::SetAside => "set_aside",
        }
    }

    /// Returns the variant with this [name](Self::as_str).
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Rejected, Self::Left, Self::SetAside].into_iter().find(|wait| wait.as_str() == name)
    }
}

/// A row that has a [`Trigger`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingReplay {
    /// The row's id.
    pub id: i64,
    /// Its key.
    pub key_id: KeyId,
    /// [`State::Retrying`] or [`State::Dead`].
    pub state: State,
    /// The time since its last failure.
    pub failed_ago: Duration,
    /// The size of its message.
    pub size: usize,
    /// The time since it was stored.
    pub stored_ago: Duration,
    /// Set by the consumer: whether it repeats its last attempt, rather than taking the next.
    pub repeats_attempt: bool,
    /// Whether another message has succeeded since its last failure.
    pub(crate) follows_success: bool,
    /// Whether a message of its key waits.
    pub has_waiting: bool,
    /// Whether it has an ordering key that was derived by another [rule](super::Scope::key_rule) than the scope's.
    pub has_other_rule: bool,
    /// What it was when it was read.
    pub stamp: Stamp,
}

/// The part of a row that changes when it fails again, or when another message of its key arrives or ends. Only its store reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stamp {
    /// The time of its last failure, in the store's unit.
    pub failed_at: Option<i64>,
    /// Its trigger.
    pub trigger: Option<Trigger>,
    /// Whether it is a dead letter that blocks its key wherever a retry does.
    pub blocks_key: bool,
    /// Whether it is a dead letter.
    pub is_dead: bool,
    /// The dead letter of its key that has no successor yet.
    pub awaits_successor: Option<i64>,
    /// The first unfinished row of its key.
    pub first_unfinished: Option<i64>,
}

impl PendingReplay {
    /// Returns the key's id and the trigger that it has after [`toggle_set_aside`](super::FailureStore::toggle_set_aside).
    #[must_use]
    pub fn toggled(&self) -> Option<(KeyId, MissingRoute)> {
        let Some(Trigger::Route(route)) = &self.stamp.trigger else { return None };
        let wait = match route.wait {
            RouteWait::Rejected => return None,
            RouteWait::Left => RouteWait::SetAside,
            RouteWait::SetAside => RouteWait::Left,
        };
        Some((self.key_id.set_aside(), MissingRoute { wait, ..route.clone() }))
    }

    /// Whether it was left to another deployment's route, and so runs even if its key has continued.
    pub(crate) fn was_left(&self) -> bool {
        matches!(&self.stamp.trigger, Some(Trigger::Route(route)) if route.wait != RouteWait::Rejected)
    }

    /// Creates an entry without the optional fields.
    #[must_use]
    pub fn new(id: i64, key_id: KeyId, state: State) -> Self {
        Self {
            id,
            key_id,
            state,
            failed_ago: Duration::ZERO,
            size: 0,
            stored_ago: Duration::ZERO,
            repeats_attempt: false,
            follows_success: false,
            has_waiting: false,
            has_other_rule: false,
            stamp: Stamp::default(),
        }
    }
}

/// A stored message that is not a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unfinished {
    /// The row's id.
    pub id: i64,
    /// Its state.
    pub state: State,
    /// The time since its last failure, if it has failed.
    pub failed_ago: Option<Duration>,
}

impl Unfinished {
    /// Creates an entry.
    #[must_use]
    pub const fn new(id: i64, state: State, failed_ago: Option<Duration>) -> Self {
        Self { id, state, failed_ago }
    }
}

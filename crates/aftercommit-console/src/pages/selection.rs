//! The stored messages that a page's address selects.

use std::time::Duration;

use aftercommit_core::FailureClass;
use aftercommit_inbox::dead_letters::{Query, State};
use serde::{Deserialize, Serialize};

use super::{Badge, Tone, given};
use crate::error::PageError;
use crate::request::link;

/// The parameter, its label, whether it selects the newer messages, and the age in minutes.
pub(super) const AGES: [(&str, &str, bool, u64); 6] = [
    ("15m", "Last 15 minutes", true, 15),
    ("1h", "Last hour", true, 60),
    ("1d", "Last 24 hours", true, 24 * 60),
    ("7d", "Last 7 days", true, 7 * 24 * 60),
    ("before-1d", "Older than 24 hours", false, 24 * 60),
    ("before-7d", "Older than 7 days", false, 7 * 24 * 60),
];

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Selection {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) state: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) consumer: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) class: String,
    #[serde(skip_serializing_if = "String::is_empty", rename = "type")]
    pub(super) event_type: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) error: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) age: String,
    /// Empty for the messages without an error.
    pub(super) cause: Option<String>,
    pub(super) id: Option<String>,
    pub(super) row: Option<i64>,
}

impl Selection {
    pub(super) fn of(state: State, consumer: &str) -> Self {
        let state = if state == State::Dead { "" } else { state.as_str() };
        Self { state: state.to_owned(), consumer: consumer.to_owned(), ..Self::default() }
    }

    /// An unknown value is an error, because ignoring it would select more messages.
    pub(super) fn query(&self) -> Result<Query, PageError> {
        let unknown =
            |name: &str| PageError::invalid(format!("the {name} is not one of those in the filter"));
        let mut query = Query::default();
        if !self.state.is_empty() {
            query.state = State::parse(&self.state).ok_or_else(|| unknown("state"))?;
        }
        if !self.class.is_empty() {
            query.class = Some(
                FailureClass::ALL
                    .iter()
                    .copied()
                    .find(|it| it.as_str() == self.class)
                    .ok_or_else(|| unknown("class"))?,
            );
        }
        if !self.age.is_empty() {
            let (.., is_newer, minutes) =
                AGES.into_iter().find(|it| it.0 == self.age).ok_or_else(|| unknown("age"))?;
            *(if is_newer { &mut query.newer_than } else { &mut query.older_than }) =
                Some(Duration::from_mins(minutes));
        }
        [query.consumer, query.event_type, query.error] =
            [&self.consumer, &self.event_type, &self.error].map(|it| given(it));
        (query.key, query.cause) = (given(&self.key).map(String::into_bytes), self.cause.clone());
        (query.message_id, query.position) = (self.id.clone(), self.row.map(|row| row.to_string()));
        Ok(query)
    }

    /// Whether more than the state and the consumer is specified.
    pub(super) fn is_filtered(&self) -> bool {
        Self { state: String::new(), consumer: String::new(), ..self.clone() } != Self::default()
    }

    pub(super) fn link(&self) -> String {
        link("failures", self)
    }

    pub(super) fn action_link(&self, action: &str) -> String {
        link(&format!("failure-action?action={action}"), self)
    }
}

/// How the pages name a state.
pub(super) struct Names {
    pub(super) title: &'static str,
    pub(super) noun: &'static str,
    pub(super) meaning: &'static str,
    /// The verb for a replay, where one has an effect.
    pub(super) replay: Option<&'static str>,
    pub(super) badge: Badge,
}

pub(super) const fn names(state: State) -> Names {
    let (title, noun, meaning, replay, badge) = match state {
        State::Dead => (
            "Dead letters",
            "dead letter",
            "Messages that fail permanently are kept until they are replayed or discarded.",
            Some("Replay"),
            Tone::Bad.badge("Dead letter"),
        ),
        State::Retrying => (
            "Retries",
            "retrying message",
            "Messages that fail temporarily run again after a backoff.",
            Some("Retry"),
            Tone::Warning.badge("Retrying"),
        ),
        State::Early => (
            "Early",
            "early event",
            "An early event waits for an earlier event of its aggregate.",
            None,
            Tone::Warning.badge("Early"),
        ),
        _ => (
            "Waiting",
            "waiting message",
            "A message waits after a replay, or behind a failed message of the same key.",
            None,
            Tone::Neutral.badge("Waiting"),
        ),
    };
    Names { title, noun, meaning, replay, badge }
}

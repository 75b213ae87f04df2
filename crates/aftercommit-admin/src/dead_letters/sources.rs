//! Finds the stored messages that no subscription reads, and moves them to another source.

use std::collections::BTreeSet;

use aftercommit_core::{Fault, StoreError, Subscription};
use aftercommit_inbox::driver::control::InstanceState;
use aftercommit_inbox::driver::dead_letters::retry_conflicts;
use aftercommit_inbox::driver::failures::Scope;
use serde::Serialize;

use crate::Admin;
use crate::recording::Recording;
use crate::text::command;

/// A source that has stored messages, while their consumer reads only other sources. It displays as that statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UnreadSource {
    /// The consumer.
    pub consumer: String,
    /// The queue or topic.
    pub source: String,
    /// The number of its stored messages, in any state.
    pub messages: u64,
    /// The sources that the consumer reads, sorted.
    pub current_sources: Vec<String>,
}

impl UnreadSource {
    /// What an operator can do, with the command in backticks.
    #[must_use]
    pub fn fix(&self) -> String {
        let command = self.command();
        format!(
            "if the source was renamed, run `{command}` on this database; otherwise start an instance on it"
        )
    }

    pub(crate) fn command(&self) -> String {
        let to = if let [only] = &self.current_sources[..] { only } else { "SOURCE" };
        command("dlq move", &[("consumer", &self.consumer), ("source", &self.source), ("to", to)])
    }

    /// `read` has the consumer and source of each current subscription.
    pub(crate) fn of(
        consumer: String,
        source: String,
        messages: u64,
        read: &BTreeSet<(String, String)>,
    ) -> Option<Self> {
        let of_consumer = read.iter().filter(|(name, _)| *name == consumer);
        let current_sources = Vec::from_iter(of_consumer.map(|(_, source)| source.clone()));
        let is_unread = !current_sources.is_empty() && !current_sources.contains(&source);
        is_unread.then_some(Self { consumer, source, messages, current_sources })
    }
}

impl std::fmt::Display for UnreadSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { consumer, source, messages, current_sources } = self;
        let (plural, current) = (if *messages == 1 { "" } else { "s" }, current_sources.join(", "));
        write!(f, "{consumer} has {messages} stored message{plural} from {source}, but reads only {current}")
    }
}

impl Admin {
    /// Returns the sources with stored messages that neither a responsive instance nor one of `subscriptions` reads. A consumer that has
    /// neither is only stopped, and is left out. It reads every stored message's row.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn unread_sources(
        &self,
        subscriptions: &[Subscription],
    ) -> Result<Vec<UnreadSource>, StoreError> {
        let mut read = self.running_sources().await?;
        read.extend(subscriptions.iter().map(|it| (it.consumer.to_string(), it.source.clone())));
        if read.is_empty() {
            return Ok(Vec::new());
        }
        let unread = |(consumer, source, messages)| UnreadSource::of(consumer, source, messages, &read);
        Ok(self.failure_admin.sources().await?.into_iter().filter_map(unread).collect())
    }

    /// The consumer and source of each responsive instance.
    async fn running_sources(&self) -> Result<BTreeSet<(String, String)>, StoreError> {
        let mut instances = self.control.instances(None).await?;
        instances.retain(|it| it.state != InstanceState::Unresponsive);
        Ok(instances.into_iter().map(|it| (it.consumer, it.source)).collect())
    }

    /// Moves all stored messages of a subscription to another source of its consumer, the oldest first, and completes the recording.
    /// `progress` receives their number so far. Instances may be running on `to`.
    ///
    /// # Errors
    /// [`Fault::Refused`] while an instance reads the old source, because it would overtake the part of a key that has moved.
    /// Any other [`StoreError`] if a statement fails. Calling it again moves the rest.
    ///
    /// # Cancel safety
    /// As [`Recording::run`]. Each batch is atomic.
    pub async fn move_messages(
        &self,
        from: &Subscription,
        to: &str,
        recording: Recording,
        mut progress: impl FnMut(u64),
    ) -> Result<u64, StoreError> {
        let (old, mut new) = (Scope::of(from), Scope::of(from));
        to.clone_into(&mut new.source);
        let change = async {
            let (mut after, mut moved) = (0, 0);
            while old != new && !recording.stop().is_cancelled() {
                let Scope { consumer, source, .. } = &old;
                if self.running_sources().await?.contains(&(consumer.to_string(), source.clone())) {
                    let what = format!(
                        "an instance of {consumer} still reads {source}; stop it before moving its messages"
                    );
                    return Err(StoreError::new(Fault::Refused, what));
                }
                let rows = retry_conflicts(|| self.failure_admin.move_rows(&old, &new, after)).await?;
                let Some(last) = rows.last() else { break };
                (after, moved) = (*last, moved + rows.len() as u64);
                recording.set_changed(moved);
                progress(moved);
            }
            Ok(moved)
        };
        recording.run(change).await
    }
}

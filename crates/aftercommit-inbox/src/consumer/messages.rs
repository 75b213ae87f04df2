//! The builder's methods for how a message is read: its conversion, type, id and ordering key.

use std::sync::Arc;

use aftercommit_core::{Converter, IdPolicy, Message};
use bytes::Bytes;

use super::Consumer;
use crate::store::InboxStore;

impl<S: InboxStore> Consumer<S> {
    /// Where the message id comes from. Default: the broker's native id field; a message without an id is
    /// dead-lettered.
    #[must_use]
    pub fn ids(mut self, policy: IdPolicy) -> Self {
        self.settings.ids = policy;
        self
    }

    /// The policy that an earlier deployment used. A message that the inbox has under that id stays a duplicate. A start with a
    /// changed policy is refused without it, until the consumer's retention has passed, or else 7 days.
    ///
    /// It reads the message before any [converter](Self::converter). A transaction is preceded by one query if the two ids differ.
    #[must_use]
    pub fn former_ids(mut self, policy: IdPolicy) -> Self {
        if self.settings.former_ids.replace(policy).is_some() {
            self.settings.repeated_call = Some("Consumer::former_ids");
        }
        self
    }

    /// Says what an [id function](IdPolicy::from_fn) reads, such as `the field /eventId`. The database records the text, so that a
    /// start is refused when it has changed. Default: all functions count as the same.
    #[must_use]
    pub fn describe_ids(mut self, text: impl Into<String>) -> Self {
        self.settings.id_function = Some(text.into());
        self
    }

    /// Gives the function of [`former_ids`](Self::former_ids) the text that it had as [`describe_ids`](Self::describe_ids).
    #[must_use]
    pub fn describe_former_ids(mut self, text: impl Into<String>) -> Self {
        self.settings.former_id_function = Some(text.into());
        self
    }

    /// States that a typed handler without a router, such as [`typed_fn`](crate::typed_fn) or [`leased`](crate::leased), is meant for
    /// every message of its source, whatever its event type and version. Otherwise the consumer refuses to start with such a handler.
    #[must_use]
    pub const fn accept_mixed_types(mut self) -> Self {
        self.settings.accepts_mixed_types = true;
        self
    }

    /// Adds a [`Converter`], such as a Schema Registry client. Several run in the order of these calls, and each
    /// [loads](Converter::load) from the original message.
    #[must_use]
    pub fn converter(mut self, converter: impl Converter) -> Self {
        self.settings.hooks.converters.push(Arc::new(converter));
        self
    }

    /// Orders messages by what `key_of` returns, instead of by [`Message::key`]. A message for which it returns `None` or panics
    /// keeps its own key. The handler always gets the message's own. A dead letter [records](crate::dead_letters::DeadLetter::ordering_key)
    /// both, so that its replay keeps this order.
    ///
    /// The broker does not know this key, so across instances the order holds only within a queue or partition.
    ///
    /// ```no_run
    /// # use aftercommit_inbox::{Consumer, InboxStore, json};
    /// #[derive(serde::Deserialize)]
    /// struct Event {
    ///     order_id: String,
    /// }
    ///
    /// # fn example<S: InboxStore>(consumer: Consumer<S>) -> Consumer<S> {
    /// consumer.key_from(|message| json::<Event>(message).ok().map(|event| event.order_id))
    /// # }
    /// ```
    #[must_use]
    pub fn key_from<T: AsRef<[u8]>>(
        mut self,
        key_of: impl Fn(&Message) -> Option<T> + Send + Sync + 'static,
    ) -> Self {
        let key_of = move |message: &Message| key_of(message).map(|key| Bytes::copy_from_slice(key.as_ref()));
        if self.settings.hooks.key.replace(Arc::new(key_of)).is_some() {
            self.settings.repeated_call = Some("Consumer::key_from");
        }
        self
    }

    /// Names the [key function](Self::key_from), so that an instance need not run it on the blocking messages that others have stored
    /// under this version. Change it whenever the function or a converter changes a key. Default: each instance has its own version.
    #[must_use]
    pub fn key_version(mut self, version: impl Into<String>) -> Self {
        self.settings.hooks.key_version = Some(version.into());
        self
    }

    /// Treats the messages without a key of each queue or partition as one key, so that they run one at a time and in order.
    /// With [blocking keys](aftercommit_core::RetryPolicy::blocking_keys), as by default, they also wait for each other's retries, but not behind a dead letter.
    /// Default: they run concurrently.
    #[must_use]
    pub const fn ordered_keyless(mut self) -> Self {
        self.settings.ordered_keyless = Some(true);
        self
    }

    /// Adds a callback for each message that a handler has applied or rejected, for example to count it once although its handler
    /// ran several times. It runs after the commit, so a crash can skip it. It must not block; a panic is caught and logged.
    #[must_use]
    pub fn on_committed(mut self, callback: impl Fn(&Message) + Send + Sync + 'static) -> Self {
        let earlier = self.settings.hooks.on_committed.take();
        self.settings.hooks.on_committed = Some(Arc::new(move |message| {
            if let Some(earlier) = &earlier {
                earlier(message);
            }
            callback(message);
        }));
        self
    }
}

//! The thread-local context of a handler call.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use super::cause::Cause;
use crate::message::Message;

thread_local! {
    /// Set only during a poll, so it needs no runtime and follows a future from one thread to another.
    static CURRENT: RefCell<Handling> = RefCell::default();
    /// Whether [`record_append`] was called during the current poll.
    static HAS_APPENDED: Cell<bool> = const { Cell::new(false) };
}

/// The context of one handler call.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Handling {
    correlation_id: Option<Arc<str>>,
    is_rebuilding: bool,
    cause: Option<Arc<Cause>>,
}

impl Handling {
    /// Creates the context of a call for these messages. A batch has a correlation id only if all its messages have the same one.
    #[must_use]
    pub fn new(messages: &[&Message], is_rebuilding: bool) -> Self {
        let first = messages.first().and_then(|message| message.correlation_id.as_deref());
        let is_shared = messages.iter().all(|message| message.correlation_id.as_deref() == first);
        Self { correlation_id: first.filter(|_| is_shared).map(Arc::from), is_rebuilding, cause: None }
    }

    /// Returns the context of the running call, which is the default one outside a handler.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.with_borrow(Self::clone)
    }

    /// Sets the one message of the call, from which its events' ids are derived. Without it, they are random.
    #[must_use]
    pub fn caused_by(self, cause: Option<Cause>) -> Self {
        Self { cause: cause.map(Arc::new), ..self }
    }

    /// Runs a call in this context.
    ///
    /// # Cancel safety
    /// As `call`.
    pub async fn scope<T>(mut self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        poll_fn(|context| {
            let _entered = Entered::new(&mut self);
            call.as_mut().poll(context)
        })
        .await
    }
}

/// Holds the outer context, and restores it even if the poll panics.
struct Entered<'a>(&'a mut Handling);

impl<'a> Entered<'a> {
    fn new(handling: &'a mut Handling) -> Self {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, handling));
        Self(handling)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.0));
    }
}

/// Returns the correlation id of the message being handled, or `None` outside a handler.
#[must_use]
pub fn correlation_id() -> Option<Arc<str>> {
    CURRENT.with_borrow(|current| current.correlation_id.clone())
}

/// Returns the source of the running call's event ids, if that call is for exactly one message.
#[must_use]
pub fn current_cause() -> Option<Arc<Cause>> {
    CURRENT.with_borrow(|current| current.cause.clone())
}

/// Whether the message being handled had been handled before its consumer was rebuilt.
///
/// The outbox then appends, schedules and cancels nothing. A handler must skip any other effect that is not part of its projection.
#[must_use]
pub fn is_rebuilding() -> bool {
    CURRENT.with_borrow(|current| current.is_rebuilding)
}

/// Records that the current handler has appended an event, so that its commit wakes the relays. Outside a handler it has no effect.
///
/// The outbox stores call it. Call it yourself after appending with your own SQL, or through a trigger.
pub fn record_append() {
    HAS_APPENDED.set(true);
}

/// Runs a call, and also returns whether it has [recorded an append](record_append).
///
/// # Cancel safety
/// As `call`.
pub async fn detect_append<T>(call: impl Future<Output = T>) -> (T, bool) {
    let mut call = pin!(call);
    let mut has_appended = false;
    let output = poll_fn(|context| {
        let outer = HAS_APPENDED.replace(false);
        let polled = call.as_mut().poll(context);
        has_appended |= HAS_APPENDED.replace(outer);
        polled
    })
    .await;
    (output, has_appended)
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn message(correlation_id: &str) -> Message {
        let mut message = Message::default();
        message.correlation_id = Some(correlation_id.to_owned());
        message
    }

    #[test]
    fn context_is_set_only_while_its_call_is_polled() {
        let mut seen = Vec::new();
        let call = poll_fn(|_| {
            seen.push((correlation_id(), is_rebuilding()));
            Poll::<()>::Pending
        });
        let mut scoped = Box::pin(Handling::new(&[&message("a")], true).scope(call));
        for _ in 0..2 {
            assert!(scoped.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert_eq!((correlation_id(), is_rebuilding()), (None, false));
        }
        drop(scoped);
        assert_eq!(seen, [(Some("a".into()), true), (Some("a".into()), true)]);
    }

    #[test]
    fn append_belongs_to_the_call_that_made_it() {
        let mut context = Context::from_waker(Waker::noop());
        let mut polls = 0;
        let mut appending = pin!(detect_append(poll_fn(|_| {
            polls += 1;
            if polls > 1 {
                return Poll::Ready(());
            }
            record_append();
            Poll::Pending
        })));
        assert!(appending.as_mut().poll(&mut context).is_pending());
        record_append();
        assert_eq!(pin!(detect_append(async {})).poll(&mut context), Poll::Ready(((), false)));
        assert_eq!(appending.poll(&mut context), Poll::Ready(((), true)));
    }

    #[test]
    fn batch_has_a_correlation_id_only_if_its_messages_share_one() {
        let of = |messages: &[&Message]| Handling::new(messages, false).correlation_id;
        assert_eq!(of(&[&message("a"), &message("a")]), Some("a".into()));
        assert_eq!(of(&[&message("a"), &message("b")]), None);
        assert_eq!(of(&[&message("a"), &Message::default()]), None);
    }
}

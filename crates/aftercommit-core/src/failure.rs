//! Handler failures and their classification.

mod convert;

use std::error::Error;
use std::fmt;
use std::time::Duration;

use crate::BoxError;
use crate::chain::with_sources;

/// The kind of a handler failure, which determines what happens to the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FailureClass {
    /// May succeed later, such as after a 503 from another service. Costs an attempt; retried with backoff until the
    /// attempts are exhausted.
    Transient,
    /// The message is malformed: bad JSON, a missing field, an unknown type or version. Dead-lettered immediately.
    Poison,
    /// The message is valid but conflicts with stored state, such as an order that does not exist. Dead-lettered
    /// immediately.
    Invariant,
    /// The process repeatedly died while handling the message. Not returned by handlers: unfinished starts are counted,
    /// and the message is dead-lettered after too many.
    Crash,
    /// Something that every message needs is unavailable. Costs no attempt; consumption pauses until it recovers.
    Infrastructure,
    /// Another program reported success but committed no inbox record, so its work may have been done. Not returned by handlers.
    /// Dead-lettered immediately, and replayed only if the operator forces that.
    Unverified,
}

impl FailureClass {
    /// Every class.
    pub const ALL: &[Self] = &[
        Self::Transient,
        Self::Poison,
        Self::Invariant,
        Self::Crash,
        Self::Infrastructure,
        Self::Unverified,
    ];

    /// Returns the name used in logs, metrics and dead letters.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Transient => "transient",
            Self::Poison => "poison",
            Self::Invariant => "invariant",
            Self::Crash => "crash",
            Self::Infrastructure => "infrastructure",
            Self::Unverified => "unverified",
        }
    }

    /// Returns `true` if this class is retried by default.
    #[must_use]
    pub const fn is_retryable(self) -> bool {
        matches!(self, Self::Transient | Self::Infrastructure)
    }
}

impl fmt::Display for FailureClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error returned by a handler.
///
/// Any error, including `anyhow::Error` and [`BoxError`], converts with `?` into a [`FailureClass::Transient`] that is not
/// [stated](Self::is_stated). The store inspects such errors and treats a deadlock, serialization failure or lost connection
/// accordingly. A class that the handler states explicitly is never reclassified.
///
/// A failure also converts into `anyhow::Error` and `Box<dyn Error>`. It keeps its class inside the former:
///
/// ```
/// # use aftercommit_core::{Failure, FailureClass};
/// let error = anyhow::Error::from(Failure::invariant("no such order")).context("shipping");
/// assert_eq!(Failure::from(error).class(), FailureClass::Invariant);
/// ```
#[derive(Debug)]
pub struct Failure {
    class: FailureClass,
    stated: bool,
    reason: String,
    source: Option<BoxError>,
    retry_delay: Option<Duration>,
}

impl Failure {
    /// Creates a [`FailureClass::Transient`] failure.
    #[must_use]
    pub fn transient(reason: impl Into<String>) -> Self {
        Self::stated(FailureClass::Transient, reason)
    }

    /// Creates a [`FailureClass::Poison`] failure.
    #[must_use]
    pub fn poison(reason: impl Into<String>) -> Self {
        Self::stated(FailureClass::Poison, reason)
    }

    /// Creates a [`FailureClass::Invariant`] failure.
    #[must_use]
    pub fn invariant(reason: impl Into<String>) -> Self {
        Self::stated(FailureClass::Invariant, reason)
    }

    /// Creates a [`FailureClass::Infrastructure`] failure.
    #[must_use]
    pub fn infrastructure(reason: impl Into<String>) -> Self {
        Self::stated(FailureClass::Infrastructure, reason)
    }

    /// Adds context to an error without stating a class, so a deadlock is still treated as one, as with `?`. Also
    /// accepts `anyhow::Error` and other boxed errors.
    #[must_use]
    pub fn caused_by(reason: impl Into<String>, source: impl Into<BoxError>) -> Self {
        let failure = Self { stated: false, ..Self::transient(reason) }.with_source(source);
        let inner = failure.find::<convert::AsError>().map(|inner| inner.0.without_source());
        failure.inherit(inner)
    }

    /// States the class that `class_of` returns for an `E` among the sources, unless a class is already stated. Return `None` for
    /// database errors, which the store classifies.
    #[must_use]
    pub fn classify<E: Error + 'static>(self, class_of: impl FnOnce(&E) -> Option<FailureClass>) -> Self {
        match self.find().filter(|_| !self.stated).and_then(class_of) {
            Some(class) => Self { class, stated: true, ..self },
            None => self,
        }
    }

    /// Returns the first `E` in the chain of sources.
    #[must_use]
    pub fn find<E: Error + 'static>(&self) -> Option<&E> {
        let first: &(dyn Error + 'static) = self.source()?;
        std::iter::successors(Some(first), |&error| error.source()).find_map(|error| error.downcast_ref())
    }

    fn stated(class: FailureClass, reason: impl Into<String>) -> Self {
        Self { class, stated: true, reason: reason.into(), source: None, retry_delay: None }
    }

    /// Sets the underlying error.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<BoxError>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Replaces the retry policy's next delay, as an HTTP `Retry-After` header asks for. The class still decides whether the message
    /// spends an attempt and is retried. The consumer limits the delay to 24 hours, and to half of its inbox retention.
    ///
    /// ```
    /// # use aftercommit_core::Failure;
    /// # use std::time::Duration;
    /// let failure = Failure::transient("429 Too Many Requests").retry_after(Duration::from_secs(120));
    /// assert_eq!(failure.retry_delay(), Some(Duration::from_secs(120)));
    /// ```
    #[must_use]
    pub const fn retry_after(mut self, delay: Duration) -> Self {
        self.retry_delay = Some(delay);
        self
    }

    /// Returns the delay set by [`retry_after`](Self::retry_after).
    #[must_use]
    pub const fn retry_delay(&self) -> Option<Duration> {
        self.retry_delay
    }

    /// Returns the class.
    #[must_use]
    pub const fn class(&self) -> FailureClass {
        self.class
    }

    /// Returns `true` if the handler chose the class, and `false` after a conversion with `?`.
    #[must_use]
    pub const fn is_stated(&self) -> bool {
        self.stated
    }

    /// Returns the reason, without its sources.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// Returns the underlying error.
    #[must_use]
    pub fn source(&self) -> Option<&(dyn Error + Send + Sync + 'static)> {
        self.source.as_deref()
    }

    /// Formats the reason and all its sources on one line, which may be long.
    #[must_use]
    pub fn chain(&self) -> String {
        with_sources(self.reason.clone(), self.source.as_deref().map(|error| error as _))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.class, self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_error_converts_to_a_failure_without_an_explicit_class() {
        let failure: Failure = std::io::Error::other("disk").into();
        assert_eq!(failure.class(), FailureClass::Transient);
        assert!(!failure.is_stated());
        assert_eq!(failure.chain(), "disk");
    }

    #[test]
    fn context_sets_no_explicit_class() {
        let failure = Failure::caused_by("inserting the order", std::io::Error::other("reset"));
        assert!(!failure.is_stated());
        assert_eq!(failure.chain(), "inserting the order: reset");
    }

    #[test]
    fn chain_includes_the_reason_and_its_source() {
        let failure = Failure::invariant("no such order").with_source(std::io::Error::other("row missing"));
        assert_eq!(failure.chain(), "no such order: row missing");
        assert!(failure.is_stated());
    }
}

//! Database errors, classified by how to recover from them.

use crate::{BoxError, Duplicate};

/// The class of a database error. Exhaustive, because the consumer and the relay must handle every variant; adding one
/// is a breaking change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// Deadlock, serialization failure or busy database. The transaction is rerun immediately and costs no attempt.
    Conflict,
    /// No connection, server starting or stopping, or pool exhausted. Consumption pauses; costs no attempt.
    Unavailable,
    /// The disk is full. Consumption pauses while it lasts; costs no attempt. If the transaction did commit, the next
    /// claim detects it.
    Full,
    /// A handler broke the transaction: it is aborted, is not the one that made the claims, or does not hold exactly
    /// those claims. Costs an attempt.
    Aborted,
    /// The database rejected a statement, or a constraint failed at COMMIT. Costs an attempt.
    Refused,
    /// COMMIT was sent but no response arrived. The messages are claimed again on a new connection to learn the
    /// outcome.
    Unknown,
    /// A database setting could lose a committed transaction. Startup fails.
    Unsafe,
    /// The aftercommit tables are missing or have another version, or the role lacks a privilege on them. Startup fails.
    Schema,
}

impl Fault {
    /// Returns the name used in logs and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Conflict => "conflict",
            Self::Unavailable => "unavailable",
            Self::Full => "full",
            Self::Aborted => "aborted",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
            Self::Unsafe => "unsafe",
            Self::Schema => "schema",
        }
    }
}

/// A database error and its [`Fault`] class.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct StoreError {
    fault: Fault,
    what: String,
    duplicate: Option<Box<Duplicate>>,
    #[source]
    source: Option<BoxError>,
}

impl StoreError {
    /// Creates an error. `what` names the failed operation, or the problem and its fix.
    #[must_use]
    pub fn new(fault: Fault, what: impl Into<String>) -> Self {
        Self { fault, what: what.into(), duplicate: None, source: None }
    }

    /// Adds the driver's error.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<BoxError>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Records what an outbox has refused as a duplicate.
    #[must_use]
    pub fn with_duplicate(mut self, duplicate: Duplicate) -> Self {
        self.duplicate = Some(Box::new(duplicate));
        self
    }

    /// Returns the id or sequence for which the outbox has refused an event. Roll the transaction back, as after any other error.
    #[must_use]
    pub fn duplicate(&self) -> Option<&Duplicate> {
        self.duplicate.as_deref()
    }

    /// Returns the class of this error.
    #[must_use]
    pub const fn fault(&self) -> Fault {
        self.fault
    }

    /// Returns `true` if the call may succeed later without intervention.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self.fault, Fault::Conflict | Fault::Unavailable | Fault::Unknown)
    }
}

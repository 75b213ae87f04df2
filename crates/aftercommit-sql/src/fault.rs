//! Classification of sqlx errors that does not depend on the database.

use std::error::Error;
use std::sync::Arc;

use aftercommit_core::Fault;
use sqlx::error::DatabaseError;

/// Classifies errors that carry no database error code.
pub(crate) fn of_driver(error: &sqlx::Error) -> Option<Fault> {
    match error {
        sqlx::Error::Io(_)
        | sqlx::Error::Tls(_)
        | sqlx::Error::PoolTimedOut
        | sqlx::Error::PoolClosed
        | sqlx::Error::WorkerCrashed
        | sqlx::Error::BeginFailed => Some(Fault::Unavailable),
        // Excludes `Protocol`: sqlx returns it for a statement with too many arguments, and a poison message must not
        // pause the consumer.
        _ => None,
    }
}

/// Returns the first fault in an error's source chain. `classify` is for the errors that the database returned.
pub(crate) fn classify_chain(
    error: &(dyn Error + 'static),
    classify: fn(&(dyn DatabaseError + 'static)) -> Option<Fault>,
) -> Option<Fault> {
    let mut next = Some(error);
    while let Some(error) = next {
        let driver = (error.downcast_ref::<sqlx::Error>())
            .or_else(|| error.downcast_ref::<Box<sqlx::Error>>().map(Box::as_ref))
            .or_else(|| error.downcast_ref::<Arc<sqlx::Error>>().map(Arc::as_ref));
        // A transparent wrapper hides the `sqlx::Error`, but not this source of it.
        let returned = error.downcast_ref::<Box<dyn DatabaseError>>();
        if let Some(fault) = driver.and_then(of_driver).or_else(|| classify(&**returned?)) {
            return Some(fault);
        }
        next = error.source();
        #[cfg(feature = "sea-orm")]
        if let Some(source) = crate::sea_orm::source_of(error) {
            next = Some(source);
        }
    }
    None
}

/// Reports the lock timeout of a claim or a lease acquisition as [`ClaimHeld`](aftercommit_inbox::driver::store::ClaimHeld).
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) fn claim_error(
    error: aftercommit_core::StoreError,
    is_lock_timeout: fn(&sqlx::Error) -> bool,
) -> aftercommit_core::StoreError {
    let is_held = error.source().and_then(|source| source.downcast_ref()).is_some_and(is_lock_timeout);
    if is_held { error.with_source(aftercommit_inbox::driver::store::ClaimHeld::default()) } else { error }
}

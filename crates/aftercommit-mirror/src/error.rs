//! Why an event is not applied, and what follows from that.

use aftercommit::Failure;
use aftercommit::inbox::InboxStore;
use aftercommit::sql::sqlx;
use aftercommit_diagnostics::describe;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MirrorError {
    /// Nothing can make the event apply, so it becomes a dead letter.
    #[error("{0}")]
    Invalid(String),
    /// The table or the config file has to change, so consumption pauses.
    #[error("{0}")]
    Mismatch(String),
    /// Other events can make it apply.
    #[error("{0}")]
    Conflict(String),
    /// Unlike after the others, the transaction cannot continue.
    #[error("{}", describe(.0))]
    Database(#[from] sqlx::Error),
}

impl MirrorError {
    pub(super) fn into_failure(self, store: &impl InboxStore, table: &str) -> Failure {
        match self {
            Self::Invalid(reason) => Failure::poison(reason),
            Self::Mismatch(reason) => Failure::infrastructure(reason),
            Self::Conflict(reason) => Failure::transient(reason),
            // Without a stated class, so that the consumer treats it as the deadlock or outage that it is.
            Self::Database(error) if store.classify(&error).is_some() => {
                Failure::caused_by(format!("failed to mirror {table}"), error)
            }
            Self::Database(_) => Failure::infrastructure(format!(
                "failed to mirror {table}: {self}; check the database's schema and privileges"
            )),
        }
    }
}

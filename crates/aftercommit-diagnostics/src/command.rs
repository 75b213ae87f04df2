//! What the program's commands and engines share: their error type, and their messages to the operator. It is exempt from semver.

use std::error::Error;
use std::fmt::Display;

use aftercommit::ConnectError;
use aftercommit::core::{BrokerError, ConfigError, Fault, StoreError};

use crate::{Advice, UrlError, describe};

/// The log target of messages to the operator. The program prints them whatever the log's filter is.
pub const STATUS: &str = "aftercommit::status";

/// The maximum length of free text in a table cell, a preview or a report, in bytes.
pub const MAX_CELL: usize = 100;

/// For `map_err`: the error of a dry run that cannot use the database.
pub fn dry_run_failed(error: impl Error + 'static) -> CommandError {
    CommandError::context("failed to try the samples")(error)
}

/// Warns the operator.
pub fn warn(text: impl Display) {
    tracing::warn!(target: STATUS, "{text}");
}

/// Reports progress to the operator.
pub fn inform(text: impl Display) {
    tracing::info!(target: STATUS, "{text}");
}

/// PostgreSQL's SQLSTATE, or SQLite's extended result code.
#[cfg(feature = "_database")]
#[must_use]
pub fn error_code(error: &aftercommit::sql::sqlx::Error) -> Option<std::borrow::Cow<'_, str>> {
    error.as_database_error()?.code()
}

/// MySQL's error number.
#[cfg(feature = "mysql")]
#[must_use]
pub fn error_number(error: &aftercommit::sql::sqlx::Error) -> Option<u16> {
    use aftercommit::sql::sqlx::mysql::MySqlDatabaseError;
    error.as_database_error()?.try_downcast_ref().map(MySqlDatabaseError::number)
}

pub const USAGE_ADVICE: &str = "run `aftercommit --help` for usage";

/// Why a command did not run to completion.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// An argument or environment variable is invalid.
    #[error("{0}")]
    Usage(String),
    /// A line of a config file or of the input is invalid. The text starts with its place.
    #[error("{0}")]
    InvalidLine(String),
    /// The command needs these Cargo features.
    #[error("{} {} not in this build", .0.join(" and "), if .0.len() == 1 { "is" } else { "are" })]
    NotCompiled(Vec<&'static str>),
    /// A server, file or process failed. `message` includes the causes.
    #[error("{message}")]
    Failed { message: String, advice: String, is_unavailable: bool },
    #[error("interrupted")]
    Interrupted,
}

impl CommandError {
    pub fn failed(message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self::Failed { message: message.into(), advice: advice.into(), is_unavailable: false }
    }

    fn caused_by(message: String, cause: &(dyn Error + 'static), fallback: Option<&'static str>) -> Self {
        let advice =
            unsafe_advice(cause).unwrap_or_else(|| Advice::of(Some(cause), fallback).text.to_owned());
        Self::Failed { message, advice, is_unavailable: is_unavailable(cause) }
    }

    /// Wraps an error that names the failed operation. `fallback` is the advice if the cause has none of its own.
    pub fn new(error: impl Error + 'static, fallback: Option<&'static str>) -> Self {
        Self::caused_by(describe(&error), &error, fallback)
    }

    /// For `map_err`: prefixes an error with the operation that failed.
    pub fn context<E: Error + 'static>(what: impl Into<String>) -> impl FnOnce(E) -> Self {
        Self::context_or(what, None)
    }

    /// Like [`context`](Self::context), with fallback advice.
    pub fn context_or<E: Error + 'static>(
        what: impl Into<String>,
        fallback: impl Into<Option<&'static str>>,
    ) -> impl FnOnce(E) -> Self {
        move |error| {
            Self::caused_by(format!("{}: {}", what.into(), describe(&error)), &error, fallback.into())
        }
    }

    /// What to do about the error; `None` for an interruption.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        match self {
            Self::Usage(_) => Some(USAGE_ADVICE.to_owned()),
            Self::InvalidLine(_) => Some("correct that line, then run the command again".to_owned()),
            Self::NotCompiled(features) => {
                Some(format!("reinstall or rebuild aftercommit-cli with `--features {}`", features.join(",")))
            }
            Self::Failed { advice, .. } => Some(advice.clone()),
            Self::Interrupted => None,
        }
    }
}

/// The advice for a setting that can lose commits. It offers the flag only for those that the storage can make safe.
fn unsafe_advice(error: &(dyn Error + 'static)) -> Option<String> {
    const CHANGE: &str = "change the setting named above";
    let mut links = std::iter::successors(Some(error), |&link| link.source());
    #[cfg(feature = "_database")]
    if let Some(found) =
        links.clone().find_map(|link| link.downcast_ref::<aftercommit::sql::UnsafeSettings>())
        && !found.of_storage().is_empty()
    {
        return Some(format!(
            "{CHANGE}; if the storage makes it safe, pass --allow-unsafe-setting={}",
            found.of_storage().join(",")
        ));
    }
    links
        .any(|link| link.downcast_ref().map(StoreError::fault) == Some(Fault::Unsafe))
        .then(|| CHANGE.to_owned())
}

/// Whether the cause is a server that is not up, as opposed to a wrong setting or password.
fn is_unavailable(error: &(dyn Error + 'static)) -> bool {
    let mut links = std::iter::successors(Some(error), |&link| link.source());
    let is_retryable = |link: &(dyn Error + 'static)| {
        link.downcast_ref().is_some_and(ConnectError::is_retryable)
            || link.downcast_ref().is_some_and(BrokerError::is_retryable)
            || link.downcast_ref().is_some_and(StoreError::is_retryable)
            || matches!(link.downcast_ref(), Some(aftercommit::outbox::RelayError::OtherBroker(_)))
    };
    !links.clone().any(is_refused_login) && links.any(is_retryable)
}

/// A running store pauses for a refused login (SQLSTATE class 28), so it counts as retryable there.
#[cfg(feature = "_database")]
fn is_refused_login(error: &(dyn Error + 'static)) -> bool {
    let database = error.downcast_ref().and_then(aftercommit::sql::sqlx::Error::as_database_error);
    database.and_then(|error| error.code()).is_some_and(|code| code.len() == 5 && code.starts_with("28"))
}

#[cfg(not(feature = "_database"))]
fn is_refused_login(_: &(dyn Error + 'static)) -> bool {
    false
}

impl From<ConfigError> for CommandError {
    fn from(error: ConfigError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<UrlError> for CommandError {
    fn from(error: UrlError) -> Self {
        match error {
            UrlError::NotCompiled(feature) => Self::NotCompiled(vec![feature]),
            error => Self::Usage(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_missing_features_are_named() {
        let missing = CommandError::NotCompiled(vec!["rabbitmq", "postgres"]);
        assert_eq!(missing.to_string(), "rabbitmq and postgres are not in this build");
        assert!(missing.advice().unwrap().contains("--features rabbitmq,postgres"));
    }
}

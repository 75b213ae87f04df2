//! The error type of every command.

use std::error::Error;

use aftercommit::core::ConfigError;
use aftercommit_diagnostics::{Advice, UrlError, describe};

pub(crate) const USAGE_ADVICE: &str = "run `aftercommit --help` for usage";

/// Why a command did not run to completion.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// An argument or environment variable is invalid.
    #[error("{0}")]
    Usage(String),
    /// The command needs these Cargo features.
    #[error("{} {} not in this build", .0.join(" and "), if .0.len() == 1 { "is" } else { "are" })]
    NotCompiled(Vec<&'static str>),
    /// A server, file or process failed. `message` includes the causes.
    #[error("{message}")]
    Failed { message: String, advice: String },
    #[error("interrupted")]
    Interrupted,
}

impl CliError {
    pub(crate) fn failed(message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self::Failed { message: message.into(), advice: advice.into() }
    }

    /// Wraps an error that names the failed operation. `fallback` is the advice if the cause has none of its own.
    pub(crate) fn new(error: impl Error + 'static, fallback: Option<&'static str>) -> Self {
        Self::failed(describe(&error), Advice::of(Some(&error), fallback).text)
    }

    /// For `map_err`: prefixes an error with the operation that failed.
    pub(crate) fn context<E: Error + 'static>(what: impl Into<String>) -> impl FnOnce(E) -> Self {
        Self::context_or(what, None)
    }

    /// Like [`context`](Self::context), with fallback advice.
    pub(crate) fn context_or<E: Error + 'static>(
        what: impl Into<String>,
        fallback: impl Into<Option<&'static str>>,
    ) -> impl FnOnce(E) -> Self {
        move |error| {
            let advice = Advice::of(Some(&error), fallback.into());
            Self::failed(format!("{}: {}", what.into(), describe(&error)), advice.text)
        }
    }

    /// What to do about the error; `None` for an interruption.
    pub(crate) fn advice(&self) -> Option<String> {
        match self {
            Self::Usage(_) => Some(USAGE_ADVICE.to_owned()),
            Self::NotCompiled(features) => {
                Some(format!("reinstall or rebuild aftercommit-cli with `--features {}`", features.join(",")))
            }
            Self::Failed { advice, .. } => Some(advice.clone()),
            Self::Interrupted => None,
        }
    }
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<UrlError> for CliError {
    fn from(error: UrlError) -> Self {
        match error {
            UrlError::NotCompiled(feature) => Self::NotCompiled(vec![feature]),
            error => Self::Usage(error.to_string()),
        }
    }
}

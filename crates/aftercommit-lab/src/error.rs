#[cfg(feature = "pulsar")]
pub(crate) mod pulsar;

use std::io;

use aftercommit::core::{BoxError, ConfigError};
use aftercommit_diagnostics::command::{CommandError, USAGE_ADVICE};
use aftercommit_diagnostics::{Advice, UrlError};

/// Why an experiment or the demo could not run. A failed assertion is not an error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LabError {
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(String),
    /// This build lacks a broker or database.
    #[error("{} not in this build", are(.0))]
    NotCompiled(
        /// The missing Cargo features, in the order requested.
        Vec<&'static str>,
    ),
    /// An operation on a server, file or process failed.
    #[error("{what}")]
    Failed {
        /// The operation that failed.
        what: String,
        /// The fix, used unless the root cause suggests a more specific one.
        remedy: Option<&'static str>,
        /// The cause.
        #[source]
        source: Option<BoxError>,
    },
    /// The run was interrupted. Its resources were deleted or reported.
    #[error("interrupted")]
    Interrupted,
}

impl LabError {
    pub(crate) fn failed(what: impl Into<String>) -> Self {
        Self::Failed { what: what.into(), remedy: None, source: None }
    }

    /// Returns a `map_err` adapter that names the failed operation.
    pub fn doing<E: Into<BoxError>>(what: impl Into<String>) -> impl FnOnce(E) -> Self {
        let what = what.into();
        move |source| Self::Failed { what, remedy: None, source: Some(source.into()) }
    }

    /// Like [`doing`](Self::doing), with a fallback fix.
    pub fn advised<E: Into<BoxError>>(
        what: impl Into<String>,
        remedy: &'static str,
    ) -> impl FnOnce(E) -> Self {
        let what = what.into();
        move |source| Self::Failed { what, remedy: Some(remedy), source: Some(source.into()) }
    }

    /// Suggests a fix, based on the kind or code of the root cause. `None` after an interrupt.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        let source = std::error::Error::source(self);
        #[cfg(feature = "pulsar")]
        if let Some(error) = source.and_then(|source| source.downcast_ref::<pulsar::Error>()) {
            return Some(error.advice().text.to_owned());
        }
        match self {
            Self::Usage(_) => Some(USAGE_ADVICE.to_owned()),
            Self::NotCompiled(features) => {
                Some(format!("reinstall or rebuild with `--features {}`", features.join(",")))
            }
            Self::Failed { remedy, .. } => Some(Advice::of(source, *remedy).text.to_owned()),
            Self::Interrupted => None,
        }
    }
}

fn are(features: &[&str]) -> String {
    let verb = if features.len() == 1 { "is" } else { "are" };
    format!("{} {verb}", features.join(" and "))
}

impl From<ConfigError> for LabError {
    fn from(error: ConfigError) -> Self {
        Self::Usage(error.to_string())
    }
}

#[doc(hidden)]
impl From<LabError> for CommandError {
    fn from(error: LabError) -> Self {
        match error {
            LabError::Usage(message) => Self::Usage(message),
            LabError::NotCompiled(features) => Self::NotCompiled(features),
            LabError::Interrupted => Self::Interrupted,
            error => {
                Self::failed(aftercommit_diagnostics::describe(&error), error.remedy().unwrap_or_default())
            }
        }
    }
}

impl From<UrlError> for LabError {
    fn from(error: UrlError) -> Self {
        match error {
            UrlError::NotCompiled(feature) => Self::NotCompiled(vec![feature]),
            error => Self::Usage(error.to_string()),
        }
    }
}

/// The source of an error for a server that did not respond in time.
pub(crate) fn timed_out() -> BoxError {
    io::Error::from(io::ErrorKind::TimedOut).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_without_a_cause_suggests_the_log() {
        assert!(LabError::failed("stuck").remedy().unwrap().contains("RUST_LOG"));
    }

    #[test]
    fn all_missing_features_are_named() {
        let missing = LabError::NotCompiled(vec!["rabbitmq", "postgres"]);
        assert_eq!(missing.to_string(), "rabbitmq and postgres are not in this build");
        assert!(missing.remedy().unwrap().contains("--features rabbitmq,postgres"));
    }
}

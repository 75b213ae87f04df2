#[cfg(feature = "pulsar")]
pub(crate) mod pulsar;

use std::borrow::Cow;
use std::io;

use aftercommit::core::{BoxError, ConfigError};
use aftercommit_diagnostics::command::CommandError;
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
        /// The cause.
        #[source]
        source: Option<BoxError>,
    },
    /// Like `Failed`, with a suggested fix.
    #[error("{what}")]
    Advised {
        /// The operation that failed.
        what: String,
        /// The fix, used unless the root cause suggests a more specific one.
        remedy: &'static str,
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
        Self::Failed { what: what.into(), source: None }
    }

    /// Returns a `map_err` adapter that names the failed operation.
    pub fn doing<E: Into<BoxError>>(what: impl Into<String>) -> impl FnOnce(E) -> Self {
        let what = what.into();
        move |source| Self::Failed { what, source: Some(source.into()) }
    }

    /// Like [`doing`](Self::doing), with a fallback fix.
    pub fn advised<E: Into<BoxError>>(
        what: impl Into<String>,
        remedy: &'static str,
    ) -> impl FnOnce(E) -> Self {
        let what = what.into();
        move |source| Self::Advised { what, remedy, source: Some(source.into()) }
    }

    /// Suggests a fix, based on the kind or code of the root cause. `None` after an interrupt.
    #[must_use]
    pub fn remedy(&self) -> Option<Cow<'static, str>> {
        match self {
            Self::NotCompiled(features) => {
                Some(format!("reinstall or rebuild with `--features {}`", features.join(",")).into())
            }
            _ => self.advice().map(|advice| advice.text.into()),
        }
    }

    fn advice(&self) -> Option<Advice> {
        let source = std::error::Error::source(self);
        #[cfg(feature = "pulsar")]
        if let Some(error) = source.and_then(|source| source.downcast_ref::<pulsar::Error>()) {
            return Some(error.advice());
        }
        match self {
            Self::Failed { .. } => Some(Advice::of(source, None)),
            Self::Advised { remedy, .. } => Some(Advice::of(source, Some(remedy))),
            Self::Usage(_) => Some(Advice::new("run `aftercommit --help` for usage")),
            Self::NotCompiled(_) | Self::Interrupted => None,
        }
    }

    /// Whether the same call may succeed later, for example once a server is available again.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Interrupted) || self.advice().is_some_and(|advice| advice.is_transient)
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
    fn only_transient_errors_are_retryable() {
        let refused = |kind: io::ErrorKind| LabError::doing("trying")(io::Error::from(kind)).is_retryable();
        assert!(LabError::Interrupted.is_retryable() && refused(io::ErrorKind::TimedOut));
        assert!(!refused(io::ErrorKind::PermissionDenied) && !LabError::Usage(String::new()).is_retryable());
        assert!(LabError::failed("stuck").remedy().unwrap().contains("RUST_LOG"));
    }

    #[test]
    fn all_missing_features_are_named() {
        let missing = LabError::NotCompiled(vec!["rabbitmq", "postgres"]);
        assert_eq!(missing.to_string(), "rabbitmq and postgres are not in this build");
        assert!(missing.remedy().unwrap().contains("--features rabbitmq,postgres"));
    }
}

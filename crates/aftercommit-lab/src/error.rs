use std::borrow::Cow;
use std::io;

use aftercommit::core::{BoxError, ConfigError};
use aftercommit_diagnostics::{Advice, UrlError};

/// Why an experiment or the demonstration could not be run. What it found out is never an error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LabError {
    /// It was asked for in a way that cannot work.
    #[error("{0}")]
    Usage(String),
    /// This build was made without a product or database.
    #[error("{} not in this build", are(.0))]
    NotCompiled(
        /// The features that bring them, in the order in which they were asked for.
        Vec<&'static str>,
    ),
    /// A server, a file or a process is not as it must be.
    #[error("{what}")]
    Failed {
        /// What was being done, and where.
        what: String,
        /// Why it did not work.
        #[source]
        source: Option<BoxError>,
    },
    /// As `Failed`, where whoever says it knows what helps.
    #[error("{what}")]
    Advised {
        /// What was being done, and where.
        what: String,
        /// What to do, unless the error at the bottom tells that better.
        remedy: &'static str,
        /// Why it did not work.
        #[source]
        source: Option<BoxError>,
    },
    /// Somebody interrupted it. What it had made is removed, or was named.
    #[error("interrupted")]
    Interrupted,
}

impl LabError {
    pub(crate) fn failed(what: impl Into<String>) -> Self {
        Self::Failed { what: what.into(), source: None }
    }

    /// For `map_err`: what was being done.
    pub fn doing<E: Into<BoxError>>(what: impl Into<String>) -> impl FnOnce(E) -> Self {
        let what = what.into();
        move |source| Self::Failed { what, source: Some(source.into()) }
    }

    /// For `map_err`: what was being done, and what to do where the error itself does not tell.
    pub fn advised<E: Into<BoxError>>(
        what: impl Into<String>,
        remedy: &'static str,
    ) -> impl FnOnce(E) -> Self {
        let what = what.into();
        move |source| Self::Advised { what, remedy, source: Some(source.into()) }
    }

    /// What to do about it, by the kind or code of the error at its bottom; `None` where nothing is wrong: it was interrupted.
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
        if let Some(error) = source.and_then(|source| source.downcast_ref::<crate::broker::PulsarError>()) {
            return Some(error.advice());
        }
        match self {
            Self::Failed { .. } => Some(Advice::of(source, None)),
            Self::Advised { remedy, .. } => Some(Advice::of(source, Some(remedy))),
            Self::Usage(_) => Some(Advice::new("run `aftercommit --help` for usage")),
            Self::NotCompiled(_) | Self::Interrupted => None,
        }
    }

    /// Whether the same call may succeed later without anybody changing it: a server may be back.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Interrupted) || self.advice().is_some_and(|advice| advice.is_transient)
    }
}

fn are(features: &[&str]) -> String {
    let verb = if features.len() == 1 { "is" } else { "are" };
    format!("{} {verb}", features.join(" and "))
}

/// A setting that cannot work was asked for.
impl From<ConfigError> for LabError {
    fn from(error: ConfigError) -> Self {
        Self::Usage(error.to_string())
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

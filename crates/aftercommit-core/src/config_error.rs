//! The error for an invalid setting.

/// An invalid setting, detected before anything is opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The value is zero, which would disable a limit or cause a busy loop.
    #[error("{what} must not be 0")]
    Zero {
        /// The setting.
        what: &'static str,
    },
    /// A required name is empty.
    #[error("{what} must not be empty")]
    Empty {
        /// The setting.
        what: &'static str,
    },
    /// The value exceeds its limit.
    #[error("{what} is {found}, but the maximum is {max}")]
    TooLarge {
        /// The setting.
        what: &'static str,
        /// The given value.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// The value is smaller than another setting requires.
    #[error("{what} is {found}, but {because} needs at least {least}")]
    TooSmall {
        /// The setting.
        what: &'static str,
        /// The given value.
        found: usize,
        /// The minimum.
        least: usize,
        /// What requires the minimum.
        because: &'static str,
    },
    /// The value is malformed.
    #[error("{what} is not valid: {reason}")]
    Invalid {
        /// The setting.
        what: &'static str,
        /// What is wrong. Never contains a secret.
        reason: String,
    },
}

//! Parses the values of a URL's query. Errors never echo a value, which may be part of a password.

use crate::ConfigError;

/// Creates a [`ConfigError::Invalid`].
#[must_use]
pub fn invalid(what: &'static str, reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what, reason: reason.into() }
}

/// Parses `true` or `false`.
///
/// # Errors
/// [`ConfigError::Invalid`] for any other value.
pub fn flag(what: &'static str, value: &str) -> Result<bool, ConfigError> {
    value.parse().map_err(|_| invalid(what, "it must be true or false"))
}

/// Returns the choice that `value` names.
///
/// # Errors
/// [`ConfigError::Invalid`], which lists the names, for any other value.
pub fn choice<T: Copy>(what: &'static str, value: &str, choices: &[(&str, T)]) -> Result<T, ConfigError> {
    if let Some((_, chosen)) = choices.iter().find(|(name, _)| *name == value) {
        return Ok(*chosen);
    }
    let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
    Err(invalid(what, format!("it must be one of {}", names.join(", "))))
}

use aftercommit_core::{ConfigError, Secret};

use super::Config;

const WHAT: &str = "the token";

impl Config {
    /// The current token, if one is configured. Reads the token file on every call.
    pub(crate) fn current_token(&self) -> Result<Option<Secret>, ConfigError> {
        let Some(file) = &self.token_file else {
            return self.token.clone().map(|token| trimmed(token.expose())).transpose();
        };
        let text = std::fs::read_to_string(file).map_err(|error| {
            let reason = format!("failed to read {}: {error}", file.display());
            ConfigError::Invalid { what: "the token file", reason }
        })?;
        trimmed(&text).map(Some)
    }
}

/// Strips the trailing newline that editors add, and checks that the token is valid in an HTTP header.
fn trimmed(text: &str) -> Result<Secret, ConfigError> {
    let text = text.trim();
    if text.is_empty() {
        return Err(ConfigError::Empty { what: WHAT });
    }
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        let reason = "it contains a space, a control character or a non-ASCII character".to_owned();
        return Err(ConfigError::Invalid { what: WHAT, reason });
    }
    Ok(Secret::new(text))
}

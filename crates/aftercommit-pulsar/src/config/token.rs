use aftercommit_core::{BrokerError, ConfigError, Secret};

use super::Config;

const WHAT: &str = "the token";

impl Config {
    /// The token to authenticate with now, if any. Cancel safe.
    pub(crate) async fn bearer_token(&self) -> Result<Option<Secret>, BrokerError> {
        self.check_plaintext()?;
        #[cfg(feature = "oauth")]
        if let Some(tokens) = &self.oauth {
            return tokens.current(self).await.map(Some);
        }
        Ok(self.current_token()?)
    }

    /// Anyone who reads a token on the network can use it.
    pub(super) fn check_plaintext(&self) -> Result<(), ConfigError> {
        if self.accept_plaintext_credentials || self.token_sources() == 0 {
            return Ok(());
        }
        let Some(problem) = self.plaintext_connection() else { return Ok(()) };
        let reason = format!(
            "{problem}. On a trusted network, add accept_plaintext_credentials=true to the URL instead"
        );
        Err(ConfigError::Invalid { what: WHAT, reason })
    }

    /// Describes the first connection without TLS, and its fix.
    fn plaintext_connection(&self) -> Option<&'static str> {
        if !self.tls {
            return Some("it would be sent unencrypted; use a URL that starts with pulsar+ssl://");
        }
        if !self.admin_base().starts_with("https://") {
            return Some("it would be sent unencrypted to the REST API; start `admin` with https://");
        }
        #[cfg(feature = "oauth")]
        if self.oauth.as_ref().is_some_and(|tokens| !tokens.has_tls()) {
            return Some("the client secret would be sent unencrypted; start oauth2_issuer with https://");
        }
        None
    }

    /// How many ways to get a token are configured.
    pub(crate) fn token_sources(&self) -> usize {
        let fixed = usize::from(self.token.is_some()) + usize::from(self.token_file.is_some());
        #[cfg(feature = "oauth")]
        if self.oauth.is_some() {
            return fixed + 1;
        }
        fixed
    }

    /// The configured token or the token file's. Reads the token file on every call.
    pub(super) fn current_token(&self) -> Result<Option<Secret>, ConfigError> {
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
pub(super) fn trimmed(text: &str) -> Result<Secret, ConfigError> {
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

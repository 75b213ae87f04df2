use async_trait::async_trait;
use pulsar::authentication::Authentication;
use pulsar::error::AuthenticationError;

use crate::config::Config;

/// Token authentication. The current token is looked up for each connection and each authentication challenge.
pub(super) struct Token {
    config: Config,
}

impl Token {
    /// Returns `None` if no token is configured.
    pub(super) fn of(config: &Config) -> Option<Self> {
        (config.token_sources() > 0).then(|| Self { config: config.clone() })
    }
}

#[async_trait]
impl Authentication for Token {
    fn auth_method_name(&self) -> String {
        "token".to_owned()
    }

    async fn initialize(&mut self) -> Result<(), AuthenticationError> {
        Ok(())
    }

    async fn auth_data(&mut self) -> Result<Vec<u8>, AuthenticationError> {
        let token = self.config.bearer_token().await.map_err(|error| match error.is_retryable() {
            true => AuthenticationError::Retriable(error.to_string()),
            false => AuthenticationError::Custom(error.to_string()),
        })?;
        Ok(token.map(|token| token.expose().as_bytes().to_vec()).unwrap_or_default())
    }
}

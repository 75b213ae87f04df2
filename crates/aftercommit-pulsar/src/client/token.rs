use async_trait::async_trait;
use pulsar::authentication::Authentication;
use pulsar::error::AuthenticationError;

use crate::config::Config;

/// Token authentication. A token file is reread for each connection and each authentication challenge.
pub(super) struct Token {
    config: Config,
}

impl Token {
    /// Returns `None` if no token is configured.
    pub(super) fn of(config: &Config) -> Option<Self> {
        let has_one = config.token.is_some() || config.token_file.is_some();
        has_one.then(|| Self { config: config.clone() })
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
        let token = self.config.current_token();
        let token = token.map_err(|error| AuthenticationError::Custom(error.to_string()))?;
        Ok(token.map(|token| token.expose().as_bytes().to_vec()).unwrap_or_default())
    }
}

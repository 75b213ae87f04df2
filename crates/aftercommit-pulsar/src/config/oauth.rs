//! OAuth 2 with client credentials, through the client library's authenticator.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use aftercommit_core::driver::body;
use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{BrokerError, ConfigError, Secret};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pulsar::authentication::Authentication;
use pulsar::authentication::oauth2::{OAuth2Authentication, OAuth2Params};
use pulsar::error::AuthenticationError;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::timeout;
use url::Url;

use super::Config;
use super::token::trimmed;
use crate::error::PRODUCT;

/// The settings of the OAuth 2 client credentials flow. Needs the feature `oauth`.
///
/// ```
/// use aftercommit_pulsar::{Config, OAuth2};
///
/// let oauth = OAuth2::new("https://auth.example/", "/run/secrets/pulsar.json")?.with_audience("urn:pulsar:orders");
/// let config = Config::new("pulsar+ssl://pulsar.example")?.with_oauth2(oauth);
/// # Ok::<(), aftercommit_core::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OAuth2 {
    issuer: String,
    credentials: PathBuf,
    audience: Option<String>,
    scope: Option<String>,
}

impl OAuth2 {
    /// `issuer` is the URL of a provider that supports OpenID Connect discovery. `credentials` is a JSON file with `client_id`
    /// and `client_secret`, as Pulsar's other clients use it. It is read again after a failure.
    ///
    /// # Errors
    /// [`ConfigError`] if `issuer` is not an `http` or `https` URL, or contains a password.
    pub fn new(issuer: &str, credentials: impl Into<PathBuf>) -> Result<Self, ConfigError> {
        let is_valid = |url: Url| matches!(url.scheme(), "http" | "https") && url.password().is_none();
        if !Url::parse(issuer).is_ok_and(is_valid) {
            let reason = "it must be an https:// or http:// URL without a password".to_owned();
            return Err(ConfigError::Invalid { what: "the OAuth 2 issuer", reason });
        }
        Ok(Self { issuer: issuer.to_owned(), credentials: credentials.into(), audience: None, scope: None })
    }

    /// Sets the audience, which identifies the cluster to the provider.
    #[must_use]
    pub fn with_audience(mut self, audience: impl Into<String>) -> Self {
        self.audience = Some(audience.into());
        self
    }

    /// Sets the scopes to request, separated by spaces.
    #[must_use]
    pub fn with_scope(mut self, scope: impl Into<String>) -> Self {
        self.scope = Some(scope.into());
        self
    }

    /// Validates the file here, because the library's errors can quote its content.
    fn params(&self) -> Result<OAuth2Params, ConfigError> {
        let invalid = |reason| ConfigError::Invalid { what: "the OAuth 2 credentials file", reason };
        let path = self.credentials.display();
        let file = std::fs::read(&self.credentials)
            .map_err(|error| invalid(format!("failed to read {path}: {error}")))?;
        let file: Value = serde_json::from_slice(&body::json_text(&file)).unwrap_or_default();
        let Some((id, secret)) = file["client_id"].as_str().zip(file["client_secret"].as_str()) else {
            return Err(invalid(format!(
                "{path} must be a JSON object with the strings client_id and client_secret"
            )));
        };
        let credentials = STANDARD.encode(json!({ "client_id": id, "client_secret": secret }).to_string());
        Ok(OAuth2Params {
            issuer_url: self.issuer.clone(),
            credentials_url: format!("data:application/json;base64,{credentials}"),
            audience: self.audience.clone(),
            scope: self.scope.clone(),
        })
    }
}

impl Config {
    /// Authenticates with tokens from an OAuth 2 provider, which are renewed before they expire. Needs the feature `oauth`.
    #[must_use]
    pub fn with_oauth2(mut self, settings: OAuth2) -> Self {
        self.oauth = Some(Tokens { settings, authenticator: Arc::default() });
        self
    }
}

type Authenticator = Mutex<Option<Box<dyn Authentication>>>;

/// Clones share one token among all connections and the REST API.
#[derive(Clone)]
pub(crate) struct Tokens {
    settings: OAuth2,
    /// The wrapper keeps `Config` unwind safe.
    authenticator: Arc<AssertUnwindSafe<Authenticator>>,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

impl Tokens {
    /// Whether the provider is reached over TLS.
    pub(super) fn has_tls(&self) -> bool {
        Url::parse(&self.settings.issuer).is_ok_and(|issuer| issuer.scheme() == "https")
    }

    /// Cancel safe.
    pub(super) async fn current(&self, config: &Config) -> Result<Secret, BrokerError> {
        // The library sets no timeout.
        let within = config.request_timeout;
        timeout(within, self.request())
            .await
            .unwrap_or_else(|_| Err(self.unavailable(&format!("no response within {within:?}"))))
    }

    async fn request(&self) -> Result<Secret, BrokerError> {
        let mut current = self.authenticator.lock().await;
        let authenticator = if let Some(authenticator) = &mut *current {
            authenticator
        } else {
            let mut created = OAuth2Authentication::client_credentials(self.settings.params()?);
            created.initialize().await.map_err(|error| self.unavailable(&error.to_string()))?;
            current.insert(created)
        };
        match authenticator.auth_data().await {
            Ok(token) => Ok(trimmed(&String::from_utf8_lossy(&token))?),
            Err(AuthenticationError::Custom(reason)) => {
                // The credentials may have been rotated.
                *current = None;
                let (address, reason) = (self.settings.issuer.clone(), readable(&reason, MAX_ERROR));
                Err(BrokerError::Denied { product: PRODUCT, address, reason })
            }
            // The library's text can contain the response, and so a token.
            Err(_) => Err(self.unavailable("its token endpoint is unavailable, or its response is invalid")),
        }
    }

    fn unavailable(&self, cause: &str) -> BrokerError {
        let reason =
            format!("failed to get a token from the OAuth 2 provider: {}", readable(cause, MAX_ERROR));
        BrokerError::Unreachable {
            product: PRODUCT,
            address: self.settings.issuer.clone(),
            reason,
            source: None,
        }
    }
}

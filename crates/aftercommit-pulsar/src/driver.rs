//! The REST client, for aftercommit's own lab. **This module is exempt from semver.**

use std::path::PathBuf;

use aftercommit_core::BrokerError;
use ureq::http::Method;

use crate::config::Config;
pub use crate::topology::api_reason;
use crate::topology::with_api;

/// The REST API that a [`Config`] selects.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rest {
    /// The base URL, without a trailing slash.
    pub url: String,
    /// `tenant/namespace` of short topic names.
    pub namespace: String,
    /// Whether a declared source is partitioned.
    pub is_partitioned: bool,
    /// Whether requests carry a token.
    pub has_token: bool,
    /// The CA certificate file.
    pub ca_file: Option<PathBuf>,
    config: Config,
}

impl Rest {
    /// Creates a client without connecting.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            url: config.admin_base(),
            namespace: format!("{}/{}", config.tenant, config.namespace),
            is_partitioned: config.partitions.is_some(),
            has_token: config.token_sources() > 0,
            ca_file: config.authority.clone(),
            config,
        }
    }

    /// Sends a request for a path below `/admin/v2/`, and returns the response's status and body.
    ///
    /// # Errors
    /// Fails if the token or the CA certificates are unavailable, or if no complete response arrives.
    ///
    /// # Cancel safety
    /// A request that has started runs to completion.
    pub async fn request(&self, method: Method, path: String) -> Result<(u16, String), BrokerError> {
        with_api(&self.config, move |api| api.text(&method, &path)).await
    }
}

//! Creates clients of the `pulsar` crate. None retries automatically, and those of sources do not reconnect either.

mod reconnect_guard;
mod tasks;
mod token;

use std::time::Duration;

use aftercommit_core::{BrokerError, ConfigError};
use pulsar::{ConnectionRetryOptions, Executor, OperationRetryOptions, Pulsar};

use crate::config::Config;
use crate::error::{self, PRODUCT};
use token::Token;

pub(crate) use reconnect_guard::ReconnectGuard;

/// A keep-alive interval that never elapses, for connections that this crate probes itself.
pub(crate) const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// Connects to the first host that responds. `keep_alive` is the library's ping interval. Cancel safe.
pub(crate) async fn open<E: Executor>(
    config: &Config,
    executor: E,
    keep_alive: Duration,
) -> Result<Pulsar<E>, BrokerError> {
    let mut failed = None;
    for url in config.urls() {
        match open_at(config, url, executor.clone(), keep_alive).await {
            Ok(client) => return Ok(client),
            // The other hosts belong to the same cluster and would return the same error.
            Err(error) if !error.is_retryable() => return Err(error),
            Err(error) => failed = Some(error),
        }
    }
    Err(failed.unwrap_or_else(|| ConfigError::Empty { what: "the list of hosts" }.into()))
}

async fn open_at<E: Executor>(
    config: &Config,
    url: String,
    executor: E,
    keep_alive: Duration,
) -> Result<Pulsar<E>, BrokerError> {
    let connections = ConnectionRetryOptions {
        connection_timeout: config.connect_timeout,
        max_retries: 0,
        keep_alive,
        ..Default::default()
    };
    let operations = OperationRetryOptions {
        operation_timeout: config.request_timeout,
        max_retries: Some(0),
        ..Default::default()
    };
    let mut builder = Pulsar::builder(url, executor)
        .with_connection_retry_options(connections)
        .with_operation_retry_options(operations);
    if let Some(token) = Token::of(config) {
        builder = builder.with_auth_provider(Box::new(token));
    }
    if let Some(path) = &config.authority {
        let pem = std::fs::read(path).map_err(|error| {
            let reason = format!("failed to read {}: {error}", path.display());
            ConfigError::Invalid { what: "the CA certificate file", reason }
        })?;
        builder = builder.with_certificate_chain(pem);
    }
    // The library's timeouts do not cover address resolution.
    let within = config.connect_timeout + config.request_timeout;
    let opened = tokio::time::timeout(within, builder.build()).await;
    let failed = |error| error::operation_failed(&config.address(), "the cluster", "connect", error);
    match opened {
        Ok(opened) => opened.map_err(failed),
        Err(elapsed) => Err(timed_out(config, Box::new(elapsed))),
    }
}

pub(crate) fn timed_out(config: &Config, source: aftercommit_core::BoxError) -> BrokerError {
    let reason = "the request timed out".to_owned();
    BrokerError::Unreachable { product: PRODUCT, address: config.address(), reason, source: Some(source) }
}

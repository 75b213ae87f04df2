//! Clients of the pulsar crate: none of them retries by itself, and those of sources do not reconnect either.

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

/// For clients whose connections are asked by us whether they are there: longer than any of them lives.
pub(crate) const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// Connects to the first host that answers.
///
/// `keep_alive`: how often the library asks a connection whether it is there.
///
/// # Cancel safety
/// A dropped future leaves nothing behind.
pub(crate) async fn open<E: Executor>(
    config: &Config,
    executor: E,
    keep_alive: Duration,
) -> Result<Pulsar<E>, BrokerError> {
    let mut failed = None;
    for url in config.urls() {
        match open_at(config, url, executor.clone(), keep_alive).await {
            Ok(client) => return Ok(client),
            // The others are of the same cluster: they would say the same.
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
            let reason = format!("{} cannot be read: {error}", path.display());
            ConfigError::Invalid { what: "the authority's file", reason }
        })?;
        builder = builder.with_certificate_chain(pem);
    }
    // The library bounds its parts, and not the finding of an address.
    let within = config.connect_timeout + config.request_timeout;
    let opened = tokio::time::timeout(within, builder.build()).await;
    let failed = |error| error::operation_failed(&config.address(), "the cluster", "connect", error);
    match opened {
        Ok(opened) => opened.map_err(failed),
        Err(elapsed) => Err(timed_out(config, Box::new(elapsed))),
    }
}

/// Nothing answered in time.
pub(crate) fn timed_out(config: &Config, source: aftercommit_core::BoxError) -> BrokerError {
    let reason = "no answer in time".to_owned();
    BrokerError::Unreachable { product: PRODUCT, address: config.address(), reason, source: Some(source) }
}

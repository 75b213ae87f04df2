//! What every client of this crate has in common.

pub(crate) mod context;
pub(crate) mod link;

use std::path::Path;
use std::time::Duration;

use aftercommit_core::{BrokerError, ConfigError};
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use tracing::debug;

use crate::config::{Config, Sasl};

/// How often a client that lives long tells what it knows, for its [`KnownBrokers`] and for health.
pub(crate) const STATISTICS: (&str, &str) = ("statistics.interval.ms", "1000");

/// The settings that producers, consumers and admin clients share.
pub(crate) fn base(config: &Config) -> ClientConfig {
    // Before librdkafka does it, which has OpenSSL clean up when the process exits: a client that is just connecting by then would
    // crash it.
    openssl_sys::init();
    let mut client = ClientConfig::new();
    let millis = |time: Duration| time.as_millis().to_string();
    client
        .set("bootstrap.servers", &config.bootstrap)
        .set("client.id", &config.name)
        .set("security.protocol", protocol(config))
        // A topic is declared or made by the operator, never by using its name.
        .set("allow.auto.create.topics", "false")
        .set("topic.metadata.refresh.interval.ms", millis(config.metadata_refresh))
        .set("socket.timeout.ms", millis(config.request_timeout))
        .set("socket.connection.setup.timeout.ms", millis(config.request_timeout.max(MIN_SETUP_TIMEOUT)))
        .set("socket.keepalive.enable", "true")
        .set("socket.nagle.disable", "true")
        .set("reconnect.backoff.ms", "50")
        .set("reconnect.backoff.max.ms", "1000")
        .set_log_level(RDKafkaLogLevel::Info);
    if let (Some(user), Some(password)) = (&config.user, &config.password) {
        client
            .set("sasl.mechanism", config.sasl.unwrap_or_default().as_str())
            .set("sasl.username", user)
            .set("sasl.password", password.expose());
    }
    if config.tls {
        client.set("ssl.endpoint.identification.algorithm", "https");
    }
    let path = |path: &Path| path.to_string_lossy().into_owned();
    if let Some(authority) = &config.authority {
        client.set("ssl.ca.location", path(authority));
    }
    if let Some((certificate, key)) = &config.client_certificate {
        client.set("ssl.certificate.location", path(certificate)).set("ssl.key.location", path(key));
    }
    client
}

/// The library takes no less.
const MIN_SETUP_TIMEOUT: Duration = Duration::from_secs(1);

const fn protocol(config: &Config) -> &'static str {
    match (config.tls, config.user.is_some()) {
        (false, false) => "plaintext",
        (false, true) => "sasl_plaintext",
        (true, false) => "ssl",
        (true, true) => "sasl_ssl",
    }
}

/// Fails for settings that contradict each other and for files that cannot be read. Blocks.
pub(crate) fn check(config: &Config) -> Result<(), BrokerError> {
    config.check()?;
    let certificate = config.client_certificate.iter().flat_map(|(certificate, key)| [certificate, key]);
    for file in config.authority.iter().chain(certificate) {
        if let Err(error) = std::fs::File::open(file) {
            let reason = format!("{} cannot be read: {error}", file.display());
            return Err(ConfigError::Invalid { what: "a certificate's file", reason }.into());
        }
    }
    if config.user.is_some() && !config.tls && config.sasl.unwrap_or_default() == Sasl::Plain {
        debug!("the password travels as it is: sasl=plain without TLS");
    }
    Ok(())
}

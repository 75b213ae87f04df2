//! The librdkafka settings that all clients share.

pub(crate) mod context;
pub(crate) mod coordinator;
pub(crate) mod link;
pub(crate) mod topic_ids;

use std::path::Path;
use std::time::Duration;

use aftercommit_core::{BrokerError, ConfigError};
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};

use crate::config::Config;

/// Long-lived clients emit statistics, which drive health and `KnownBrokers`.
pub(crate) const STATISTICS: (&str, &str) = ("statistics.interval.ms", "1000");

/// The settings that reach and authenticate with the cluster. They contain its passwords.
#[must_use]
pub fn base(config: &Config) -> ClientConfig {
    // If librdkafka initialised OpenSSL, it would register an exit handler that crashes a client that is still
    // connecting.
    openssl_sys::init();
    let mut client = ClientConfig::new();
    let millis = |time: Duration| time.as_millis().to_string();
    client
        .set("bootstrap.servers", &config.bootstrap)
        .set("client.id", &config.name)
        .set("security.protocol", protocol(config))
        // Topics are created only by `declare` or by the operator.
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
    if config.oauth.is_some() {
        client.set("sasl.mechanism", "OAUTHBEARER");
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
    if let Some(password) = &config.key_password {
        client.set("ssl.key.password", password.expose());
    }
    config.properties.apply(&mut client);
    client
}

/// librdkafka's minimum.
const MIN_SETUP_TIMEOUT: Duration = Duration::from_secs(1);

const fn protocol(config: &Config) -> &'static str {
    match (config.tls, config.user.is_some() || config.oauth.is_some()) {
        (false, false) => "plaintext",
        (false, true) => "sasl_plaintext",
        (true, false) => "ssl",
        (true, true) => "sasl_ssl",
    }
}

/// Fails if settings conflict or a certificate file cannot be read. Blocks.
pub(crate) fn check(config: &Config) -> Result<(), BrokerError> {
    config.check()?;
    let certificate = config.client_certificate.iter().flat_map(|(certificate, key)| [certificate, key]);
    for file in config.authority.iter().chain(certificate) {
        if let Err(error) = std::fs::File::open(file) {
            let reason = format!("cannot read {}: {error}", file.display());
            return Err(ConfigError::Invalid { what: "a certificate file", reason }.into());
        }
    }
    Ok(())
}

/// Drops a client on its own thread, because that blocks. If no thread can be started, it is dropped here.
pub(crate) fn drop_in_background(name: &str, client: Option<impl Send + 'static>) {
    drop(std::thread::Builder::new().name(name.to_owned()).spawn(move || drop(client)));
}

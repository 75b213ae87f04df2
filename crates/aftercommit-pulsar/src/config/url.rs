//! Parses URLs into a [`Config`]. Errors never repeat the input, which may contain a token.

use std::collections::HashMap;
use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{self, choice, flag, millis, number, unknown_key};
use url::Url;

use super::namespace::is_part;
use super::{Compression, Config, SubscriptionType};

const WHAT: &str = "the Pulsar URL";
const FORM: &str = "it must look like pulsar://host:6650,host2:6650/tenant/namespace?key=value";

const TYPES: [(&str, SubscriptionType); 4] = [
    ("shared", SubscriptionType::Shared),
    ("key_shared", SubscriptionType::KeyShared),
    ("failover", SubscriptionType::Failover),
    ("exclusive", SubscriptionType::Exclusive),
];
const CODECS: [(&str, Compression); 4] = [
    ("none", Compression::None),
    ("lz4", Compression::Lz4),
    ("zlib", Compression::Zlib),
    ("zstd", Compression::Zstd),
];

fn invalid(reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what: WHAT, reason: reason.into() }
}

pub(super) fn parse(text: &str) -> Result<Config, ConfigError> {
    let (tls, address, query) = settings::split_url(text, "pulsar", "pulsar+ssl")
        .ok_or_else(|| invalid("it must start with pulsar:// or pulsar+ssl://"))?;
    if text.contains('#') {
        return Err(invalid("it contains a #, which must be written as %23 in a value"));
    }
    if address.contains('@') {
        return Err(invalid(format!("it must have neither user nor password, only a token; {FORM}")));
    }
    let (hosts, path) = address.split_once('/').unwrap_or((address, ""));
    let hosts = if hosts.is_empty() { "localhost" } else { hosts };
    let port = if tls { 6651 } else { 6650 };
    let hosts = settings::hosts(hosts, port).map_err(|reason| invalid(format!("{reason}; {FORM}")))?;
    let mut config = Config::at(hosts, tls);
    if let Some((tenant, namespace)) = namespace(path)? {
        (config.tenant, config.namespace) = (tenant, namespace);
    }
    let config = apply_query(config, text, query)?;
    config.check()?;
    Ok(config)
}

fn namespace(path: &str) -> Result<Option<(String, String)>, ConfigError> {
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.is_empty() {
        return Ok(None);
    }
    match path.split_once('/') {
        Some((tenant, namespace)) if is_part(tenant) && is_part(namespace) => {
            Ok(Some((tenant.to_owned(), namespace.to_owned())))
        }
        _ => Err(invalid(format!("its path must be a tenant and namespace; {FORM}"))),
    }
}

fn decoded(text: &str) -> Result<String, ConfigError> {
    settings::decoded(text).map_err(invalid)
}

pub(super) fn admin(text: &str) -> Result<String, ConfigError> {
    let invalid = |reason: &str| ConfigError::Invalid { what: "the admin URL", reason: reason.to_owned() };
    let url = Url::parse(text).map_err(|error| invalid(&error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid("it must start with http:// or https://"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid("it must not have a user or password; the token is used instead"));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(invalid("it must not have a query or a fragment"));
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// The default REST API URL for a broker.
pub(super) fn default_admin(host: Option<&String>, tls: bool) -> String {
    let host = host.and_then(|host| host.rsplit_once(':')).map_or("localhost", |(host, _)| host);
    if tls { format!("https://{host}:8443") } else { format!("http://{host}:8080") }
}

fn apply_query(mut config: Config, url: &str, query: &str) -> Result<Config, ConfigError> {
    let mut oauth = HashMap::new();
    for (name, value) in settings::query_pairs(query) {
        match name.strip_prefix("oauth2_") {
            Some(key @ ("issuer" | "credentials" | "audience" | "scope")) => {
                drop(oauth.insert(key, decoded(value)?))
            }
            _ => config = set(config, url, name, &decoded(value)?)?,
        }
    }
    if oauth.is_empty() { Ok(config) } else { with_oauth(config, &oauth) }
}

#[cfg(feature = "oauth")]
fn with_oauth(config: Config, keys: &HashMap<&str, String>) -> Result<Config, ConfigError> {
    use super::oauth::OAuth2;

    let required = keys.get("issuer").zip(keys.get("credentials"));
    let (issuer, credentials) =
        required.ok_or_else(|| invalid("OAuth 2 needs both oauth2_issuer and oauth2_credentials"))?;
    let settings =
        keys.get("audience").into_iter().fold(OAuth2::new(issuer, credentials)?, OAuth2::with_audience);
    Ok(config.with_oauth2(keys.get("scope").into_iter().fold(settings, OAuth2::with_scope)))
}

#[cfg(not(feature = "oauth"))]
fn with_oauth(_: Config, _: &HashMap<&str, String>) -> Result<Config, ConfigError> {
    Err(invalid("the oauth2_ keys need the feature pulsar-oauth; enable it and rebuild"))
}

fn set(config: Config, url: &str, name: &str, value: &str) -> Result<Config, ConfigError> {
    Ok(match name {
        "admin" => config.with_admin(value)?,
        "token" => config.with_token(value),
        "tokenfile" => config.with_token_file(value),
        "cacertfile" => config.with_authority(value),
        "name" => config.with_name(value),
        "subscription_type" => config.with_subscription_type(choice("subscription_type", value, &TYPES)?),
        "subscription" => config.with_subscription(value),
        "compression" => config.with_compression(choice("compression", value, &CODECS)?),
        "partitions" => config.with_partitions(number("partitions", value)?)?,
        "request_timeout" => config.with_request_timeout(millis("request_timeout", value)?)?,
        "connect_timeout" => config.with_connect_timeout(millis("connect_timeout", value)?)?,
        "publish_deadline" => config.with_publish_deadline(millis("publish_deadline", value)?)?,
        "longest_hold" => config.with_longest_hold(millis("longest_hold", value)?)?,
        "close_within" => config.with_close_within(millis("close_within", value)?)?,
        "partitions_refresh" => config.with_partitions_refresh(millis("partitions_refresh", value)?)?,
        "probe" => config.with_probe(millis("probe", value)?)?,
        "chunk_timeout" => config.with_chunk_timeout(millis("chunk_timeout", value)?)?,
        "accept_message_loss" => config.with_accept_message_loss(flag("accept_message_loss", value)?),
        "accept_plaintext_credentials" => {
            config.with_accept_plaintext_credentials(flag("accept_plaintext_credentials", value)?)
        }
        "assume_retention" => config.with_assume_retention(flag("assume_retention", value)?),
        "dedup_window" => config.with_dedup_window(Duration::from_secs(number("dedup_window", value)?))?,
        "max_message_size" => config.with_max_message_size(number("max_message_size", value)?)?,
        other => return Err(invalid(unknown_key(url, other))),
    })
}

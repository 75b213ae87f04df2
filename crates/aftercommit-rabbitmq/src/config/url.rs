//! Parses URLs into a [`Config`]. Errors never repeat the input, which may contain a password.

use std::time::Duration;

use aftercommit_core::ConfigError;
use aftercommit_core::driver::settings::{
    ENCODING_ADVICE, choice, flag, invalid, millis, number, unknown_key, url_per_host,
};
use percent_encoding::percent_decode_str;
use url::Url;

use super::{Config, Host, Hosts, Management, QueueType, Sasl, Secret};

const WHAT: &str = "the RabbitMQ URL";
const MECHANISMS: [(&str, Sasl); 2] = [("plain", Sasl::Plain), ("external", Sasl::External)];
const QUEUE_TYPES: [(&str, QueueType); 2] = [("quorum", QueueType::Quorum), ("classic", QueueType::Classic)];

pub(super) fn parse(text: &str) -> Result<Config, ConfigError> {
    let urls: Result<Vec<_>, _> = url_per_host(text).iter().map(|url| Url::parse(url)).collect();
    let urls = urls.map_err(|error| invalid(WHAT, format!("{error}; {ENCODING_ADVICE}")))?;
    let url = urls.first().ok_or(ConfigError::Empty { what: WHAT })?;
    let tls = match url.scheme() {
        "amqp" => false,
        "amqps" => true,
        _ => return Err(invalid(WHAT, "it must start with amqp:// or amqps://")),
    };
    if url.cannot_be_a_base() || url.fragment().is_some() {
        return Err(invalid(WHAT, "expected amqp://user:password@host:port/vhost"));
    }
    if urls.len() > 1 && urls.iter().any(|url| url.host_str().is_none_or(str::is_empty)) {
        return Err(invalid(WHAT, "the list of hosts has an empty entry; remove the extra comma"));
    }
    let hosts = urls.iter().map(|url| host(url, tls)).collect::<Result<_, _>>()?;
    let mut config = Config::at(Hosts::new(hosts), tls);
    if !url.username().is_empty() {
        config.user = decoded(url.username(), WHAT)?;
    }
    if let Some(password) = url.password() {
        config.password = Secret::new(decoded(password, WHAT)?);
    }
    // By RabbitMQ's URI specification, the path `/` is a virtual host with an empty name. No one means that.
    if let Some(vhost) = url.path().strip_prefix('/').filter(|vhost| !vhost.is_empty()) {
        if vhost.contains('/') {
            return Err(invalid(WHAT, "a / in the virtual host must be written as %2f"));
        }
        config.vhost = decoded(vhost, WHAT)?;
    }
    if config.vhost.len() > 255 {
        return Err(ConfigError::TooLarge {
            what: "the virtual host's name",
            found: config.vhost.len(),
            max: 255,
        });
    }
    query(url, config)
}

fn host(url: &Url, tls: bool) -> Result<Host, ConfigError> {
    let name = match url.host() {
        None | Some(url::Host::Domain("")) => "localhost".to_owned(),
        Some(url::Host::Domain(name)) => decoded(name, WHAT)?,
        Some(url::Host::Ipv4(address)) => address.to_string(),
        Some(url::Host::Ipv6(address)) => address.to_string(),
    };
    Ok(Host { name, port: url.port().unwrap_or(if tls { 5671 } else { 5672 }) })
}

fn decoded(text: &str, what: &'static str) -> Result<String, ConfigError> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| invalid(what, "a percent-encoded part is not UTF-8"))
}

fn query(url: &Url, mut config: Config) -> Result<Config, ConfigError> {
    let (mut certificate, mut key) = (None, None);
    for (name, value) in url.query_pairs() {
        match name.as_ref() {
            "heartbeat" => {
                config = config.with_heartbeat(Duration::from_secs(number("heartbeat", &value)?))?;
            }
            "connection_timeout" => {
                config = config.with_connect_timeout(millis("connection_timeout", &value)?)?;
            }
            "auth_mechanism" => {
                config.sasl = choice("auth_mechanism", &value.to_ascii_lowercase(), &MECHANISMS)?
            }
            "cacertfile" => config = config.with_authority(value.as_ref()),
            "certfile" => certificate = Some(value.into_owned()),
            "keyfile" => key = Some(value.into_owned()),
            "connection_name" => config.name = value.into_owned(),
            "queue_type" => config.queue_type = choice("queue_type", &value, &QUEUE_TYPES)?,
            "single_active_consumer" => {
                config.single_active_consumer = Some(flag("single_active_consumer", &value)?)
            }
            "max_message_size" => {
                config = config.with_max_message_size(number("max_message_size", &value)?)?
            }
            "management" => config = config.with_management(&value)?,
            "assume_no_delivery_limit" => {
                config.assume_no_delivery_limit = flag("assume_no_delivery_limit", &value)?
            }
            "assume_delivery_limit" => {
                config = config.assume_delivery_limit(number("assume_delivery_limit", &value)?)
            }
            "accept_lossy_queue" => config.accept_lossy_queue = flag("accept_lossy_queue", &value)?,
            other => return Err(invalid(WHAT, unknown_key(url.as_str(), other))),
        }
    }
    match (certificate, key) {
        (Some(certificate), Some(key)) => Ok(config.with_client_certificate(certificate, key)),
        (None, None) => Ok(config),
        _ => Err(invalid(WHAT, "certfile and keyfile must be set together")),
    }
}

pub(super) fn management(text: &str, config: &Config) -> Result<Management, ConfigError> {
    const WHAT: &str = "the management URL";
    let mut url = Url::parse(text).map_err(|error| invalid(WHAT, error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid(WHAT, "it must start with http:// or https://"));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(invalid(WHAT, "it must not have a query or a fragment"));
    }
    let user = match url.username() {
        "" => config.user.clone(),
        user => decoded(user, WHAT)?,
    };
    let password = match url.password() {
        None => config.password.clone(),
        Some(password) => Secret::new(decoded(password, WHAT)?),
    };
    // These fail only for schemes without credentials, which http is not.
    let _ = url.set_username("");
    let _ = url.set_password(None);
    Ok(Management { base: url.as_str().trim_end_matches('/').to_owned(), user, password })
}

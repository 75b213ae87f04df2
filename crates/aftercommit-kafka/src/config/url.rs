//! Parses Kafka URLs. Errors never echo the input, which may contain a password.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_core::driver::settings::{self, choice, flag, millis, number};
use aftercommit_core::{ConfigError, Secret};

use super::properties::{is_fixed, setter, setting};
use super::{Assignor, Config, Sasl, Start, check_timeouts};

const PORT: u16 = 9092;
const WHAT: &str = "the Kafka URL";
const FORM: &str = "expected kafka://user:password@host:9092,host2:9092?key=value";
const ENCODE: &str =
    "in the user and password, write / as %2F, @ as %40, : as %3A, # as %23, ? as %3F and % as %25";

const MECHANISMS: [(&str, Sasl); 3] =
    [("plain", Sasl::Plain), ("scram-sha-256", Sasl::ScramSha256), ("scram-sha-512", Sasl::ScramSha512)];
const ASSIGNORS: [(&str, Assignor); 2] =
    [("cooperative-sticky", Assignor::CooperativeSticky), ("range", Assignor::Range)];
const STARTS: [(&str, Start); 2] = [("earliest", Start::Earliest), ("latest", Start::Latest)];

fn invalid(reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what: WHAT, reason: reason.into() }
}

pub(super) fn parse(text: &str) -> Result<Config, ConfigError> {
    let (tls, authority, query) = settings::split_url(text, "kafka", "kafkas")
        .ok_or_else(|| invalid("it must start with kafka:// or kafkas://"))?;
    if text.contains('#') {
        return Err(invalid(format!("unexpected #; {ENCODE}")));
    }
    // An unencoded `?` in the password would start the query too early.
    if query.contains('@') {
        return Err(invalid(format!("unexpected @ after the ?; {ENCODE}")));
    }
    let (login, hosts) = match authority.rsplit_once('@') {
        Some((login, hosts)) => (Some(login), hosts),
        None => (None, authority),
    };
    if login.is_some_and(|login| login.contains(['/', '@'])) {
        return Err(invalid(format!("unencoded / or @ in the user or password; {ENCODE}")));
    }
    let mut config = Config::at(bootstrap(hosts)?, tls);
    if let Some(login) = login {
        (config.user, config.password) = credentials(login)?;
    }
    let config = apply_query(config, query)?;
    check_timeouts(&config)?;
    Ok(config)
}

fn credentials(login: &str) -> Result<(Option<String>, Option<Secret>), ConfigError> {
    let Some((user, password)) = login.split_once(':') else {
        return Err(invalid(format!("the password is missing; {FORM}")));
    };
    if password.contains(':') {
        return Err(invalid(format!("more than one : before the @; {ENCODE}")));
    }
    match (decoded(user)?, decoded(password)?) {
        (user, _) if user.is_empty() => Err(invalid(format!("the user is missing; {FORM}"))),
        (user, password) => Ok((Some(user), Some(Secret::new(password)))),
    }
}

fn decoded(text: &str) -> Result<String, ConfigError> {
    settings::decoded(text).map_err(|reason| invalid(format!("{reason}; {ENCODE}")))
}

/// Returns comma-separated `host:port` pairs, with the default port filled in.
fn bootstrap(hosts: &str) -> Result<String, ConfigError> {
    let hosts = hosts.strip_suffix('/').unwrap_or(hosts);
    if hosts.contains('/') {
        return Err(invalid(format!("a path is not allowed; {ENCODE}")));
    }
    let hosts = if hosts.is_empty() { "localhost" } else { hosts };
    let hosts = settings::hosts(hosts, PORT).map_err(|reason| invalid(format!("{reason}; {ENCODE}")))?;
    Ok(hosts.join(","))
}

fn apply_query(mut config: Config, query: &str) -> Result<Config, ConfigError> {
    let (mut certificate, mut key) = (None, None);
    let mut seen = BTreeMap::new();
    for (name, value) in settings::query_pairs(query) {
        let value = decoded(value)?;
        if let Some((other, earlier)) = seen.insert(setting(name), (name, value.clone()))
            && other != name
            && earlier != value
            && !is_fixed(setting(name))
        {
            return Err(invalid(format!("{name} conflicts with {other}; remove one")));
        }
        match name {
            "certfile" => certificate = Some(value),
            "keyfile" => key = Some(value),
            name => config = set(config, name, &value)?,
        }
    }
    match (certificate, key) {
        (Some(certificate), Some(key)) => Ok(config.with_client_certificate(certificate, key)),
        (None, None) => Ok(config),
        _ => Err(invalid("certfile and keyfile must be set together")),
    }
}

fn set(config: Config, name: &str, value: &str) -> Result<Config, ConfigError> {
    if let Some(set) = setter(name) {
        return set(config, value);
    }
    Ok(match name {
        "sasl" => config.with_sasl(choice("sasl", &value.to_ascii_lowercase(), &MECHANISMS)?),
        "cacertfile" => config.with_authority(value),
        "keypassword" => config.with_key_password(value),
        #[cfg(feature = "oauth")]
        "tokenfile" => config.with_token_file(value),
        #[cfg(not(feature = "oauth"))]
        "tokenfile" => return Err(invalid("tokenfile needs the feature kafka-oauth; enable it and rebuild")),
        "client_id" => config.with_client_id(value),
        "assignor" => config.with_assignor(choice("assignor", value, &ASSIGNORS)?),
        "start" => config.with_start(choice("start", value, &STARTS)?),
        "drain" => config.with_drain(millis("drain", value)?)?,
        "close_within" => config.with_close_within(millis("close_within", value)?)?,
        "longest_hold" => config.with_longest_hold(millis("longest_hold", value)?)?,
        "metadata_refresh" => config.with_metadata_refresh(millis("metadata_refresh", value)?)?,
        "request_timeout" => config.with_request_timeout(millis("request_timeout", value)?)?,
        "dedup_window" => config.with_dedup_window(Duration::from_secs(number("dedup_window", value)?))?,
        "accept_short_retention" => {
            config.with_accept_short_retention(flag("accept_short_retention", value)?)
        }
        "run_ahead" => config.with_run_ahead(number("run_ahead", value)?)?,
        "fetch_buffer" => config.with_fetch_buffer(number("fetch_buffer", value)?)?,
        "partitions" => config.with_partitions(number("partitions", value)?)?,
        "replication" => config.with_replication(number("replication", value)?)?,
        // Without a value, it may be the end of a password with an unencoded `&`.
        _ if value.is_empty() => {
            return Err(invalid("a query key is unknown or has no value; in a value, write & as %26"));
        }
        "acks" | "retries" | "debug" | "partitioner" | "log_level" | "enabled_events" => {
            config.with_property(name, value)?
        }
        _ if name.contains('.') => config.with_property(name, value)?,
        // Only the key is shown: a value might contain a password.
        other => return Err(invalid(format!("unknown query key {other:?}"))),
    })
}

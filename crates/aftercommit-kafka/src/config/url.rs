//! Parses Kafka URLs. Errors never echo the input, which may contain a password.

mod query;

use aftercommit_core::{ConfigError, Secret, settings};

use super::{Config, validate};

const PORT: u16 = 9092;
const WHAT: &str = "the Kafka URL";
const FORM: &str = "expected kafka://user:password@host:9092,host2:9092?key=value";
const ENCODE: &str =
    "in the user and password, write / as %2F, @ as %40, : as %3A, # as %23, ? as %3F and % as %25";

fn invalid(reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what: WHAT, reason: reason.into() }
}

/// Parsed by hand, because a list of hosts is not valid URL syntax.
pub(super) fn parse(text: &str) -> Result<Config, ConfigError> {
    let (tls, rest) = if let Some(rest) = text.strip_prefix("kafka://") {
        (false, rest)
    } else if let Some(rest) = text.strip_prefix("kafkas://") {
        (true, rest)
    } else {
        return Err(invalid("it must start with kafka:// or kafkas://"));
    };
    if rest.contains('#') {
        return Err(invalid(format!("unexpected #; {ENCODE}")));
    }
    let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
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
    let config = query::apply(config, query)?;
    validate::timeouts(&config)?;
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

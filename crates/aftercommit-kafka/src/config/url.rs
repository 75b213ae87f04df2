//! URLs as configuration. No error here repeats what it was given: it may contain a password.

mod query;

use aftercommit_core::{ConfigError, Secret, settings};

use super::{Config, validate};

const PORT: u16 = 9092;
const WHAT: &str = "the Kafka URL";
const FORM: &str = "it must look like kafka://user:password@host:9092,host2:9092?key=value";
const ENCODE: &str =
    "in user and password / is written %2F, @ is %40, : is %3A, # is %23, ? is %3F, % is %25";

fn invalid(reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { what: WHAT, reason: reason.into() }
}

/// Several hosts are no URL by the letter, so it is taken apart by hand.
pub(super) fn parse(text: &str) -> Result<Config, ConfigError> {
    let (tls, rest) = if let Some(rest) = text.strip_prefix("kafka://") {
        (false, rest)
    } else if let Some(rest) = text.strip_prefix("kafkas://") {
        (true, rest)
    } else {
        return Err(invalid("it must start with kafka:// or kafkas://"));
    };
    if rest.contains('#') {
        return Err(invalid(format!("there is a #; {ENCODE}")));
    }
    let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
    // A password that is not encoded ends the part before it too early.
    if query.contains('@') {
        return Err(invalid(format!("there is an @ behind the ?; {ENCODE}")));
    }
    let (login, hosts) = match authority.rsplit_once('@') {
        Some((login, hosts)) => (Some(login), hosts),
        None => (None, authority),
    };
    if login.is_some_and(|login| login.contains(['/', '@'])) {
        return Err(invalid(format!("there is a / or @ in user or password; {ENCODE}")));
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
        return Err(invalid(format!("there is a user without a password: {FORM}")));
    };
    if password.contains(':') {
        return Err(invalid(format!("there is more than one : before the @; {ENCODE}")));
    }
    match (decoded(user)?, decoded(password)?) {
        (user, _) if user.is_empty() => Err(invalid(format!("there is a password without a user: {FORM}"))),
        (user, password) => Ok((Some(user), Some(Secret::new(password)))),
    }
}

fn decoded(text: &str) -> Result<String, ConfigError> {
    settings::decoded(text).map_err(|reason| invalid(format!("{reason}; {ENCODE}")))
}

/// `host:port` separated by commas, with the port in each.
fn bootstrap(hosts: &str) -> Result<String, ConfigError> {
    let hosts = hosts.strip_suffix('/').unwrap_or(hosts);
    if hosts.contains('/') {
        return Err(invalid(format!("there is a path, and Kafka has none; {ENCODE}")));
    }
    let hosts = if hosts.is_empty() { "localhost" } else { hosts };
    let hosts = settings::hosts(hosts, PORT).map_err(|reason| invalid(format!("{reason}; {ENCODE}")))?;
    Ok(hosts.join(","))
}

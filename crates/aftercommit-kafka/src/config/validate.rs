//! Rejects conflicting settings, in whichever order they were set.

use std::time::Duration;

use aftercommit_core::ConfigError;

use super::Config;

pub(super) fn timeouts(config: &Config) -> Result<(), ConfigError> {
    for (shorter, because) in
        [(config.session_timeout, "the session timeout"), (config.drain, "the drain timeout")]
    {
        if shorter >= config.max_poll_interval {
            return Err(ConfigError::TooSmall {
                what: "the maximum poll interval in milliseconds",
                found: millis(config.max_poll_interval),
                least: millis(shorter).saturating_add(1),
                because,
            });
        }
    }
    Ok(())
}

pub(super) fn access(config: &Config) -> Result<(), ConfigError> {
    let invalid = |what, reason: &str| Err(ConfigError::Invalid { what, reason: reason.to_owned() });
    if config.user.is_none() && config.sasl.is_some() {
        return invalid("sasl", "a SASL mechanism requires a user and password");
    }
    if config.user.is_some() && config.password.is_none() {
        return invalid("the user", "a user requires a password");
    }
    if !config.tls && (config.authority.is_some() || config.client_certificate.is_some()) {
        return invalid("the TLS configuration", "certificates require a URL that starts with kafkas://");
    }
    for (what, name) in [("the group name", &config.group), ("the group instance id", &config.instance)] {
        if name.as_ref().is_some_and(String::is_empty) {
            return Err(ConfigError::Empty { what });
        }
    }
    Ok(())
}

fn millis(duration: Duration) -> usize {
    usize::try_from(duration.as_millis()).unwrap_or(usize::MAX)
}

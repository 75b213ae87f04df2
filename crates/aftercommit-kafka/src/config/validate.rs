//! Settings that make no sense together, whatever the order they were set in.

use std::time::Duration;

use aftercommit_core::ConfigError;

use super::Config;

pub(super) fn timeouts(config: &Config) -> Result<(), ConfigError> {
    for (shorter, because) in
        [(config.session_timeout, "the session timeout"), (config.drain, "the drain at a revocation")]
    {
        if shorter >= config.max_poll_interval {
            return Err(ConfigError::TooSmall {
                what: "the longest poll interval in milliseconds",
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
        return invalid("sasl", "there is no user");
    }
    if config.user.is_some() && config.password.is_none() {
        return invalid("the user", "there is no password");
    }
    if !config.tls && (config.authority.is_some() || config.client_certificate.is_some()) {
        return invalid("the certificates", "kafka:// has no TLS: the URL must start with kafkas://");
    }
    for (what, name) in [("the group's name", &config.group), ("the group instance id", &config.instance)] {
        if name.as_ref().is_some_and(String::is_empty) {
            return Err(ConfigError::Empty { what });
        }
    }
    Ok(())
}

fn millis(duration: Duration) -> usize {
    usize::try_from(duration.as_millis()).unwrap_or(usize::MAX)
}

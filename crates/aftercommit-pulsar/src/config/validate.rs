//! Rejects conflicting settings, regardless of the order in which they were set.

use aftercommit_core::ConfigError;

use super::Config;

pub(super) fn consistency(config: &Config) -> Result<(), ConfigError> {
    let invalid = |what, reason: &str| Err(ConfigError::Invalid { what, reason: reason.to_owned() });
    if config.token.is_some() && config.token_file.is_some() {
        return invalid("the token", "a token file is also set; use only one of them");
    }
    if !config.tls && config.authority.is_some() && !config.admin_base().starts_with("https://") {
        return invalid("the CA certificate", "pulsar:// has no TLS: the URL must start with pulsar+ssl://");
    }
    if config.subscription.as_ref().is_some_and(String::is_empty) {
        return Err(ConfigError::Empty { what: "the subscription's name" });
    }
    Ok(())
}

//! The names of topics, groups and clusters.

use aftercommit_core::ConfigError;

/// The limit for a group. It also keeps `%RETRY%GROUP_TOPIC` within the broker's 255 bytes.
const MAX_NAME: usize = 120;

/// Converts a name to RocketMQ's. It allows no dots, which are usual on other brokers, so each becomes `--`.
pub(crate) fn resource_name(what: &'static str, name: &str) -> Result<String, ConfigError> {
    if name.is_empty() {
        return Err(ConfigError::Empty { what });
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.%|".contains(&byte)) {
        let reason = "RocketMQ allows only ASCII letters, digits and the characters - _ . % |".to_owned();
        return Err(ConfigError::Invalid { what, reason });
    }
    let name = name.replace('.', "--");
    if name.len() > MAX_NAME {
        return Err(ConfigError::TooLarge { what, found: name.len(), max: MAX_NAME });
    }
    Ok(name)
}

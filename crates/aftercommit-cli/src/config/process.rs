//! The settings that the config files of one process have in common.

use aftercommit_diagnostics::command::CommandError;

use super::Config;

/// Returns a setting that every file must give the same value.
pub(crate) fn shared<T: PartialEq>(
    configs: &[&Config],
    key: &str,
    value: impl Fn(&Config) -> Result<Option<T>, CommandError>,
) -> Result<Option<T>, CommandError> {
    let Some((first, others)) = configs.split_first() else { return Ok(None) };
    let expected = value(first)?;
    for other in others {
        if value(other)? != expected {
            // Without the values, which may contain passwords.
            return Err(CommandError::Usage(format!(
                "{} and {} differ in `{key}`, which the consumers of a process share; give both the same \
                 value, or run them in separate processes",
                first.file, other.file
            )));
        }
    }
    Ok(expected)
}

/// Refuses files that describe the same consumer, or differ in a setting of the process that no option
/// overrides.
pub(crate) fn check_compatible(configs: &[&Config]) -> Result<(), CommandError> {
    check_distinct(configs)?;
    shared(configs, "migrate", |config| Ok(Some(config.migrate)))?;
    shared(configs, "declare", |config| Ok(Some(config.declare)))?;
    // A file without the key leaves the relay to the others.
    let with_relay: Vec<_> = configs.iter().copied().filter(|config| config.relay.is_some()).collect();
    if let Some(config) =
        configs.iter().find(|config| !config.recurring.is_empty()).filter(|_| with_relay.is_empty())
    {
        return Err(CommandError::Usage(format!(
            "{0} has recurring events, which only a relay appends; add `relay = true`, or `relay = false` if \
             `aftercommit relay --config {0}` runs elsewhere",
            config.file
        )));
    }
    shared(&with_relay, "relay", |config| Ok(Some(config.relay_settings().is_some())))?;
    for key in with_relay.iter().flat_map(|config| &config.relay).flat_map(|relay| relay.flags.keys()) {
        let value = |config: &Config| Ok(config.relay.as_ref().and_then(|it| it.flags.get(key).cloned()));
        shared(&with_relay, &format!("relay.{key}"), value)?;
    }
    Ok(())
}

pub(crate) fn check_distinct(configs: &[&Config]) -> Result<(), CommandError> {
    // A renamed consumer's inbox keeps its original name.
    let names = |config: &Config| [config.first().name().clone(), config.first().consumer.clone()];
    for (index, config) in configs.iter().enumerate() {
        for earlier in &configs[..index] {
            if let Some(name) = names(config).iter().find(|name| names(earlier).contains(name)) {
                return Err(CommandError::Usage(format!(
                    "{} and {} both describe the consumer {name}; give each its own `consumer`, or list \
                     the sources in one file",
                    earlier.file, config.file
                )));
            }
        }
    }
    Ok(())
}

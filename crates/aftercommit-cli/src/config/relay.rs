//! The key `relay`. Its table is read as the flags of the `relay` command, so that each setting is defined
//! once.

use std::collections::BTreeMap;
use std::error::Error as _;

use aftercommit_diagnostics::command::CommandError;
use clap::{ArgAction, Args as _, Command, FromArgMatches as _};

use super::RelayTable;
use super::environment::expand_name;
use super::table::Entry;
use crate::args::RelaySettings;

/// These flags follow their `--consumer`, so they are keys of its table.
const CONSUMER_KEYS: [&str; 3] = ["source", "binding", "failures"];

/// The value is `true`, `false` or a table.
pub(super) fn relay(entry: &Entry<'_>) -> Result<RelayTable, CommandError> {
    let is_enabled = entry.is_table() || entry.boolean()?;
    let entries = if entry.is_table() { entry.entries()? } else { Vec::new() };
    let mut flags = BTreeMap::new();
    let mut settings = parse(&flags, entry)?;
    // One key at a time, so that an error has the line of the key that causes it.
    for setting in &entries {
        flags.insert(setting.name.to_owned(), flags_of(setting)?);
        settings = parse(&flags, setting)?;
    }
    Ok(RelayTable { is_enabled, settings, flags })
}

fn command() -> Command {
    RelaySettings::augment_args(Command::new("relay").no_binary_name(true))
}

fn parse(flags: &BTreeMap<String, Vec<String>>, latest: &Entry<'_>) -> Result<RelaySettings, CommandError> {
    let invalid = |error: clap::Error| {
        // A value's parser gives the cause without the flag's name.
        let text = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        latest.at.error(text.lines().next().unwrap_or_default().trim_start_matches("error: "))
    };
    let matches = command().try_get_matches_from(flags.values().flatten()).map_err(invalid)?;
    let settings = RelaySettings::from_arg_matches(&matches).map_err(invalid)?;
    settings.consumers.subscriptions().map_err(|error| latest.at.error(error))?;
    Ok(settings)
}

fn flags_of(setting: &Entry<'_>) -> Result<Vec<String>, CommandError> {
    let command = command();
    let known: Vec<_> =
        command.get_arguments().filter(|flag| !CONSUMER_KEYS.contains(&flag.get_id().as_str())).collect();
    let Some(flag) = known.iter().find(|flag| flag.get_id() == setting.name) else {
        let names: Vec<_> = known.iter().map(|flag| flag.get_id().as_str()).collect();
        return Err(setting.at.error(format!("unknown key; expected one of {}", names.join(", "))));
    };
    if setting.name == "consumer" {
        return consumer_flags(setting);
    }
    let name = flag.get_long().unwrap_or_default();
    if matches!(flag.get_action(), ArgAction::Append) {
        return repeated(name, setting);
    }
    Ok(vec![format!("--{name}={}", values(setting)?.join(","))])
}

fn consumer_flags(consumers: &Entry<'_>) -> Result<Vec<String>, CommandError> {
    let mut flags = Vec::new();
    for consumer in consumers.items() {
        let ([name], others) = consumer.keys_with(["name"], CONSUMER_KEYS)?;
        let name = name.ok_or_else(|| consumer.missing("name", "\"billing\""))?;
        if !others.iter().flatten().any(|entry| entry.name == "source") {
            return Err(consumer.missing("source", "\"orders\""));
        }
        flags.push(format!("--consumer={}", name.parse(expand_name)?));
        for entry in others.iter().flatten() {
            flags.extend(repeated(entry.name, entry)?);
        }
    }
    Ok(flags)
}

fn repeated(flag: &str, entry: &Entry<'_>) -> Result<Vec<String>, CommandError> {
    Ok(values(entry)?.iter().map(|value| format!("--{flag}={value}")).collect())
}

fn values(entry: &Entry<'_>) -> Result<Vec<String>, CommandError> {
    let value = |item: &Entry<'_>| {
        if item.is_integer() {
            item.integer(0..=i32::MAX).map(|number| number.to_string())
        } else {
            item.parse(expand_name)
        }
    };
    entry.items().iter().map(value).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::args::{Args, Command};
    use crate::config::Config;

    fn parse(table: &str) -> Result<Config, String> {
        let text = format!("consumer = 'c'\nsource = 's'\non.a.sql = []\n[relay]\n{table}");
        Config::parse("c.toml", text.as_bytes(), None).map_err(|error| error.to_string())
    }

    #[test]
    fn keys_have_the_meaning_of_their_flags() {
        let table = "lanes = 4\norder = ['partition', 'metrics=none']\ndelays = ['2s', '1m']\n\
            keep_published = '30d'\nonly_destination = 'orders'\n\
            consumer = [{ binding = ['e/1', 'e/2'], source = 'q', name = 'a' }, { name = 'b', source = 'r' }]";
        let line = "aftercommit relay --consumer a --source q --binding e/1 --binding e/2 \
            --consumer b --source r --delays 2s,1m --keep-published 30d --lanes 4 \
            --only-destination orders --order partition --order metrics=none";
        let Command::Relay(args) = Args::parse_from(line.split(' ')).command else { panic!("not a relay") };
        let config = parse(table).unwrap();
        assert_eq!(format!("{:?}", config.relay_settings().unwrap()), format!("{:?}", args.settings));
    }

    #[test]
    fn error_names_line_and_key() {
        for (table, expected) in [
            ("batch = 1\nlane = 4", "c.toml:6: relay.lane: unknown key; expected one of order, attempts"),
            ("source = 'q'", "c.toml:5: relay.source: unknown key"),
            ("lanes = 0\nbatch = 1", "c.toml:5: relay.lanes: 0 is not in 1..=1000"),
            ("order = 'any'", "c.toml:5: relay.order: expected strict"),
            ("lease = 60", "c.toml:5: relay.lease: expected a whole number followed by"),
            ("only_destination = 'a'\nexcept_destination = 'b'", "c.toml:6: relay.except_destination: "),
            ("consumer = { name = 'a' }", "c.toml:5: relay.consumer: missing key `source`"),
            ("consumer = { name = 'a', source = 'q', binding = 'e' }", "c.toml:5: relay.consumer: --binding"),
        ] {
            let error = parse(table).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}

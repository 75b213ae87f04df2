//! The config file of `consume`, from which the other commands take their URLs and schema.

mod environment;
#[cfg(feature = "config")]
mod handler_id;
#[cfg(test)]
#[cfg(feature = "config")]
mod mapping_tests;
#[cfg(feature = "config")]
mod mirror;
#[cfg(feature = "config")]
mod order;
#[cfg(feature = "config")]
mod post_keys;
mod posting;
pub(crate) mod process;
#[cfg(feature = "config")]
mod read;
#[cfg(feature = "config")]
mod recurring;
#[cfg(feature = "config")]
mod relay;
#[cfg(feature = "config")]
mod root;
#[cfg(feature = "config")]
mod routes;
#[cfg(feature = "config")]
mod sources;
#[cfg(feature = "config")]
mod table;
#[cfg(test)]
#[cfg(feature = "config")]
mod tests;
mod topics;
#[cfg(feature = "config")]
mod values;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use aftercommit::core::driver::body::json_text;
use aftercommit::core::{Binding, FailureStorage};
use aftercommit::driver::{PRODUCTS, Product};
use aftercommit::{Recurring, Subscription};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::{check_broker_url, check_database_url};
use aftercommit_mirror::Mirror;
use aftercommit_statements::{Location, Mapping};

pub(crate) use self::posting::Posting;
#[cfg(feature = "http")]
pub(crate) use self::posting::endpoints::Endpoints;
use self::topics::Topic;
use crate::args::RelaySettings;
use crate::args::url::{self, SecretUrl, UrlSetting};

/// The library's default on PostgreSQL.
const DEFAULT_LANES: usize = 4;

#[derive(Debug)]
pub(crate) struct Config {
    /// The path, as the user gave it.
    pub(crate) file: String,
    /// The URLs are expanded only when they are needed, because `publish` may lack the database's secrets.
    broker: Option<(SecretUrl, Location)>,
    previous_broker: Option<(SecretUrl, Location)>,
    database: Option<(SecretUrl, Location)>,
    pub(crate) schema: Option<Schema>,
    schema_registry: Option<(SecretUrl, Location)>,
    /// At least one. They share their consumer, retry delays and failure storage. Their sources [may be
    /// unknown](Self::knows_sources) to a command that has no broker URL.
    pub(crate) subscriptions: Vec<Subscription>,
    /// Those of the first subscriptions. The others are from the key `source`.
    pub(crate) topics: Vec<Topic>,
    /// Whether the topics have their sources on a kind of broker.
    is_resolved: bool,
    /// Where the file sets `failures`, if it does.
    failures_at: Option<Location>,
    /// By source. The other sources use the mapping's routes.
    pub(crate) mirrors: BTreeMap<String, Mirror>,
    pub(crate) mapping: Mapping,
    /// Set if routes post their messages. The file then has neither statements nor mirrors.
    pub(crate) posting: Option<Posting>,
    /// `None` if the file lacks the key.
    relay: Option<RelayTable>,
    /// A relay that is given this file appends their occurrences.
    pub(crate) recurring: Vec<Recurring>,
    pub(crate) ordered_keyless: bool,
    pub(crate) retention: Option<Duration>,
    /// `None` if the file leaves it to the default, which is on.
    pub(crate) prune: Option<bool>,
    /// Likewise.
    pub(crate) circuit_breaker: Option<bool>,
    /// Messages per period.
    pub(crate) rate_limit: Option<(u32, Duration)>,
    pub(crate) lanes: Option<(usize, Location)>,
    pub(crate) max_batch: usize,
    pub(crate) max_mirror_batch: usize,
    pub(crate) declare: bool,
    pub(crate) migrate: bool,
}

/// Where the inbox and outbox tables are.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(crate) name: String,
    /// As the file has it, with its variables.
    pub(crate) template: String,
}

#[derive(Debug)]
struct RelayTable {
    is_enabled: bool,
    settings: RelaySettings,
    /// The flags that each key stands for, by which files are compared.
    flags: BTreeMap<String, Vec<String>>,
}

impl Config {
    /// The URLs are the options that override the file's. The broker decides the topics' sources, and the database how the
    /// statements are split.
    pub(crate) fn load(
        path: &Path,
        broker: Option<&str>,
        database: Option<&str>,
    ) -> Result<Self, CommandError> {
        let file = path.display().to_string();
        let bytes = std::fs::read(path);
        let bytes = bytes.map_err(|error| {
            CommandError::Usage(format!("failed to read the config file {file}: {error}"))
        })?;
        let mut config = Self::parse(&file, &bytes, database)?;
        if let Some(broker) = config.kind_of_broker(broker) {
            config.check_failure_storage(broker)?;
            config.resolve(broker)?;
        }
        Ok(config)
    }

    /// The scheme is enough, because only a command that needs the URL reports what is wrong with it.
    fn kind_of_broker(&self, option: Option<&str>) -> Option<&'static Product> {
        let url = match (option, &self.broker) {
            (None, Some((template, _))) => {
                environment::expand_url(template).unwrap_or_else(|_| template.to_string())
            }
            _ => url::BROKER.given(option).ok()??.url,
        };
        let (scheme, _) = url.split_once(':')?;
        PRODUCTS.iter().find(|product| product.schemes.contains(&scheme))
    }

    /// Whether the file's `broker` begins like a PostgreSQL URL, although its variables may be missing.
    pub(crate) fn has_broker_in_postgres(&self) -> bool {
        self.broker.as_ref().is_some_and(|(template, _)| template.starts_with("postgres"))
    }

    /// Refuses failures at a broker that cannot keep them.
    fn check_failure_storage(&self, broker: &Product) -> Result<(), CommandError> {
        match &self.failures_at {
            Some(at) if !broker.keeps_failures && self.first().has_failures_at_broker() => {
                Err(at.error("this broker keeps no retries or dead letters; remove it"))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn parse(file: &str, bytes: &[u8], database: Option<&str>) -> Result<Self, CommandError> {
        // Editors write the same byte order marks as producers do.
        let bytes = json_text(bytes);
        let text = std::str::from_utf8(&bytes).map_err(|error| {
            let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
            CommandError::InvalidLine(format!(
                "{file}:{line}: the line is not valid UTF-8; save the file as UTF-8"
            ))
        })?;
        #[cfg(feature = "config")]
        return read::config(file, &text.replace("\r\n", "\n"), database);
        #[cfg(not(feature = "config"))]
        Err(CommandError::NotCompiled(vec!["config"]))
    }

    /// A URL as the file has it, with its variables.
    pub(crate) fn url_template(&self, setting: UrlSetting) -> Option<&(SecretUrl, Location)> {
        match setting {
            url::BROKER => self.broker.as_ref(),
            url::PREVIOUS_BROKER => self.previous_broker.as_ref(),
            url::DATABASE => self.database.as_ref(),
            _ => None,
        }
    }

    /// The relay's settings, if the file has a relay.
    pub(crate) fn relay_settings(&self) -> Option<&RelaySettings> {
        self.relay.as_ref().filter(|relay| relay.is_enabled).map(|relay| &relay.settings)
    }

    /// The first subscription, for what all have in common.
    pub(crate) fn first(&self) -> &Subscription {
        &self.subscriptions[0]
    }

    /// The subscriptions whose messages take the file's routes.
    pub(crate) fn routed(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions.iter().filter(|it| !self.mirrors.contains_key(&it.source))
    }

    /// Whether the retention follows the broker's, or `None` if it does so by default.
    pub(crate) const fn stated_pruning(&self) -> Option<bool> {
        if self.retention.is_some() { Some(false) } else { self.prune }
    }

    /// The source, unless there are several or it is unknown.
    pub(crate) fn only_source(&self) -> Option<&str> {
        (self.subscriptions.len() == 1 && self.knows_sources()).then(|| self.first().source.as_str())
    }

    /// The lanes of all sources that hold a connection at once. One that posts needs it only briefly.
    pub(crate) fn total_lanes(&self) -> usize {
        let lanes = self.lanes.as_ref().filter(|_| self.posting.is_none());
        lanes.map_or(DEFAULT_LANES, |(lanes, _)| *lanes) * self.subscriptions.len()
    }

    /// The mapping, with the Schema Registry of the option or else the file.
    pub(crate) fn mapping_with_registry(&self, option: Option<&str>) -> Result<Mapping, CommandError> {
        let mut mapping = self.mapping.clone();
        match (option, &self.schema_registry) {
            (Some(url), _) => mapping.decoder.set_registry(url)?,
            (None, Some((template, at))) => {
                let url = environment::expand_url(template).map_err(|what| at.error(what))?;
                mapping.decoder.set_registry(&url).map_err(|error| match error {
                    CommandError::Usage(what) => at.error(what),
                    other => other,
                })?;
            }
            (None, None) => {}
        }
        Ok(mapping)
    }
}

/// The broker's URL: from the option, else the file, else the environment.
pub(crate) fn broker_url(
    option: Option<&str>,
    config: Option<&Config>,
) -> Result<Option<String>, CommandError> {
    choose(url::BROKER, option, config, check_broker_url)
}

/// Like [`broker_url`], for the broker that a process moves from.
pub(crate) fn previous_broker_url(
    option: Option<&str>,
    config: Option<&Config>,
) -> Result<Option<String>, CommandError> {
    choose(url::PREVIOUS_BROKER, option, config, check_broker_url)
}

/// Like [`broker_url`], for the database.
pub(crate) fn database_url(
    option: Option<&str>,
    config: Option<&Config>,
) -> Result<Option<String>, CommandError> {
    choose(url::DATABASE, option, config, check_database_url)
}

/// Like [`database_url`], for a command that cannot run without one.
pub(crate) fn required_database_url(
    option: Option<&str>,
    config: Option<&Config>,
) -> Result<String, CommandError> {
    database_url(option, config)?.ok_or_else(|| missing_url("database"))
}

/// The precedence of every command: the option, else the file, else the environment.
pub(crate) fn choose<T, E: Into<CommandError>>(
    setting: UrlSetting,
    option: Option<&str>,
    config: Option<&Config>,
    check: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<String>, CommandError> {
    let (None, Some((template, at))) = (option, config.and_then(|config| config.url_template(setting)))
    else {
        return setting.given(option)?.map(|given| given.checked(check)).transpose();
    };
    let url = environment::expand_url(template).map_err(|what| at.error(what))?;
    match check(&url).map_err(Into::into) {
        Ok(_) => Ok(Some(url)),
        Err(CommandError::Usage(what)) => Err(at.error(what)),
        Err(error) => Err(error),
    }
}

/// The error for a `broker` or `database` that is given nowhere.
pub(crate) fn missing_url(key: &str) -> CommandError {
    let variable = key.to_uppercase();
    CommandError::Usage(format!(
        "missing URL; pass --{key} URL, set `{key}` in the config file, or set AFTERCOMMIT_{variable}_URL"
    ))
}

pub(crate) fn parse_binding(text: &str) -> Result<Binding, String> {
    let malformed =
        || format!("{text} has no routing key; expected EXCHANGE/KEY, such as orders.events/order.created");
    text.split_once('/').map(|(exchange, key)| Binding::new(exchange, key)).ok_or_else(malformed)
}

pub(crate) fn parse_storage(text: &str) -> Result<FailureStorage, &'static str> {
    // The error does not quote the text, which may be a URL with a password.
    match text.trim().to_ascii_lowercase().as_str() {
        "database" => Ok(FailureStorage::Database),
        "broker" => Ok(FailureStorage::Broker),
        _ => Err("expected \"database\" or \"broker\""),
    }
}

/// The library's default on PostgreSQL. It is explicit here so that `doctor` checks the value that `consume` uses.
pub(crate) fn default_prefetch(lanes: Option<usize>, max_batch: usize) -> u16 {
    u16::try_from(lanes.unwrap_or(DEFAULT_LANES) * (3 * max_batch).max(25)).unwrap_or(u16::MAX)
}
